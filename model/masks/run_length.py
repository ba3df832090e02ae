"""Run-length encodings: of id maps row by row, and of one object column by column, as COCO stores it."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

import numpy as np
from numpy.typing import NDArray

from model.masks.regions import Region
from model.masks.shapes import Ids


def run_lengths(ids: Ids) -> tuple[NDArray[np.uint16], NDArray[np.int32]]:
    """Return the id and the length of each run, in row-major order."""
    flat = ids.ravel()
    bounds = np.concatenate([[0], np.flatnonzero(flat[1:] != flat[:-1]) + 1, [flat.size]], dtype=np.int32)
    return flat[bounds[:-1]].astype(np.uint16), np.diff(bounds)


def coco_run_lengths(region: Region, size: tuple[int, ...]) -> list[int]:
    """Return COCO's uncompressed RLE of a non-empty region in a frame of ``size``; the first run is background."""
    columns, rows = region.pixels()
    pixels = columns * size[0] + rows
    gaps = np.flatnonzero(np.diff(pixels) > 1)
    starts = pixels[np.r_[0, gaps + 1]]
    ends = pixels[np.r_[gaps, -1]] + 1
    lengths: list[int] = np.diff(np.r_[0, np.column_stack([starts, ends]).ravel(), size[0] * size[1]]).tolist()
    return lengths if lengths[-1] else lengths[:-1]


class RunLengthIds:
    """A list of id maps [h, w] of one size, run-length encoded: a frame takes a few kilobytes."""

    def __init__(self, frames: Iterable[Ids] = ()) -> None:
        self._runs: list[tuple[NDArray[np.uint16], NDArray[np.int32]]] = []
        self.frame_shape: tuple[int, ...] = (0, 0)
        for ids in frames:
            self.append(ids)

    def append(self, ids: Ids) -> None:
        """Add the next frame."""
        self._runs.append(run_lengths(ids))
        self.frame_shape = ids.shape

    def __setitem__(self, frame: int, ids: NDArray[np.uint16]) -> None:
        self._runs[frame] = run_lengths(ids)

    def renumber(self, numbers: NDArray[np.uint16]) -> None:
        """Replace every id n by ``numbers[n]``."""
        self._runs = [(numbers[values], lengths) for values, lengths in self._runs]

    def areas(self) -> Iterator[NDArray[np.float64]]:
        """Yield the number of pixels of each id from 0 to the frame's highest, for every frame."""
        return (np.bincount(values, lengths).astype(np.float64) for values, lengths in self._runs)

    def __len__(self) -> int:
        return len(self._runs)

    def __getitem__(self, frame: int) -> NDArray[np.uint16]:
        return np.repeat(*self._runs[frame]).reshape(self.frame_shape)

    def __iter__(self) -> Iterator[NDArray[np.uint16]]:
        return map(self.__getitem__, range(len(self)))
