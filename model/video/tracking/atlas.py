"""Packs the foreground of a frame into one small image, in which near and distant objects have similar sizes."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from functools import reduce
from typing import NamedTuple

import cv2
import numpy as np
from jaxtyping import Float, UInt8

from model.masks.regions import Region
from model.masks.resize import resize_area, resize_fast
from model.masks.shapes import Image
from model.networks.foreground_network import CELL_PX

_REACH = 0.15  # of the square root of a component's area: the gap that an occluder may leave on each side
_MIN_BAR_LENGTH_PX = 16  # narrower components are more often members of a crowd

# a crowd is taller than its members, so it stays larger
_HEIGHT_PX = 40
_NORMALISATION = 0.75

_MAX_HEIGHT_PX = 48
_MAX_SCALE = 1.5
_SIZE_STEP_PX = 32  # few distinct sizes, because the convolution library prepares its kernels for each
_MARGIN_PX = CELL_PX
_BORDER = (255, 0, 255, 0)  # marks the sides on which the frame ends


@dataclass(frozen=True, eq=False)
class Tile:
    """A group of components as premultiplied RGBA ``pixels``, whose sides are multiples of ``CELL_PX``."""

    group: Region
    pixels: UInt8[np.ndarray, "H W 4"]
    """With a margin of one cell."""
    frame_size: tuple[int, ...]

    @classmethod
    def of(cls, image: Image, group: Region, zoom: float = 1.0) -> Tile:
        """Cut a group out of its frame, and scale it by the number of pixels in a typical column."""
        mask = group.mask.view(np.uint8)
        counts = mask.sum(0, np.float32)
        height = float(counts @ counts) / group.area
        scale = zoom * min(_MAX_SCALE, _MAX_HEIGHT_PX / height, (_HEIGHT_PX / height) ** _NORMALISATION)
        rows, columns = (CELL_PX * max(1, round(scale * side / CELL_PX)) for side in mask.shape)
        inner = resize_fast(cv2.copyTo(cv2.cvtColor(image[group.box], cv2.COLOR_RGB2RGBA), mask), (rows, columns))
        pixels = np.zeros((rows + 2 * _MARGIN_PX, columns + 2 * _MARGIN_PX, 4), np.uint8)
        pixels[_MARGIN_PX:-_MARGIN_PX, _MARGIN_PX:-_MARGIN_PX] = inner
        for lines, span, side in zip((pixels, pixels.swapaxes(0, 1)), group.box, image.shape, strict=False):
            if span.start == 0:
                lines[:_MARGIN_PX] = _BORDER
            if span.stop == side:
                lines[-_MARGIN_PX:] = _BORDER
        return cls(group, pixels, image.shape[:2])

    @property
    def cells(self) -> tuple[int, int]:
        """Rows and columns of its cells, without the margin."""
        return self.pixels.shape[0] // CELL_PX - 2, self.pixels.shape[1] // CELL_PX - 2

    @property
    def cell_size_px(self) -> Float[np.ndarray, " 2"]:
        """Width and height of a cell in the frame."""
        return np.divide(self.group.mask.shape, self.cells, dtype=np.float32)[::-1]


class Atlas(NamedTuple):
    """Tiles side by side, in H x W pixels or h x w cells."""

    pixels: UInt8[np.ndarray, "H W 4"]
    extents: Float[np.ndarray, "h w c"]
    """How far the foreground and the tile reach from each cell in four directions, and its size, as logarithms.
    Three planes may follow that tell where in its frame the cell lies."""
    coverage: Float[np.ndarray, "h w"]
    """The foreground's fraction of each cell."""
    places: list[tuple[slice, slice]]
    """The cells of each tile."""


def nearby_groups(parts: Sequence[Region]) -> list[list[Region]]:
    """Group the connected components that are close enough to belong to one object.

    A bar may hide more of an object: between two components above each other, as much as their common width.
    """
    boxes = np.array([part.xywh for part in parts]).reshape(-1, 4)
    reach = 1 + _REACH * np.sqrt([part.area for part in parts])[:, None]
    is_before = ((boxes[:, :2] - reach)[:, None] < boxes[:, :2] + boxes[:, 2:] + reach).all(2)
    ends = boxes[:, :2] + boxes[:, 2:]
    across, down = (np.minimum(ends[:, None], ends) - np.maximum(boxes[:, None, :2], boxes[:, :2])).T
    is_aligned = across >= np.maximum(boxes[:, None, 2], boxes[:, 2]).clip(3 * _MIN_BAR_LENGTH_PX) / 3
    is_near = (is_before & is_before.T) | (is_aligned & (-down < across))
    labels = np.arange(len(parts))
    for first, second in np.argwhere(np.triu(is_near, 1)):
        labels[labels == labels[second]] = labels[first]
    return [[parts[index] for index in np.flatnonzero(labels == label).tolist()] for label in sorted(set(labels))]


