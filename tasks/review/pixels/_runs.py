"""Pictures of ids as runs of equal pixels: a browser draws them without decoding anything."""

from __future__ import annotations

import numpy as np
from jaxtyping import UInt8

VIEW_SIDE = 1280
"""Longer side of the ids that are sent, at most: a browser without a GPU has to paint them in a few milliseconds."""


def view_step(size: tuple[int, int]) -> int:
    """Return that every so many pixels are sent, in both directions."""
    return -(-max(size) // VIEW_SIDE)


def pack_runs(ids: UInt8[np.ndarray, "H W"]) -> bytes:
    """Return the number of runs, where each begins, row by row (uint32), and its id (uint8, padded to four bytes)."""
    step = view_step((ids.shape[0], ids.shape[1]))
    flat = np.ascontiguousarray(ids[::step, ::step]).ravel()
    begins = np.concatenate([[0], np.flatnonzero(flat[1:] != flat[:-1]) + 1]).astype("<u4")
    return (
        np.array([len(begins)], "<u4").tobytes() + begins.tobytes() + flat[begins].tobytes() + bytes(-len(begins) % 4)
    )
