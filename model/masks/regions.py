"""Sets of pixels as boxes with a mask, so that the work on an object is proportional to its area."""

from __future__ import annotations

import zlib
from dataclasses import dataclass
from functools import cached_property

import cv2
import numpy as np
from jaxtyping import Bool, Float, Int

from model.masks.ids import object_extents
from model.masks.shapes import Ids


@dataclass(frozen=True, eq=False)
class Region:
    """The pixels of ``mask``, whose corner lies at the column ``left`` and the row ``top`` of a frame."""

    left: int
    top: int
    mask: Bool[np.ndarray, "_ _"]

    @classmethod
    def around(cls, left: int, top: int, mask: Bool[np.ndarray, "h w"]) -> Region:
        """Return the region with the smallest box."""
        x, y, width, height = cv2.boundingRect(mask.view(np.uint8))
        return cls(left + x, top + y, mask[y : y + height, x : x + width])

    @property
    def box(self) -> tuple[slice, slice]:
        """Its rows and columns in the frame."""
        return slice(self.top, self.top + self.mask.shape[0]), slice(self.left, self.left + self.mask.shape[1])

    @property
    def xywh(self) -> tuple[int, int, int, int]:
        """Left, top, width and height of its box."""
        return self.left, self.top, self.mask.shape[1], self.mask.shape[0]

    @cached_property
    def area(self) -> int:
        """Number of pixels."""
        return int(np.count_nonzero(self.mask))

    @cached_property
    def centre(self) -> Float[np.ndarray, " 2"]:
        """Column and row of the centroid."""
        moments = cv2.moments(self.mask.view(np.uint8))
        return np.array([self.left + moments["m10"] / self.area, self.top + moments["m01"] / self.area])

    def is_inside(self, size: tuple[int, ...]) -> bool:
        """Return whether it keeps clear of the border of a frame of ``size`` (rows, columns)."""
        return all(span.start > 1 and span.stop < side - 1 for span, side in zip(self.box, size, strict=True))

    def pixels(self) -> tuple[Int[np.ndarray, " n"], Int[np.ndarray, " n"]]:
        """Return the columns and the rows of all its pixels in the frame, column by column."""
        columns, rows = np.nonzero(self.mask.T)
        return columns + self.left, rows + self.top

    def moved(self, offset: Float[np.ndarray, " 2"], size: tuple[int, ...]) -> Region:
        """Return the part that lies in a frame of ``size`` (rows, columns) after a translation by (columns, rows)."""
        left, top = self.left + round(offset[0]), self.top + round(offset[1])
        mask = self.mask[max(0, -top) : max(0, size[0] - top), max(0, -left) : max(0, size[1] - left)]
        return Region(max(0, left), max(0, top), mask)

    def joined(self, other: Region) -> Region:
        """Return the pixels of both regions."""
        left, top = min(self.left, other.left), min(self.top, other.top)
        bottom, right = (max(first.stop, second.stop) for first, second in zip(self.box, other.box, strict=True))
        mask = np.zeros((bottom - top, right - left), bool)
        for part in (self, other):
            mask[Region(part.left - left, part.top - top, part.mask).box] |= part.mask
        return Region(left, top, mask)


@dataclass(frozen=True, kw_only=True)
class PackedRegion:
    """A region in the form that corrections store: ``bits`` holds eight pixels per byte, compressed with zlib."""

    top: int
    left: int
    height: int
    width: int
    bits: bytes

    @classmethod
    def of(cls, mask: Bool[np.ndarray, "H W"]) -> PackedRegion | None:
        """Compress a mask; return None if it is empty."""
        left, top, width, height = cv2.boundingRect(mask.view(np.uint8))
        if not width:
            return None
        inside = mask[top : top + height, left : left + width]
        bits = zlib.compress(np.packbits(inside, axis=1).tobytes(), 1)
        return cls(top=top, left=left, height=height, width=width, bits=bits)

    @property
    def box(self) -> tuple[slice, slice]:
        """Row and column slices of the bounding box."""
        return slice(self.top, self.top + self.height), slice(self.left, self.left + self.width)

    def inside(self) -> Bool[np.ndarray, "h w"]:
        """Return the mask inside the bounding box."""
        rows = np.frombuffer(zlib.decompress(self.bits), np.uint8).reshape(self.height, -1)
        return np.unpackbits(rows, axis=1, count=self.width).astype(bool)

    def mask(self, size: tuple[int, int]) -> Bool[np.ndarray, "H W"]:
        """Return the mask in a full frame of ``size``."""
        frame = np.zeros(size, bool)
        frame[self.box] = self.inside()
        return frame


def regions_in(ids: Ids) -> dict[int, Region]:
    """Return the objects of an id map, sorted by id."""
    extents = object_extents(ids).items()
    return {number: Region(each.left, each.top, ids[each.box()] == number) for number, each in extents}


def components(mask: Bool[np.ndarray, "h w"], min_area_px: int) -> tuple[Int[np.ndarray, "h w"], list[Region]]:
    """Return the connected components of at least this area: a label image from 1, and their regions."""
    pixels = mask.view(np.uint8)
    found = cv2.connectedComponents(pixels)[1]
    labels = np.zeros(mask.shape, np.int32)
    regions = list[Region]()
    # Outer contours give the boxes several times as fast as connectedComponentsWithStats.
    contours, hierarchy = cv2.findContours(pixels, cv2.RETR_CCOMP, cv2.CHAIN_APPROX_SIMPLE)
    outer = (contour for index, contour in enumerate(contours) if hierarchy[0, index, 3] < 0)
    boxes = {int(found[contour[0, 0, 1], contour[0, 0, 0]]): cv2.boundingRect(contour) for contour in outer}
    for label, (left, top, width, height) in sorted(boxes.items()):
        region = Region(left, top, found[top : top + height, left : left + width] == label)
        if region.area >= min_area_px:
            regions.append(region)
            labels[region.box][region.mask] = len(regions)
    return labels, regions
