"""Recipe of the instance embedding: a linear projection of DINOv2 features, trained with a pairwise contrastive loss.

The pseudo-labels are the masks of clips in which ``gwm segment`` found exactly one object. Copy-paste composites of two
such clips give pairs of patches on the same object and on different objects. Patches from several frames of one clip
give positive pairs across poses, which keeps a horse and its rider together.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import cv2
import numpy as np
import torch
from jaxtyping import Bool, Float, Int
from sklearn.metrics import roc_auc_score
from torch import Tensor
from torch.nn import functional as F

from model.masks import scaled_roi
from model.methods import Things
from model.video import InstanceEmbedding
from tasks.errors import InputError
from tasks.recipes._small_networks import save_network, train_network
from tasks.recipes.data import LabelledFrame, pseudo_labelled_clips
from tasks.review.local_edits import roi_features

_FRAMES_PER_CLIP = 4
_PATCHES_PER_EXAMPLE = 128
_MIN_COVERAGE = 0.7  # fraction of a patch that its object covers; other patches show the background too
_HELD_OUT_FRACTION = 0.2  # of the composites

# the tracker merges clusters above this cosine, so the loss separates pairs there
_BOUNDARY = 0.3
_TEMPERATURE = 0.1

_BATCH_SIZE = 16
_LEARNING_RATE = 3e-3

Patches = tuple[Float[Tensor, "p c"], Int[Tensor, " p"]]
"""Features of patches, and the id of the object that each one lies on."""


def train_object_features(
    results: Path,
    things: Things,
    out: Path,
    recipe: Mapping[str, Any],
    *,
    num_composites: int = 710,
    num_steps: int = 600,
) -> dict[str, float]:
    """Train on the masks in ``results``, write the weights to ``out``, return the losses and held-out ROC AUC."""
    random = np.random.default_rng(0)
    torch.manual_seed(0)
    clips = pseudo_labelled_clips(results, _FRAMES_PER_CLIP)
    single = [clip for clip in clips if len({int(value) for _, ids in clip for value in np.unique(ids) if value}) == 1]
    if len(single) < 2:
        raise InputError(f"{results} has {len(single)} clips with exactly one object: expected at least 2; add footage")
    composites = []
    for _ in range(num_composites):
        base, guest = (single[index] for index in random.choice(len(single), 2, replace=False))
        frame = composite(base[random.integers(len(base))], guest[random.integers(len(guest))], random)
        composites.append(_sample_patches([frame], things))
    split = max(1, round(_HELD_OUT_FRACTION * num_composites))
    held_out = composites[:split]
    examples = composites[split:] + [_sample_patches(clip, things) for clip in single]
    network = InstanceEmbedding(things.config.channels)

    def batch_loss() -> Tensor:
        cosine, same = _pairs(network, [examples[index] for index in random.integers(len(examples), size=_BATCH_SIZE)])
        loss = F.binary_cross_entropy_with_logits((cosine - _BOUNDARY) / _TEMPERATURE, same.float(), reduction="none")
        return torch.stack([loss[side].sum() / side.sum().clamp_min(1) for side in (same, ~same)]).mean()

    metrics = train_network(network, batch_loss, num_steps=num_steps, learning_rate=_LEARNING_RATE)
    with torch.no_grad():
        cosine, same = _pairs(network, held_out)
    metrics["held_out_auc"] = float(roc_auc_score(same.flatten().numpy(), cosine.flatten().numpy()))
    save_network(network, out, {**recipe, "num_composites": num_composites, "num_steps": num_steps, "metrics": metrics})
    return metrics


def composite(base: LabelledFrame, guest: LabelledFrame, random: np.random.Generator) -> LabelledFrame:
    """Paste the object of ``guest`` (id 2) beside that of ``base`` (id 1), at a similar size and possibly mirrored."""
    image, ids = base
    guest_image, guest_ids = guest
    target, source = (np.argwhere(labels)[:, ::-1] for labels in (ids, guest_ids))  # columns and rows
    scale = np.sqrt(len(target) / len(source)) * random.uniform(0.5, 1)
    linear = np.diag([random.choice([-scale, scale]), scale])
    size = ids.shape[1], ids.shape[0]
    centre = np.clip(target.mean(0) + random.uniform(-1, 1, 2) * np.ptp(target, axis=0), 0, np.subtract(size, 1))
    affine = np.column_stack([linear, centre - linear @ source.mean(0)])
    alpha = cv2.GaussianBlur(cv2.warpAffine((guest_ids > 0).astype(np.float32), affine, size), (0, 0), 1)
    pasted = alpha[..., None] * cv2.warpAffine(guest_image, affine, size) + (1 - alpha[..., None]) * image
    return pasted.round().astype(np.uint8), np.where(alpha > 0.5, 2, ids > 0).astype(np.uint8)


def _sample_patches(frames: Sequence[LabelledFrame], things: Things) -> Patches:
    """Draw patches that lie on objects. Features come from the ROI around the objects, as in inference."""
    features = []
    labels = []
    for image, ids in frames:
        roi = scaled_roi(ids > 0)
        grid, _ = roi_features(things, image, roi)
        one_hot = F.one_hot(torch.from_numpy(roi.crop(ids)).long()).movedim(-1, 0).float()
        coverage, label = F.adaptive_avg_pool2d(one_hot[1:], (grid.shape[1], grid.shape[2])).max(0)
        inside = coverage >= _MIN_COVERAGE * coverage.max()
        features.append(grid.movedim(0, -1)[inside])
        labels.append(label[inside])
    chosen = torch.randint(sum(map(len, labels)), (_PATCHES_PER_EXAMPLE,))
    return torch.cat(features)[chosen], torch.cat(labels)[chosen]


def _pairs(
    network: InstanceEmbedding, examples: Sequence[Patches]
) -> tuple[Float[Tensor, "b q q"], Bool[Tensor, "b q q"]]:
    """Pair each example's first half of the patches with its second: cosines, and whether both lie on one object."""
    features, labels = (torch.stack(part) for part in zip(*examples, strict=True))
    first, second = network(features.mT[..., None])[..., 0].chunk(2, -1)
    first_labels, second_labels = labels.chunk(2, -1)
    return first.mT @ second, first_labels[:, :, None] == second_labels[:, None]
