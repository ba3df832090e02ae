"""Run-length encoding of id maps, which a browser can draw without an image decoder."""

from __future__ import annotations

import numpy as np

from tasks.review.pixels._shapes import Ids

_MAX_DISPLAY_SIDE = 1280  # a browser without a GPU has to paint an id map in a few milliseconds


def display_stride(size: tuple[int, int]) -> int:
    """Return the stride, in both directions, at which id maps of this size are subsampled for the browser."""
    return -(-max(size) // _MAX_DISPLAY_SIDE)


def encode_runs(ids: Ids) -> bytes:
    """Return the run count (uint32), each run's row-major start (uint32) and its id (uint8, padded to four bytes)."""
    stride = display_stride((ids.shape[0], ids.shape[1]))
    flat = np.ascontiguousarray(ids[::stride, ::stride]).ravel()
    starts = np.concatenate([[0], np.flatnonzero(flat[1:] != flat[:-1]) + 1]).astype("<u4")
    return (
        np.array([len(starts)], "<u4").tobytes() + starts.tobytes() + flat[starts].tobytes() + bytes(-len(starts) % 4)
    )
