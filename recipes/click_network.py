"""Training script of the click network: simulated clicks on synthetic errors in the masks of ``gwm segment``.

Each mask is corrupted: a part is removed or added, a whole object is removed, or the boundary is shifted. Parts are
k-means clusters of DINOv2 features. The network learns to predict the corrupted region from a click near its centre, so
no human mask or click is needed.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import chain
from pathlib import Path
from typing import Any

import cv2
import numpy as np
import torch
from jaxtyping import Bool, Float, UInt8
from torch import Tensor
from torch.nn import functional as F

from model.clustering import k_means
from model.masks.roi import scaled_roi
from model.methods.things import Things
from model.segments import soft_iou
from recipes.data import pseudo_labelled_clips
from recipes.small_networks import save_network, train_network
from tasks.base.errors import InputError
from tasks.review.local_edits import CLICK_INPUT_SIZE, build_network, click_input, network_inputs, roi_features

_FRAMES_PER_CLIP = 3
_CLUSTERINGS_PER_FRAME = 6

# of the ROI
_MIN_MASK_PIXELS = 150
_MAX_MASK_FRACTION = 0.8

_MIN_PART_PIXELS = 25
_FEATURE_DROPOUT = 0.15  # fraction of the samples without features, so that clicks also work without DINOv2
_NUM_STEPS = 2500
_BATCH_SIZE = 8
_LEARNING_RATE = 2e-3


@dataclass(frozen=True, kw_only=True, eq=False)
class _Example:
    """The ROI of one frame, with its object ids and several clusterings of its pixels by appearance."""

    image: Float[Tensor, "3 h w"]
    ids: UInt8[np.ndarray, "h w"]
    features: Float[Tensor, "c r k"]
    objectness: Float[Tensor, "r k"]
    clusterings: tuple[UInt8[np.ndarray, "h w"], ...]


def train_click_network(
    results: Path, things: Things, out: Path, recipe: Mapping[str, Any], *, num_steps: int = _NUM_STEPS
) -> dict[str, float]:
    """Train on the masks in ``results``, write the weights to ``out`` and return the losses."""
    random = np.random.default_rng(0)
    examples = list(_read_examples(results, things, random))
    if not examples:
        raise InputError(f"{results} has no usable masks: expected results of gwm segment in which objects were found")
    torch.manual_seed(0)
    network = build_network()

    def batch_loss() -> Tensor:
        samples = [_draw_sample(examples, random) for _ in range(_BATCH_SIZE)]
        inputs, targets = map(torch.stack, zip(*samples, strict=True))
        editable = inputs[:, 3]
        logits = network(inputs)[0][:, 0]
        per_pixel = F.binary_cross_entropy_with_logits(logits, targets, reduction="none") * editable
        iou_loss = 1 - soft_iou(logits.sigmoid() * editable, targets)
        return (per_pixel.sum((1, 2)) / editable.sum((1, 2)).clamp_min(1)).mean() + 0.5 * iou_loss.mean()

    metrics = train_network(
        network,
        batch_loss,
        num_steps=num_steps,
        learning_rate=_LEARNING_RATE,
        warmup_steps=max(1, num_steps // 50),
        max_grad_norm=2.0,
    )
    save_network(network, out, {**recipe, "num_steps": num_steps, "metrics": metrics})
    return metrics


def _read_examples(results: Path, things: Things, random: np.random.Generator) -> Iterator[_Example]:
    for image, ids in chain.from_iterable(pseudo_labelled_clips(results, _FRAMES_PER_CLIP)):
        roi = scaled_roi(ids > 0)
        inside = click_input(roi, ids, cv2.INTER_NEAREST)
        if _MIN_MASK_PIXELS < np.count_nonzero(inside) < _MAX_MASK_FRACTION * inside.size:
            features, objectness = roi_features(things, image, roi)
            counts = random.integers(5, 24, _CLUSTERINGS_PER_FRAME)
            yield _Example(
                image=torch.from_numpy(click_input(roi, image)).permute(2, 0, 1).float(),
                ids=inside,
                features=features,
                objectness=objectness,
                clusterings=tuple(_cluster(features, int(count), random) for count in counts),
            )


def _cluster(features: Float[Tensor, "c r k"], count: int, random: np.random.Generator) -> UInt8[np.ndarray, "h w"]:
    """Assign each pixel of the ROI to one of ``count`` k-means clusters of the patch features."""
    centred = F.normalize(features - features.mean((1, 2), keepdim=True), dim=0)
    patches = centred.flatten(1).T
    labels = k_means(patches, count, num_starts=1, max_iterations=5, seed=int(random.integers(2**31)))
    centres = F.normalize(torch.zeros(count, len(features)).index_add_(0, labels, patches), dim=1)
    similarity = F.interpolate(torch.einsum("crk,nc->nrk", centred, centres)[None], CLICK_INPUT_SIZE, mode="bilinear")
    return similarity[0].argmax(0).numpy().astype(np.uint8)


def _corrupt(example: _Example, random: np.random.Generator) -> Bool[np.ndarray, "h w"] | None:
    """Return the example's mask with a random error, or None if the example has no part for the drawn error."""
    mask = example.ids > 0
    error = random.choice(["missing part", "extra part", "object", "boundary"], p=[0.33, 0.3, 0.22, 0.15])
    if error == "object":
        mask = mask & (example.ids != random.choice(np.unique(example.ids[mask])))
    elif error != "boundary":
        part = _draw_part(example, mask if error == "missing part" else ~mask, mask, random)
        if part is None:
            return None
        mask = mask ^ part
    if error == "boundary" or random.random() < 0.5:
        side = 2 * int(random.integers(1, 6 if error == "boundary" else 3)) + 1
        morphology = cv2.dilate if random.random() < 0.5 else cv2.erode
        shifted = morphology(mask.astype(np.uint8), np.ones((side, side), np.uint8)) > 0
        noise = cv2.GaussianBlur(random.random(CLICK_INPUT_SIZE, np.float32), (0, 0), 15)
        mask = np.where(noise > np.median(noise), shifted, mask)
    return mask


