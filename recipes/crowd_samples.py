"""Training samples for ``InstanceNetwork``: pasted crowds, packed into an atlas as the objects of a frame are."""

from __future__ import annotations

from collections.abc import Sequence

import cv2
import numpy as np
import torch
from jaxtyping import Float

from model.losses.instances import NUM_TARGETS, instance_loss, instance_targets
from model.masks.regions import components
from model.masks.resize import resize_area, resize_nearest
from model.masks.shapes import Image
from model.networks.foreground_network import CELL_PX, InstanceNetwork
from model.types import LossTerms
from model.video.tracking.atlas import Tile, pack, tiles_of
from recipes.cameras.crowds import Crowd, Kind, random_crowd

_MIN_AREA_PX = 7

CrowdSample = tuple[Tile, Float[np.ndarray, "7 h w"]]
"""A tile and its targets."""


def crowd_samples(
    rng: np.random.Generator, kinds: Sequence[Kind], photos: Sequence[Image], count: int
) -> list[CrowdSample]:
    """Render random crowds until they fill at least ``count`` tiles."""
    samples = list[CrowdSample]()
    while len(samples) < count:
        samples += samples_of(random_crowd(rng, kinds, photos))
    return samples


def samples_of(crowd: Crowd, zoom: float = 1.0) -> list[CrowdSample]:
    """Return the tiles of a crowd with their targets."""
    tiles = tiles_of(crowd.image, components(crowd.mask, _MIN_AREA_PX)[1], zoom)
    return [(tile, _targets(tile, crowd)) for tile in tiles]


def crowd_loss(network: InstanceNetwork, samples: Sequence[CrowdSample]) -> LossTerms:
    """Return the loss on one atlas of all samples."""
    atlas = pack([tile for tile, _ in samples], with_positions=network.perspective is not None)
    targets = np.zeros((NUM_TARGETS, *atlas.coverage.shape), np.float32)
    for (_, own), place in zip(samples, atlas.places, strict=True):
        targets[:, *place] = own
    *inputs, wanted = (torch.from_numpy(each).to(network.head.weight.device) for each in (*atlas[:2], targets))
    return instance_loss(network(*inputs), wanted)


def _targets(tile: Tile, crowd: Crowd) -> Float[np.ndarray, "7 h w"]:
    group = tile.group
    ids = crowd.ids[tile.group.box]
    ids = np.where(ids > 0, ids, cv2.dilate(ids, np.ones((5, 5), np.uint8)))  # the rim of a mask belongs to its object
    boxes = (crowd.boxes - (group.left, group.top) * 2) / np.tile(tile.cell_size_px, 2)
    coverage = resize_area(tile.pixels[CELL_PX:-CELL_PX, CELL_PX:-CELL_PX, 3], tile.cells)
    return instance_targets(resize_nearest(ids, tile.cells), coverage > 0, boxes)
