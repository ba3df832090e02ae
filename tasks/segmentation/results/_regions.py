"""Splits a label map into the pixels of each object, at a cost that does not depend on how large the ids are."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

import numpy as np
from numpy.typing import NDArray


@dataclass(frozen=True, kw_only=True)
class Region:
    """One object in one frame.

    Attributes:
        pixels: Ascending indices of its pixels in column-major order; at least one.
        size: Height and width of the frame.
    """

    id: int
    pixels: NDArray[np.intp]
    size: tuple[int, int]

    @property
    def area(self) -> int:
        """Number of pixels."""
        return len(self.pixels)

    def box(self) -> tuple[int, int, int, int]:
        """Return left, top, width and height. The top left pixel of the frame is (0, 0)."""
        x, y = np.divmod(self.pixels, self.size[0])
        return int(x[0]), int(y.min()), int(x[-1] - x[0]) + 1, int(y.max() - y.min()) + 1

    def centroid(self) -> tuple[float, float]:
        """Return the mean column and the mean row."""
        x, y = np.divmod(self.pixels, self.size[0])
        return float(x.mean()), float(y.mean())

    def run_lengths(self) -> list[int]:
        """Return COCO's uncompressed RLE: run lengths in column-major order, starting with background."""
        gaps = np.flatnonzero(np.diff(self.pixels) > 1)
        starts, ends = self.pixels[np.r_[0, gaps + 1]], self.pixels[np.r_[gaps, -1]] + 1
        borders = np.r_[0, np.column_stack([starts, ends]).ravel(), self.size[0] * self.size[1]]
        lengths: list[int] = np.diff(borders).tolist()
        return lengths if lengths[-1] else lengths[:-1]


def regions_in(ids: NDArray[np.integer[Any]]) -> list[Region]:
    """Return the objects of a label map [H, W], sorted by id."""
    flat = ids.ravel(order="F")
    pixels = np.flatnonzero(flat)
    if not pixels.size:
        return []
    pixels = pixels[np.argsort(flat[pixels], kind="stable")]
    groups = np.split(pixels, np.flatnonzero(np.diff(flat[pixels])) + 1)
    return [Region(id=int(flat[group[0]]), pixels=group, size=(ids.shape[0], ids.shape[1])) for group in groups]