def _draw_part(
    example: _Example, allowed: Bool[np.ndarray, "h w"], mask: Bool[np.ndarray, "h w"], random: np.random.Generator
) -> Bool[np.ndarray, "h w"] | None:
    """Return a connected component of one cluster within ``allowed``, preferably one that touches ``mask``."""
    clusters = example.clusterings[random.integers(len(example.clusterings))]
    near = cv2.dilate(mask.astype(np.uint8), np.ones((5, 5), np.uint8)) > 0
    max_area = 0.7 * np.count_nonzero(mask)
    parts = []
    for cluster in np.unique(clusters[allowed]):
        count, regions, stats, _ = cv2.connectedComponentsWithStats(((clusters == cluster) & allowed).astype(np.uint8))
        parts += [regions == part for part in range(1, count) if _MIN_PART_PIXELS < stats[part, 4] < max_area]
    touching = [part for part in parts if (part & near).any()]
    parts = touching if touching and random.random() < 0.8 else parts
    return parts[random.integers(len(parts))] if parts else None


def _draw_sample(
    examples: Sequence[_Example], random: np.random.Generator
) -> tuple[Float[Tensor, "8 h w"], Float[Tensor, "h w"]]:
    """Return the network's input for a click on the largest error of a corrupted mask, and that error as the target."""
    while True:
        example = examples[int(random.integers(len(examples)))]
        mask = _corrupt(example, random)
        if mask is None:
            continue
        count, regions, stats, _ = cv2.connectedComponentsWithStats((mask != (example.ids > 0)).astype(np.uint8))
        if count < 2 or stats[1:, 4].max() < _MIN_PART_PIXELS:
            continue
        error = regions == 1 + stats[1:, 4].argmax()
        depth = cv2.distanceTransform(np.pad(error.astype(np.uint8), 1), cv2.DIST_L2, 5)[1:-1, 1:-1]
        candidates = np.argwhere(depth >= random.uniform(0.4, 1) * depth.max())  # people miss the exact centre
        row, column = candidates[random.integers(len(candidates))].tolist()
        adds = not mask[row, column]
        has_features = random.random() > _FEATURE_DROPOUT
        jittered = (example.image - 118) * random.uniform(0.7, 1.3) + 118 + random.uniform(-25, 25)
        inputs = network_inputs(
            jittered.clamp(0, 255),
            torch.from_numpy(mask != adds),
            (column, row),
            example.features if has_features else None,
            example.objectness if has_features else None,
            adds=adds,
        )
        target = torch.from_numpy(error).float()
        return (inputs.flip(-1), target.flip(-1)) if random.random() < 0.5 else (inputs, target)
