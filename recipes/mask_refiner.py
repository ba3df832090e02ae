"""Train ``MaskRefiner`` on composed close-ups, whose masks are exact.

At inference, the coarse mask is the fusion of motion and DINOv2's patches. Computing that takes much longer than
a training step, so it is simulated, anew for every sample: the true mask with the errors that those stages make.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

import cv2
import numpy as np
import torch
from numpy.typing import NDArray
from torch import Tensor
from torch.nn import functional as F

from model.masks.shapes import Image
from model.networks.mask_refiner import MaskRefiner
from model.precision import computes_bfloat16
from model.segments import soft_iou
from model.video.motion_edges import motion_evidence
from recipes.close_ups import SIDE_PX, CloseUp, distort, render_close_up, smooth_noise
from recipes.cut_outs import CutOut
from recipes.small_networks import train_resumably

NUM_STEPS = 16_000
_BATCH_SIZE = 8
_NEW_SCENES = 2  # per step; each is replayed with other coarse masks
_POOL_SCENES = 4000


def train_mask_refiner(
    photos: Sequence[Image],
    cut_outs: Sequence[CutOut],
    path: Path,
    checkpoint: Path,
    recipe: Mapping[str, Any],
    num_steps: int = NUM_STEPS,
    start: Path | None = None,
) -> dict[str, float]:
    """Train from the last ``checkpoint``, or else from the weights ``start``, and save the network to ``path``."""
    pool = deque[CloseUp](maxlen=_POOL_SCENES)

    def losses(network: MaskRefiner, steps: range) -> Iterator[Tensor]:
        for rng in map(np.random.default_rng, steps):
            seeds = rng.integers(2**62, size=_NEW_SCENES if len(pool) > 400 else _BATCH_SIZE)
            pool.extend(render_close_up(seed, photos, cut_outs) for seed in seeds)
            yield batch_loss(network, pool, rng)

    return train_resumably(MaskRefiner, losses, path, checkpoint, recipe, num_steps, start)


def batch_loss(network: MaskRefiner, scenes: Sequence[CloseUp], rng: np.random.Generator) -> Tensor:
    """Return cross entropy plus soft IoU loss on a random batch, with flips and swapped colour channels."""
    order = rng.permutation(3) if rng.random() < 0.5 else np.arange(3)
    layers = []
    for scene in (scenes[index] for index in rng.integers(len(scenes), size=_BATCH_SIZE)):
        coarse = coarse_mask(scene, rng)
        motion = motion_evidence(scene.image, coarse, scene.neighbours[: rng.choice(3, p=(0.35, 0.15, 0.5))])
        layers.append([*scene.image.transpose(2, 0, 1)[order], coarse, *motion, scene.mask])
    batch = torch.from_numpy(np.array(layers, np.float32))
    batch = batch.flip(-1) if rng.random() < 0.5 else batch
    with torch.autocast("cpu", torch.bfloat16, enabled=computes_bfloat16(torch.device("cpu"))):
        logits = network(batch[:, :3], batch[:, 3], batch[:, 4:-1])
    masks = batch[:, -1]
    overlap = soft_iou(logits.sigmoid(), masks)
    return 4 * F.binary_cross_entropy_with_logits(logits, masks) + ((1 - overlap) * masks.flatten(1).any(1)).mean()


def coarse_mask(scene: CloseUp, rng: np.random.Generator) -> NDArray[np.float32]:
    """Return a soft mask [h, w] that fades at thin parts, includes side effects, and has blurred, displaced edges."""
    mask = scene.mask.astype(np.float32)
    patch_px = rng.uniform(6, 18)
    thickness = cv2.blur(mask, (int(rng.uniform(15, 55)),) * 2)
    found = mask * np.clip(
        2.2 * thickness + rng.uniform(-0.7, 0.5) + 0.35 * smooth_noise(rng, 5), rng.uniform(0, 0.25), 1
    )
    nearby = cv2.blur(mask, (int(rng.uniform(20, 80)),) * 2)
    found += scene.side_effects * np.clip(rng.uniform(0, 12) * nearby, 0, rng.uniform(0.2, 0.9))
    if rng.random() < 0.25:  # a cue that is outvoted leaves a trace on bystanders and clutter
        found += rng.uniform(0, 0.2) * (1 - mask) * np.maximum(scene.bystanders, smooth_noise(rng, 6).clip(0, 1))
    found = distort(rng, found, 6, patch_px * rng.uniform(0.05, 0.4))
    side = round(SIDE_PX / patch_px)
    patches = cv2.resize(found, (side, side), interpolation=cv2.INTER_AREA)
    patches += rng.uniform(0, 0.1) * rng.standard_normal(patches.shape) * (patches > 0.02)
    soft = cv2.resize(patches, mask.shape) + cv2.GaussianBlur(found, (0, 0), patch_px * rng.uniform(0.3, 1.2))
    level = rng.uniform(0.18, 0.5)
    logits = 4 * np.tanh(rng.uniform(0.6, 1.3) * (np.sqrt(soft.clip(0) / 2) - level**0.5) / (1 - level**0.5) ** 0.8)
    logits += rng.uniform(0, 0.7) * smooth_noise(rng, 7) + rng.uniform(0, 0.3) * smooth_noise(rng, 16)
    return np.asarray(1 / (1 + np.exp(-logits)), np.float32)
