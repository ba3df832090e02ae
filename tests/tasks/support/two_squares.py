"""A red square that was found, and a blue one that was not: footage, its truth, and the result of ``segment``."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import cv2
import numpy as np
from numpy.typing import NDArray

from tasks.segmentation.runs.clip_run import SegmentOptions
from tasks.segmentation.runs.segment import segment
from tasks.visualisation.video import VideoWriter
from tests.tasks.support.moving_square import ColourMethod, loaded, square_clip
from tests.tasks.support.predictors import in_memory

HEIGHT = 144
WIDTH = 256
BLUE_SIDE = 40


def blue_square(frame: int) -> tuple[int, int]:
    """Left and top of the square that is missing."""
    return 150 + frame, 12 + frame // 2


def pictures(num_frames: int) -> tuple[list[NDArray[np.uint8]], NDArray[np.bool_], NDArray[np.bool_]]:
    """Return frames, and masks [t, h, w] of the red and of the blue square."""
    frames, red = square_clip(num_frames, height=HEIGHT, width=WIDTH)
    blue = np.zeros((num_frames, HEIGHT, WIDTH), bool)
    texture = cv2.GaussianBlur(np.random.default_rng(1).integers(0, 80, (BLUE_SIDE, BLUE_SIDE), np.uint8), (0, 0), 1)
    for number, frame in enumerate(frames):
        left, top = blue_square(number)
        place = np.s_[top : top + BLUE_SIDE, left : left + BLUE_SIDE]
        frame[place] = np.dstack([texture // 4, texture // 4, 255 - texture // 4])
        blue[number][place] = True
    return frames, np.stack(red), blue


def write_video(path: Path, num_frames: int) -> Path:
    """Write the footage as H.264."""
    path.parent.mkdir(parents=True, exist_ok=True)
    with VideoWriter(path, fps=24, crf=8) as writer:
        for frame in pictures(num_frames)[0]:
            writer.write(frame)
    return path


def segmented(videos: list[Path], out: Path, *formats: str, **options: Any) -> Path:
    """Segment videos by colour, which finds what is red."""
    fields = {name: options.pop(name) for name in ("preset", "limits") if name in options}
    predictor = in_memory(loaded(ColourMethod((HEIGHT, WIDTH))), **fields)
    segment([str(path) for path in videos], predictor, out, SegmentOptions(formats=formats, **options))
    return out
