"""Trains the instance embedding: a linear projection of DINOv2 features, trained with a pairwise contrastive loss.

The pseudo-labels are the masks of photos and clips in which ``gwm segment`` found exactly one object. Copy-paste
composites of two that look alike give pairs of patches on the same object and on different objects. Patches from
several frames of one clip give positive pairs across poses, which keeps a horse and its rider together.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

import cv2
import numpy as np
import torch
from jaxtyping import Bool, Float, Int
from sklearn.metrics import roc_auc_score
from torch import Tensor
from torch.nn import functional as F

from model.masks.regions import Region
from model.masks.roi import scaled_roi
from model.masks.shapes import Mask
from model.methods.things import Things
from model.video.tracking.appearance import InstanceEmbedding
from recipes.data import LabelledFrame, pseudo_labelled_clips
from recipes.small_networks import save_network, train_network
from tasks.base.errors import InputError

_FRAMES_PER_CLIP = 4
_NUM_PATCHES = 360  # of a crop
_PATCHES_PER_EXAMPLE = 128
_MIN_COVERAGE = 0.7  # fraction of a patch that its object covers; other patches show the background too
_HELD_OUT_FRACTION = 0.2  # of the composites

_NUM_LOOK_ALIKES = 8
_TWIN_FRACTION = 1 / 3  # of the composites show one object twice, so that neither kind nor light tells them apart
_MAX_OVERLAP = 0.3  # of the pasted object

# the cosine at which the loss separates the pairs
_BOUNDARY = 0.3
_TEMPERATURE = 0.1

_BATCH_SIZE = 16
_LEARNING_RATE = 3e-3
_DROPOUT = 0.2

Patches = tuple[Float[Tensor, "p c"], Int[Tensor, " p"]]
"""Features of patches, and the id of the object that each one lies on."""


def train_object_features(
    results: Path,
    things: Things,
    out: Path,
    recipe: Mapping[str, Any],
    *,
    num_composites: int = 1800,
    num_steps: int = 1500,
) -> dict[str, float]:
    """Train on the masks in ``results``, write the weights to ``out``, return the losses and held-out ROC AUC."""
    torch.manual_seed(0)
    clips = pseudo_labelled_clips(results, _FRAMES_PER_CLIP)
    single = [clip for clip in clips if len({int(value) for _, ids in clip for value in np.unique(ids) if value}) == 1]
    if len(single) < 2:
        raise InputError(f"{results} has {len(single)} clips with exactly one object: expected at least 2; add footage")
    alone = [_sample_patches(clip, things) for clip in single]
    composites = [_sample_patches([frame], things) for frame in _composites(single, alone, num_composites)]
    network, metrics = _trained(alone, composites, num_steps)
    save_network(network, out, {**recipe, "num_composites": num_composites, "num_steps": num_steps, "metrics": metrics})
    return metrics


def composite(base: LabelledFrame, guest: LabelledFrame, random: np.random.Generator) -> LabelledFrame:
    """Paste the object of ``guest`` (id 2) before or behind the edge of that of ``base`` (id 1), at a similar size.

    The frame grows on the sides that the pasted object would cross.
    """
    image, ids = base
    guest_image, guest_ids = guest
    points = np.argwhere(guest_ids)[:, ::-1]  # columns and rows
    scale = np.sqrt(np.count_nonzero(ids) / len(points)) * random.uniform(0.6, 1.1)
    linear = np.diag([random.choice([-scale, scale]), scale])
    points = points[:: 1 + len(points) // 2000] @ linear
    shift = _shift_to_edge(ids > 0, points, random)
    before = (-points.min(0) - shift).clip(0).astype(int)
    after = (points.max(0) + shift - ids.shape[::-1]).clip(0).astype(int)
    margins = np.c_[before, after][::-1]
    image = np.pad(image, [*margins, (0, 0)], "edge")
    is_base = np.pad(ids, margins) > 0
    affine = np.column_stack([linear, shift + before])
    size = image.shape[1::-1]
    inner = cv2.erode((guest_ids > 0).astype(np.float32), np.ones((3, 3), np.uint8))  # without a rim of background
    alpha = cv2.GaussianBlur(cv2.warpAffine(inner, affine, size), (0, 0), 0.7)
    if random.random() < 0.5:
        alpha = alpha * ~is_base
    pasted = alpha[..., None] * cv2.warpAffine(guest_image, affine, size) + (1 - alpha[..., None]) * image
    encoded = cv2.imencode(".jpg", pasted.round().astype(np.uint8), [cv2.IMWRITE_JPEG_QUALITY, 80])[1]
    return np.asarray(cv2.imdecode(encoded, cv2.IMREAD_COLOR)), np.where(alpha > 0.5, 2, is_base).astype(np.uint8)


def _shift_to_edge(mask: Mask, points: Float[np.ndarray, "n 2"], random: np.random.Generator) -> np.ndarray:
    """Slide points from the centre of a mask outwards, mostly sideways, until only some of them lie on it."""
    angle = np.pi * random.integers(2) + random.normal(0, 0.5)
    step = 2 * np.array([np.cos(angle), np.sin(angle)])
    shift = np.argwhere(mask).mean(0)[::-1] - points.mean(0)
    overlap = random.uniform(0.02, _MAX_OVERLAP)
    padded = np.pad(mask, 1)
    while padded[*(points + shift + 1).astype(int)[:, ::-1].clip(0, np.subtract(padded.shape, 1)).T].mean() > overlap:
        shift = shift + step
    return np.asarray(shift)


def _composites(
    clips: Sequence[Sequence[LabelledFrame]], patches: Sequence[Patches], count: int
) -> Iterator[LabelledFrame]:
    """Yield composites of objects and their look-alikes. Those that the frame's border does not cut come first."""
    random = np.random.default_rng(0)
    means = F.normalize(torch.stack([features.float().mean(0) for features, _ in patches]), dim=1)
    is_whole = torch.tensor([Region.around(0, 0, ids > 0).is_inside(ids.shape) for (_, ids), *_ in clips])
    ranks = (means @ means.T + is_whole).fill_diagonal_(-2).argsort(descending=True)
    look_alikes = ranks[:, :-1][:, :_NUM_LOOK_ALIKES].numpy()
    frames = [(number, frame) for number, clip in enumerate(clips) for frame in clip]
    for index in np.resize(random.permutation(len(frames)), count):
        number, base = frames[index]
        guests = clips[number if random.random() < _TWIN_FRACTION else random.choice(look_alikes[number])]
        yield composite(base, guests[int(random.integers(len(guests)))], random)


