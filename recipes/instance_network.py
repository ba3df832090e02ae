"""Train ``InstanceNetwork`` on pasted crowds of drawn figures and real cut-outs. An interrupted run resumes."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import islice
from pathlib import Path
from typing import Any

import numpy as np
from torch import Tensor

from model.masks.regions import components
from model.masks.resize import downscale
from model.masks.shapes import Image, Mask
from model.networks.foreground_network import InstanceNetwork
from model.video.predictor import FRAME_RATE
from recipes.cameras.crowds import Kind, Sprite, drawn_kinds, sprite_of
from recipes.crowd_samples import CrowdSample, crowd_loss, crowd_samples
from recipes.small_networks import cached_labels, train_resumably
from tasks.footage.discovery import discover
from tasks.footage.frames import iterate_frames, probe
from tasks.prediction.spec import PredictorSpec

NUM_STEPS = 24_000

# rendering takes as long as training, so tiles are replayed
_NUM_TILES = 24
_NEW_TILES = 6
_POOL_TILES = 12_000

_WEIGHTS = {"people": 0.28, "vehicles": 0.13, "animals": 0.07, "from-above": 0.06, "close-ups": 0.07}

# of a clip
_MIN_AREA_PX = 150
_MAX_SPRITES = 80

_MAX_FRAMES = 48
_MAX_SIDE_PX = 512
_UPRIGHT = 2.1  # height over width; a wider component in a clip of a crowd may be a group


def labelled_frames(file: str, folder: Path) -> list[tuple[Image, Mask]]:
    """Return every third frame of a clip with the default pipeline's mask, which is kept in ``folder``."""
    (item,) = discover([file]).items
    images = [frame.image for frame in islice(iterate_frames(item), _MAX_FRAMES)]

    def label() -> list[Mask]:
        found = PredictorSpec.choose().load().predictor.predict(images, probe(item).frame_rate or FRAME_RATE)
        return [downscale(each.soft_mask.numpy(), _MAX_SIDE_PX) > 0.5 for each in found]

    masks = cached_labels(folder, file, label)
    return [(downscale(image, _MAX_SIDE_PX), mask) for image, mask in zip(images, masks, strict=True)][::3]


def cut_out_kinds(clips: Iterable[tuple[str, Sequence[tuple[Image, Mask]]]]) -> list[Kind]:
    """Return the objects of pseudo-labelled clips, each of which comes with its use.

    A use is a key of ``_WEIGHTS``; any other counts as ``animals``. After the word ``many``, all objects of a frame
    are taken, and otherwise the largest. Only ``close-ups`` may touch the border.
    """
    sprites = {name: list[Sprite]() for name in _WEIGHTS}
    for use, frames in clips:
        found = []
        for image, mask in frames:
            parts = sorted(components(mask, _MIN_AREA_PX)[1], key=lambda part: -part.area)
            for part in parts if "many" in use else parts[:1]:
                is_single = use != "many people" or len(part.mask) > _UPRIGHT * part.mask.shape[1]
                is_whole = use == "close-ups" or part.is_inside(mask.shape)
                found += [sprite_of(image, part)] if is_single and is_whole else []
        sprites.get(use.removeprefix("many "), sprites["animals"]).extend(found[:: len(found) // _MAX_SPRITES + 1])
    return [
        Kind(sprites=each, weight=_WEIGHTS[n], turns=n == "from-above", is_near=n == "close-ups")
        for n, each in sprites.items()
        if each
    ]


def train_instance_network(
    clips: Sequence[tuple[str, Sequence[tuple[Image, Mask]]]],
    path: Path,
    checkpoint: Path,
    recipe: Mapping[str, Any],
    num_steps: int = NUM_STEPS,
    start: Path | None = None,
) -> dict[str, float]:
    """Train from the last ``checkpoint``, or else from the weights ``start``, and save the network to ``path``."""
    photos = [frames[0][0] for _, frames in clips]
    kinds = [*cut_out_kinds(clips), *drawn_kinds(photos, num_steps // 3)]
    pool = deque[CrowdSample](maxlen=_POOL_TILES)

    def losses(network: InstanceNetwork, steps: range) -> Iterator[Tensor]:
        for rng in map(np.random.default_rng, steps):
            pool.extend(new := crowd_samples(rng, kinds, photos, _NEW_TILES if len(pool) > 1000 else _NUM_TILES))
            replayed = rng.integers(len(pool), size=max(0, _NUM_TILES - len(new)))
            yield crowd_loss(network, [*new, *(pool[index] for index in replayed)]).total

    return train_resumably(InstanceNetwork, losses, path, checkpoint, recipe, num_steps, start)
