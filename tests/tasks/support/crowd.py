"""A result with 1000 objects, written by ``segment`` from made label maps."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import patch

import numpy as np
from numpy.typing import NDArray

from tasks.prediction.clips import predict_clip
from tests.tasks.support.two_squares import HEIGHT, WIDTH, segmented, write_video

NUM_OBJECTS = 1000
NUM_FRAMES = 41
PER_FRAME = 25


def corner(number: int) -> tuple[int, int]:
    """Left and top of an object, a square of 16 pixels."""
    row, column = divmod(number % (2 * PER_FRAME), 10)
    return 4 + 25 * column, 4 + 28 * row


def label_map(frame: int) -> NDArray[np.uint8 | np.uint16]:
    """25 objects appear in every frame but the last, and stay for two frames."""
    numbers = range(max(0, frame - 1) * PER_FRAME + 1, min(NUM_OBJECTS, (frame + 1) * PER_FRAME) + 1)
    ids = np.zeros((HEIGHT, WIDTH), np.min_scalar_type(numbers[-1]))
    for number in numbers:
        left, top = corner(number)
        ids[top : top + 16, left : left + 16] = number
    return ids


def write_result(folder: Path) -> Path:
    """Return the result folder of the clip ``crowd``."""

    def predict(*arguments: Any, **options: Any) -> Iterator[Any]:
        for frame, found in predict_clip(*arguments, **options):
            ids = label_map(frame.index)
            confidence = dict.fromkeys(np.unique(ids[ids > 0]).tolist(), 0.5)
            yield frame, SimpleNamespace(**vars(found) | {"ids": ids, "mask": ids > 0, "confidence": confidence})

    with patch("tasks.segmentation.runs.clip_run.predict_clip", predict):
        return segmented([write_video(folder / "crowd.mp4", NUM_FRAMES)], folder / "out") / "crowd"
