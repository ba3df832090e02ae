"""Train ``DetectorNetwork`` on rendered scenes and on pseudo-labelled footage. An interrupted run resumes."""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Iterator, Mapping
from functools import partial
from itertools import islice
from pathlib import Path
from typing import Any, NamedTuple

import cv2
import numpy as np
import torch
from torch.utils.data import DataLoader, Dataset

from model.networks.foreground_network import DetectorNetwork
from recipes.cameras.material import Material
from recipes.cameras.recording import Recording, Replay
from recipes.cameras.scene import CameraScene, Population
from recipes.detector_episodes import DetectorEpisode, detector_loss
from recipes.small_networks import train_resumably

NUM_STEPS = 27_000
"""Of the first stage."""
_SECOND_STAGE_FRACTION = 1 / 6
_BATCH_SIZE = 16
_NUM_EPISODES = 300  # with fewer, the network memorises those that are being played
_END_PROBABILITY = 0.04  # per frame, so that it sees more different scenes
_PAST_FRACTION = 0.3  # of the static scenes
_DRIVING_FRACTION = 0.2  # of the cameras that travel

# Two steps in three render a new recording. If each is played three times, the network memorises them.
_NUM_RECORDINGS = 400
_FIRST_RECORDINGS = 200


class _Style(NamedTuple):
    fraction: float
    population: Population = "few"
    video_fraction: float = 0.0
    is_moving: bool = False
    is_faint: bool = False
    plants: float = 0.0


_STYLES = (
    _Style(0.35, video_fraction=0.33, plants=0.35),
    _Style(0.19, is_faint=True, plants=0.5),
    _Style(0.12, "dense", plants=0.15),
    _Style(0.01, "dense", is_faint=True),
    _Style(0.11, "tiny", plants=0.45),
    _Style(0.21, video_fraction=0.25, is_moving=True),
    _Style(0.01, "tiny", is_moving=True),
)


_HARD_STYLES = (
    _Style(0.38, video_fraction=0.3, plants=0.35),
    _Style(0.17, is_faint=True, plants=0.5),
    _Style(0.10, "dense", plants=0.15),
    _Style(0.01, "dense", is_faint=True),
    _Style(0.13, "tiny", plants=0.4),
    _Style(0.20, video_fraction=0.25, is_moving=True),
    _Style(0.01, "tiny", is_moving=True),
)


class _Stage(NamedTuple):
    styles: tuple[_Style, ...]
    strides: tuple[int, ...]
    """Frames per step of an episode; large ones imitate a burst of photos."""
    is_hard: bool
    first_seed: int


_FIRST_STAGE = _Stage(_STYLES, (1, 1, 1, 2), is_hard=False, first_seed=0)
_SECOND_STAGE = _Stage(_HARD_STYLES, (1, 1, 1, 1, 1, 2, 2, 3, 5), is_hard=True, first_seed=1 << 40)


class _Recordings(Dataset[Recording]):
    """The scene of each seed, in one of the styles of the training."""

    def __init__(self, material: Material, stage: _Stage) -> None:
        self._material = material
        self.stage = stage

    def __getitem__(self, seed: int) -> Recording:
        cv2.setNumThreads(0)  # OpenCV's threads do not survive the fork
        seed += self.stage.first_seed
        rng = np.random.default_rng((seed, 1))
        styles = self.stage.styles
        style = styles[rng.choice(len(styles), p=[each.fraction for each in styles])]
        scene = CameraScene(
            seed,
            self._material,
            style.video_fraction,
            is_moving=style.is_moving,
            is_faint=style.is_faint,
            population=style.population,
            has_plants=rng.random() < style.plants,
            drives=rng.random() < _DRIVING_FRACTION,
            is_hard=self.stage.is_hard,
        )
        return Recording.of(scene, rng, with_past=rng.random() < _PAST_FRACTION)


def train_detector_network(
    material: Material,
    path: Path,
    checkpoint: Path,
    recipe: Mapping[str, Any],
    num_steps: int = NUM_STEPS,
    start: Path | None = None,
) -> dict[str, float]:
    """Train both stages from their last checkpoints, and save the network to ``path``.

    The first stage takes ``num_steps``, unless the weights ``start`` replace it. The second one fine-tunes the network
    on harder scenes.
    """
    if start is None:
        start = checkpoint.with_suffix(".safetensors")
        losses = partial(_losses, _Recordings(material, _FIRST_STAGE))
        train_resumably(DetectorNetwork, losses, start, checkpoint, recipe, num_steps)
        recipe = {**recipe, "first_stage_steps": num_steps}
    num_steps = math.ceil(_SECOND_STAGE_FRACTION * num_steps)
    checkpoint = checkpoint.with_stem(f"{checkpoint.stem}-{num_steps}")
    losses = partial(_losses, _Recordings(material, _SECOND_STAGE))
    return train_resumably(DetectorNetwork, losses, path, checkpoint, recipe, num_steps, start)


def _losses(source: _Recordings, network: DetectorNetwork, steps: range) -> Iterator[torch.Tensor]:
    """A second process renders while this one trains."""
    rng = np.random.default_rng(steps.start)
    seeds = range(steps.start << 16, (steps.start << 16) + len(steps) + _FIRST_RECORDINGS)
    rendered = iter(DataLoader(source, None, sampler=seeds, num_workers=1, prefetch_factor=32))
    recordings = deque((next(rendered) for _ in range(min(_FIRST_RECORDINGS, len(steps) // 4 + 1))), _NUM_RECORDINGS)
    episodes: list[DetectorEpisode | None] = [None] * min(_NUM_EPISODES, max(_BATCH_SIZE, len(steps)))
    for step in steps:
        recordings.extend(islice(rendered, min(1, step % 3)))
        batch = []
        for slot in rng.choice(len(episodes), _BATCH_SIZE, replace=False):
            if (episode := episodes[slot]) is None or episode.is_finished or rng.random() < _END_PROBABILITY:
                replay = Replay(recordings[int(rng.integers(len(recordings)))], rng)
                episode = episodes[slot] = DetectorEpisode(replay, rng, source.stage.strides)
            batch.append(episode)
        yield detector_loss(network, batch, as_mosaics=step % 2 == 1).total
