"""Train ``ChangeNetwork`` on synthetic scenes of a static camera, whose masks are exact.

At inference, the network's prior is the foreground of the earlier stages. Running those on every scene would take
hours, so the prior is simulated: the true masks with the errors that those stages make.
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
from model.losses.soft_iou import soft_iou
from model.networks.change_network import ChangeNetwork
from model.video.background import estimate_background, network_input
from tasks.footage import discover, iterate_frames
from tasks.footage.rendering.static_scenes import MovingNoise, StaticFrame, StaticScene
from tasks.recipes._small_networks import save_network, train_network

NUM_SCENES, NUM_STEPS = 2400, 4500
_BATCH_SIZE, _LEARNING_RATE = 10, 4e-3
_PLATE_FRAMES = 12
_TARGETS = (2, 4, 5, 6, 7, 9)  # the plate frames that become samples
_PHOTO_STRIDE = 24  # frames


def train_change_network(
    files: Sequence[str],
    path: Path,
    recipe: Mapping[str, Any],
    num_scenes: int = NUM_SCENES,
    num_steps: int = NUM_STEPS,
) -> dict[str, float]:
    """Train on scenes whose backgrounds are frames of the clips ``files``, and save the network to ``path``."""
    photos = read_photos(files)
    samples = torch.from_numpy(np.concatenate([scene_samples(seed, photos) for seed in range(num_scenes)]))
    with seeded(0):
        network = ChangeNetwork().to(memory_format=torch.channels_last)
        schedule = {"num_steps": num_steps, "learning_rate": _LEARNING_RATE, "warmup_steps": 50, "max_grad_norm": 2.0}
        metrics = train_network(network, lambda: batch_loss(network, samples), **schedule)
    save_network(network, path, {**recipe, "num_scenes": num_scenes, **schedule, **metrics})
    return metrics


def read_photos(files: Sequence[str]) -> list[NDArray[np.uint8]]:
    """Return every 24th frame of the clips."""
    frames = (frame for item in discover(files).items for frame in iterate_frames(item))
    return [frame.image for frame in frames if frame.index % _PHOTO_STRIDE == 0]


def batch_loss(network: ChangeNetwork, samples: Tensor) -> Tensor:
    """Return cross entropy plus soft IoU loss on a random batch, with flips and swapped colour channels."""
    order = torch.randperm(3).tolist()
    changes = [7, 8] if torch.rand(()) < 0.5 else [8, 7]
    batch = samples[torch.randint(len(samples), (_BATCH_SIZE,))][
        :, [*order, *(3 + c for c in order), 6, *changes, 9, 10, 11]
    ]
    batch = batch.flip(-1) if torch.rand(()) < 0.5 else batch
    logits, masks = network(batch[:, :-1]), batch[:, -1].float()
    overlap = soft_iou(logits.sigmoid(), masks)
    return 4 * F.binary_cross_entropy_with_logits(logits, masks) + ((1 - overlap) * masks.flatten(1).any(1)).mean()


def scene_samples(seed: int, photos: Sequence[NDArray[np.uint8]]) -> NDArray[np.uint8]:
    """Return a few samples [n, 12, h, w] of one scene: the network's input, and the true mask as the last channel."""
    scene, rng = StaticScene(seed, photos), np.random.default_rng([seed, 1])
    times, step = np.linspace(0, 1, _PLATE_FRAMES), rng.uniform(0.01, 0.07)
    frames, simulate = [scene.frame(time) for time in times], _PriorSimulation(scene, rng)
    priors = [simulate(frame, time) for frame, time in zip(frames, times, strict=True)]
    excluded = np.stack(priors) > 0.4
    if rng.random() < 0.6:  # as in the second pass, which also excludes what the first one found, right or wrong
        found = np.r_[False, rng.random(len(scene.sprites)) < 0.85][np.stack([frame.ids for frame in frames])]
        greys = np.stack([cv2.blur(frame.image[..., 1], (3, 3)) for frame in frames])
        found |= np.abs(greys - np.median(greys, 0)) > rng.uniform(25, 150)
        excluded |= np.stack([cv2.dilate(mask.view(np.uint8), np.ones((5, 5))) > 0 for mask in found])
    background, samples = estimate_background(np.stack([frame.image for frame in frames]), excluded), []
    for target in _TARGETS:
        neighbours = [scene.frame(times[target] + offset).image for offset in (-step, step)]
        inputs = network_input(frames[target].image, neighbours, background, priors[target])
        samples.append(np.concatenate([inputs, (frames[target].ids > 0)[None]]))
    return np.stack(samples)


class _PriorSimulation:
    """Misses small objects, includes shadows, blurs and displaces edges, and adds false regions."""

    def __init__(self, scene: StaticScene, rng: np.random.Generator) -> None:
        self._rng, recall = rng, rng.choice([0.0, 0.6, 1.0], p=(0.25, 0.25, 0.5))
        self._found = np.array(
            [False, *(rng.random() < recall * min(1, sprite.size_px / 35) for sprite in scene.sprites)]
        )
        self._blur_px, self._level = rng.uniform(1.5, 6), rng.uniform(0.12, 0.55)
        self._with_shadows, self._false_level = rng.random() < 0.65, rng.choice([9.0, 1.8, 1.0], p=(0.75, 0.15, 0.1))
        self._false = MovingNoise(rng, 5, 60)

    def __call__(self, frame: StaticFrame, time: float) -> NDArray[np.float32]:
        mask = (self._found & (self._rng.random(len(self._found)) < 0.93))[frame.ids]
        if self._with_shadows:
            mask |= frame.side_effects & (cv2.dilate(mask.view(np.uint8), np.ones((21, 21))) > 0)
        soft = cv2.GaussianBlur(mask.astype(np.float32), (0, 0), self._blur_px)
        soft = soft * (1 + 0.3 * MovingNoise(self._rng, 4)()) + np.clip(self._false(time) - self._false_level, 0, 1)
        return np.asarray(1 / (1 + np.exp(-8 * (soft - self._level) / (0.5 + self._level))), np.float32) * (soft > 0.02)
