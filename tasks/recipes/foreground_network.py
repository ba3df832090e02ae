"""Train ``ForegroundNetwork`` on rendered scenes and on pseudo-labelled videos. An interrupted run resumes."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from functools import cache
from itertools import count, islice
from pathlib import Path
from typing import Any

import numpy as np
import torch

from model.fitting import seeded
from model.masks import Image, downscale
from model.networks.foreground_network import ForegroundNetwork
from model.video import VideoPredictor
from tasks.footage import DecodeOptions, discover, iterate_frames, probe
from tasks.footage.rendering.cameras import CameraScene, LabelledVideo, Material, cut_outs
from tasks.prediction import PredictorSpec
from tasks.recipes._small_networks import save_network, train_resumably
from tasks.training.data import DisturbedEpisode, Episode, play_frame

NUM_STEPS = 20_000
_BATCH_SIZE, _NUM_EPISODES = 12, 240
_MAX_FRAMES, _MAX_SIDE_PX, _PHOTO_STRIDE = 160, 480, 24


def read_material(uses: Mapping[str, str], folder: Path) -> Material:
    """Read the clips, and keep their pseudo-labels from ``gwm segment --quick`` in the folder ``folder``.

    ``uses`` tells by file what a clip provides besides photographs: ``video``, ``cut-outs``, both, or ``scenery``, a
    video in which nothing is an object.
    """
    folder.mkdir(parents=True, exist_ok=True)
    photos, videos, figures = list[Image](), list[LabelledVideo](), []
    for file, use in uses.items():
        (item,) = discover([file]).items
        frames = islice(iterate_frames(item, DecodeOptions()), _MAX_FRAMES if use else 2 * _PHOTO_STRIDE)
        images, rate = [downscale(frame.image, _MAX_SIDE_PX) for frame in frames], probe(item).frame_rate or 25.0
        photos += images[:: max(_PHOTO_STRIDE, len(images) // 2)]
        if use == "scenery":
            videos.append(LabelledVideo(images=images, labels=[0 * images[0][..., 0]] * len(images), frame_rate=rate))
        elif use:
            if not (labels := folder / f"{Path(file).stem}.npy").exists():
                np.save(folder / "partial.npy", np.stack([each.ids for each in _teacher().predict(images, rate)]))
                (folder / "partial.npy").replace(labels)
            ids = list(np.load(labels).clip(0, 255).astype(np.uint8))
            videos += [LabelledVideo(images=images, labels=ids, frame_rate=rate)] if "video" in use else []
            found = list(cut_outs(images, ids)) if "cut-outs" in use else []
            figures += found[:: len(found) // 12 + 1]  # a crowded clip must not outweigh the others
    return Material(photos=photos, videos=videos, cut_outs=figures)


@cache
def _teacher() -> VideoPredictor:
    return PredictorSpec.choose(quick=True).load().predictor


def train_foreground_network(
    material: Material, path: Path, checkpoint: Path, recipe: Mapping[str, Any], num_steps: int = NUM_STEPS
) -> dict[str, float]:
    """Train from the last ``checkpoint``, if there is one, and save the network to ``path``."""
    with seeded(0):
        network = ForegroundNetwork().to(memory_format=torch.channels_last)
    metrics = train_resumably(network, lambda steps: _losses(network, material, steps), checkpoint, num_steps)
    save_network(network.eval(), path, {**recipe, "num_steps": num_steps, **metrics})
    return metrics


def _losses(network: ForegroundNetwork, material: Material, steps: range) -> Iterator[torch.Tensor]:
    rng, seeds = np.random.default_rng(steps.start), count(steps.start << 16)
    episodes: list[Episode | None] = [None] * _NUM_EPISODES
    for step in steps:
        batch = []
        for slot in rng.choice(_NUM_EPISODES, _BATCH_SIZE, replace=False):
            if (episode := episodes[slot]) is None or episode.is_finished:
                episode = episodes[slot] = DisturbedEpisode(CameraScene(next(seeds), material), rng)
            batch.append(episode)
        yield play_frame(network, batch, as_mosaics=step % 2 == 1).total