def _sample_patches(frames: Sequence[LabelledFrame], things: Things) -> Patches:
    """Draw patches that lie on objects. Features come from the ROI around the objects, as in inference."""
    features = []
    labels = []
    for image, ids in frames:
        roi = scaled_roi(ids > 0)
        grid = things.segment_patches(torch.from_numpy(roi.crop(image)).permute(2, 0, 1)[None], _NUM_PATCHES).features
        assert grid is not None
        one_hot = F.one_hot(torch.from_numpy(roi.crop(ids)).long()).movedim(-1, 0).float()
        coverage, label = F.adaptive_avg_pool2d(one_hot[1:], (grid.shape[2], grid.shape[3])).max(0)
        inside = coverage >= _MIN_COVERAGE * coverage.max()
        features.append(grid[0].movedim(0, -1)[inside])
        labels.append(label[inside])
    chosen = torch.randint(sum(map(len, labels)), (_PATCHES_PER_EXAMPLE,))
    return torch.cat(features)[chosen], torch.cat(labels)[chosen]


def _trained(
    alone: Sequence[Patches], composites: Sequence[Patches], num_steps: int
) -> tuple[InstanceEmbedding, dict[str, float]]:
    split = max(1, round(_HELD_OUT_FRACTION * len(composites)))
    examples = [*alone, *composites[split:]]
    network = InstanceEmbedding(examples[0][0].shape[1])

    def batch_loss() -> Tensor:
        batch = [examples[index] for index in torch.randint(len(examples), (_BATCH_SIZE,))]
        cosine, same = _pairs(network, [(F.dropout(features, _DROPOUT), labels) for features, labels in batch])
        loss = F.binary_cross_entropy_with_logits((cosine - _BOUNDARY) / _TEMPERATURE, same.float(), reduction="none")
        return torch.stack([(loss * side).sum() / side.sum().clamp_min(1) for side in (same, ~same)]).mean()

    metrics = train_network(network, batch_loss, num_steps=num_steps, learning_rate=_LEARNING_RATE)
    with torch.no_grad():
        cosine, same = _pairs(network, composites[:split])
    return network, {**metrics, "held_out_auc": float(roc_auc_score(same.flatten().numpy(), cosine.flatten().numpy()))}


def _pairs(
    network: InstanceEmbedding, examples: Sequence[Patches]
) -> tuple[Float[Tensor, "b q q"], Bool[Tensor, "b q q"]]:
    """Pair each example's first half of the patches with its second: cosines, and whether both lie on one object."""
    features, labels = (torch.stack(part) for part in zip(*examples, strict=True))
    first, second = network(features.mT[..., None])[..., 0].chunk(2, -1)
    first_labels, second_labels = labels.chunk(2, -1)
    return first.mT @ second, first_labels[:, :, None] == second_labels[:, None]
