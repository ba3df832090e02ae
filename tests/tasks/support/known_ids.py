"""Pictures of ids that are easily made anywhere: discs that move, and what somebody might take them for."""

from __future__ import annotations

import numpy as np
from numpy.typing import NDArray

SIZE = (90, 160)
NUM_FRAMES = 9


def discs(*tracks: tuple[int, float, float, float, float, float]) -> NDArray[np.uint8]:
    """Draw discs [t h w], later ones over earlier ones: id, radius, row, column, and steps of both a frame."""
    rows, columns = np.mgrid[: SIZE[0], : SIZE[1]]
    ids = np.zeros((NUM_FRAMES, *SIZE), np.uint8)
    for number, radius, row, column, down, right in tracks:
        for time in range(NUM_FRAMES):
            away = (rows - row - down * time) ** 2 + (columns - column - right * time) ** 2
            ids[time][away <= radius**2] = number
    return ids


ANNOTATED = discs((1, 20, 40, 30, 0, 5), (2, 12, 20, 120, 6, -4), (3, 9, 70, 150, 0, 4), (255, 6, 45, 60, 0, 0))
"""The second passes before the first, the third leaves the frame, and a void spot rests."""

FOUND = discs((4, 18, 42, 33, 0, 5), (1, 13, 22, 117, 6, -4), (2, 5, 10, 10, 0, 1), (5, 30, 80, 20, 0, 0))
"""Other numbers, other places, nothing for the third, a part of the background, and no object 3."""

FEW = discs((1, 22, 40, 32, 0, 5))
"""One object where three are annotated."""