def tiles_of(image: Image, parts: Sequence[Region], zoom: float = 1.0) -> list[Tile]:
    """Return a tile for each group of nearby components."""
    return [Tile.of(image, reduce(Region.joined, group), zoom) for group in nearby_groups(parts)]


def pack(tiles: Sequence[Tile], *, with_positions: bool = False) -> Atlas:
    """Return the atlas of at least one tile. The tallest go first, as high as they fit."""
    sizes = [(tile.cells[0] + 2, tile.cells[1] + 2) for tile in tiles]
    step = _SIZE_STEP_PX // CELL_PX
    width = max(*(columns for _, columns in sizes), int(sum(rows * columns for rows, columns in sizes) ** 0.5))
    skyline = [0] * (width + -width % step)
    corners = {}
    for index in sorted(range(len(tiles)), key=sizes.__getitem__, reverse=True):
        rows, columns = sizes[index]
        lefts = (x for x in range(len(skyline) - columns + 1) if x == 0 or skyline[x] != skyline[x - 1])
        top, left = corners[index] = min((max(skyline[x : x + columns]), x) for x in lefts)
        skyline[left : left + columns] = [top + rows] * columns
    height = max(skyline)
    places = []
    atlas = np.zeros((CELL_PX * (height + -height % step), CELL_PX * len(skyline), 4), np.uint8)
    for index, (tile, (rows, columns)) in enumerate(zip(tiles, sizes, strict=True)):
        top, left = corners[index]
        atlas[CELL_PX * top : CELL_PX * (top + rows), CELL_PX * left : CELL_PX * (left + columns)] = tile.pixels
        places.append((slice(top + 1, top + rows - 1), slice(left + 1, left + columns - 1)))
    planes = np.zeros((3, len(atlas) // CELL_PX, len(skyline)), np.float32)
    planes[0] = resize_area(atlas[..., 3], planes.shape[1:]) / np.float32(255)
    for tile, place in zip(tiles, places, strict=True):
        planes[1][place] = 1
        planes[2][place] = min(1.3, np.log(tile.cell_size_px[1] / CELL_PX))
    positions = [_positions(tiles, places, planes.shape[1:])] if with_positions else []
    return Atlas(atlas, np.dstack([_extents(planes[:2]), 2 * planes[2], *positions]), planes[0], places)


def _positions(
    tiles: Sequence[Tile], places: Sequence[tuple[slice, slice]], size: tuple[int, ...]
) -> Float[np.ndarray, "h w 3"]:
    """Return each cell's row and height relative to its frame, and the frame's aspect, all with a spread near 1."""
    planes = np.zeros((*size, 3), np.float32)
    for tile, place in zip(tiles, places, strict=True):
        rows, columns = tile.frame_size
        step = tile.cell_size_px[1]
        planes[place] = 0, 2 * np.log(64 * step / rows), np.clip(6 * np.log(columns / rows / 1.55), -2, 2)
        planes[place][..., 0] = 6 * (tile.group.top + step * np.arange(0.5, tile.cells[0])[:, None]) / rows - 3
    return planes


def _extents(planes: Float[np.ndarray, "2 h w"]) -> Float[np.ndarray, "h w 8"]:
    """Measure the runs through each cell, which convolutions learn only slowly."""
    runs = []
    for lines in (planes, planes.swapaxes(1, 2)):
        total = lines.cumsum(2)
        is_gap = lines < 0.2
        rest = total[..., -1:] - total + lines
        before = total - np.maximum.accumulate(total * is_gap, 2)
        after = rest - np.maximum.accumulate((rest * is_gap)[..., ::-1], 2)[..., ::-1]
        runs += [each if lines is planes else each.T for each in (*before, *after)]
    return np.asarray(np.log(np.stack(runs, 2) + 0.5) - 1)
