"""Train ``ForegroundNetwork`` on rendered scenes and on pseudo-labelled videos. An interrupted run resumes."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from functools import cache, partial
from itertools import count, islice
from pathlib import Path
from typing import Any

import numpy as np
import torch

from model.masks.resize import downscale
from model.masks.shapes import Image
from model.networks.foreground_network import ForegroundNetwork
from model.video.predictor import VideoPredictor
from model.video.registration import register
from recipes.cameras.material import LabelledVideo, Material, animated_cut_out, cut_outs
from recipes.cameras.scene import FAINT_FRACTION, CameraScene
from recipes.episodes import DisturbedEpisode, Episode, play_frame
from recipes.small_networks import cached_labels, train_resumably
from tasks.footage.discovery import discover
from tasks.footage.frames import DecodeOptions, iterate_frames, probe
from tasks.prediction.spec import PredictorSpec

NUM_STEPS = 20_000
_BATCH_SIZE = 12
_NUM_EPISODES = 720  # with fewer, the network memorises those that are being played
_END_PROBABILITY = 0.04  # per frame, so that it sees more different scenes
_MOVING_FRACTION = 0.5
_MAX_FRAMES = 160
_MAX_SIDE_PX = 480
_PHOTO_STRIDE = 24


def read_material(uses: Mapping[str, str], folder: Path) -> Material:
    """Read the clips, and keep their pseudo-labels from ``gwm segment --quick`` in the folder ``folder``.

    ``uses`` tells by file what a clip provides besides photographs: ``video``, ``cut-outs``, both, or ``scenery``, a
    video in which nothing is an object. The camera of a ``moving video`` moves. A ``photo`` is an image file, and
    the main object of a ``photo cut-out`` is cut out.
    """
    rng = np.random.default_rng(0)
    photos = list[Image]()
    videos = list[LabelledVideo]()
    figures = list[Sequence[np.ndarray]]()
    for file, use in uses.items():
        (item,) = discover([file]).items
        frames = islice(iterate_frames(item, DecodeOptions()), _MAX_FRAMES if use else 2 * _PHOTO_STRIDE)
        images = [downscale(frame.image, _MAX_SIDE_PX) for frame in frames]
        rate = probe(item).frame_rate or 25.0
        photos += images[:: max(_PHOTO_STRIDE, len(images) // 2)]
        if use == "scenery":
            videos.append(LabelledVideo(images=images, labels=[0 * images[0][..., 0]] * len(images), frame_rate=rate))
        elif use == "photo cut-out":
            (labels,) = cached_labels(folder, file, partial(_teacher_ids, images, rate))
            figures += filter(None, [animated_cut_out(rng, images[0], labels)])
        elif use not in ("", "photo"):
            ids = list(cached_labels(folder, file, partial(_teacher_ids, images, rate)).clip(0, 255).astype(np.uint8))
            steps = list(map(register, images, images[1:], (each > 0 for each in ids))) if "moving" in use else []
            videos += [LabelledVideo(images=images, labels=ids, frame_rate=rate, steps=steps)] if "video" in use else []
            found = list(cut_outs(images, ids)) if "cut-outs" in use else []
            figures += found[:: len(found) // 12 + 1]  # a crowded clip must not outweigh the others
    return Material(photos=photos, videos=videos, cut_outs=figures)


def _teacher_ids(images: list[Image], rate: float) -> np.ndarray:
    return np.stack([each.ids for each in _teacher().predict(images, rate)])


@cache
def _teacher() -> VideoPredictor:
    return PredictorSpec.choose(quick=True).load().predictor


def train_foreground_network(
    material: Material,
    path: Path,
    checkpoint: Path,
    recipe: Mapping[str, Any],
    num_steps: int = NUM_STEPS,
    start: Path | None = None,
    *,
    follows: bool = False,
    sees_faint: bool = False,
) -> dict[str, float]:
    """Train from the last ``checkpoint``, or else from the weights ``start``, and save the network to ``path``.

    With ``follows``, half of the cameras move. With ``sees_faint``, a third of the scenes have little contrast.
    """
    return train_resumably(
        ForegroundNetwork, partial(_losses, material, follows, sees_faint), path, checkpoint, recipe, num_steps, start
    )


def _losses(
    material: Material, follows: bool, sees_faint: bool, network: ForegroundNetwork, steps: range
) -> Iterator[torch.Tensor]:
    rng = np.random.default_rng(steps.start)
    seeds = count(steps.start << 16)
    episodes: list[Episode | None] = [None] * _NUM_EPISODES
    for step in steps:
        batch = []
        for slot in rng.choice(_NUM_EPISODES, _BATCH_SIZE, replace=False):
            if (episode := episodes[slot]) is None or episode.is_finished or rng.random() < _END_PROBABILITY:
                is_moving = follows and rng.random() < _MOVING_FRACTION
                is_faint = sees_faint and rng.random() < FAINT_FRACTION
                scene = CameraScene(next(seeds), material, is_moving=is_moving, is_faint=is_faint)
                episode = episodes[slot] = DisturbedEpisode(scene, rng)
            batch.append(episode)
        yield play_frame(network, batch, as_mosaics=step % 2 == 1).total
