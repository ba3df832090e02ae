"""Run-length encoding of id maps, which a browser can draw without an image decoder."""

from __future__ import annotations

import numpy as np

from model.masks import Ids, narrowed, run_lengths

_WIDE_IDS = 1 << 31  # flag in the run count
_MAX_DISPLAY_SIDE = 1280  # a browser without a GPU has to paint an id map in a few milliseconds


def display_stride(size: tuple[int, int]) -> int:
    """Return the stride, in both directions, at which id maps of this size are subsampled for the browser."""
    return -(-max(size) // _MAX_DISPLAY_SIDE)


def encode_runs(ids: Ids) -> bytes:
    """Return the run count (uint32), each run's row-major start (uint32) and its id, padded to four bytes.

    The ids are uint8, or uint16 if the highest bit of the run count is set.
    """
    stride = display_stride((ids.shape[0], ids.shape[1]))
    values, lengths = run_lengths(ids[::stride, ::stride])
    values, starts = narrowed(values), (lengths.cumsum() - lengths).astype("<u4")
    header = np.array([len(starts) | (_WIDE_IDS if values.itemsize == 2 else 0)], "<u4")
    return header.tobytes() + starts.tobytes() + values.tobytes() + bytes(-values.nbytes % 4)
