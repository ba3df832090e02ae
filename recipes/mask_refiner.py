"""Train ``MaskRefiner`` on synthetic close-ups, whose masks are exact.

At inference, the coarse mask is the fusion of motion and DINOv2's patches. Computing that takes much longer than
a training step, so it is simulated, anew for every sample: the true mask with the errors that those stages make.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import cv2
import numpy as np
import torch
from numpy.typing import NDArray
from torch import Tensor
from torch.nn import functional as F

from model.fitting import seeded
from model.networks.mask_refiner import MaskRefiner
from model.segments import soft_iou
from recipes.close_ups import SIDE_PX, CloseUp, distort, render_close_up, smooth_noise
from recipes.data import read_photos
from recipes.small_networks import save_network, train_network

NUM_SCENES = 10000
NUM_STEPS = 6000
_BATCH_SIZE = 8
_LEARNING_RATE = 4e-3


def train_mask_refiner(
    files: Sequence[str],
    path: Path,
    recipe: Mapping[str, Any],
    num_scenes: int = NUM_SCENES,
    num_steps: int = NUM_STEPS,
) -> dict[str, float]:
    """Train on close-ups whose textures are frames of the clips ``files``, and save the network to ``path``."""
    photos = read_photos(files)
    rng = np.random.default_rng(0)
    scenes = [render_close_up(seed, photos) for seed in range(num_scenes)]
    with seeded(0):
        network = MaskRefiner().to(memory_format=torch.channels_last)
        schedule = {"num_steps": num_steps, "learning_rate": _LEARNING_RATE, "warmup_steps": 50, "max_grad_norm": 2.0}
        metrics = train_network(network, lambda: batch_loss(network, scenes, rng), **schedule)
    save_network(network, path, {**recipe, "num_scenes": num_scenes, **schedule, **metrics})
    return metrics


def batch_loss(network: MaskRefiner, scenes: Sequence[CloseUp], rng: np.random.Generator) -> Tensor:
    """Return cross entropy plus soft IoU loss on a random batch, with flips and swapped colour channels."""
    chosen = [scenes[index] for index in rng.integers(len(scenes), size=_BATCH_SIZE)]
    order = rng.permutation(3) if rng.random() < 0.5 else np.arange(3)
    layers = [[*scene.image.transpose(2, 0, 1)[order], coarse_mask(scene, rng), scene.mask] for scene in chosen]
    batch = torch.from_numpy(np.array(layers, np.float32))
    batch = batch.flip(-1) if rng.random() < 0.5 else batch
    logits = network(batch[:, :3], batch[:, 3])
    masks = batch[:, 4]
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
    found += scene.side_effects * np.clip(rng.uniform(0, 12) * nearby, 0, rng.uniform(0.4, 1.1))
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
