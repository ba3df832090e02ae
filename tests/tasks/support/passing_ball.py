"""A fixed camera's view of a yard through which a ball rolls, at times that a test knows."""

from __future__ import annotations

import json
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import cv2
import numpy as np
from numpy.typing import NDArray

from tests.video_files import write_video

FPS = 10
WIDTH = 160
HEIGHT = 120
RADIUS = 10
SETTINGS = {"max_pixels": WIDTH * HEIGHT, "lines": {"middle": [[0.5, 1], [0.5, 0]]}}
"""Of a camera in a YAML file. The ball crosses the line inwards when it rolls to the right."""

PASSAGE = ((1.0, -0.07), (3.0, 1.07))
"""Seconds and x: the ball enters on the left after one second, and crosses the middle after two."""


def frames(seconds: float, route: Sequence[tuple[float, float]] = PASSAGE, scale: int = 1) -> list[NDArray[np.uint8]]:
    """Return the frames in which the ball's centre follows ``route`` at half height."""
    noise = np.random.default_rng(0).integers(0, 50, (HEIGHT // 6, WIDTH // 6, 1)) + np.array([70, 100, 70])
    yard = cv2.resize(noise.astype(np.uint8), (scale * WIDTH, scale * HEIGHT), interpolation=cv2.INTER_CUBIC)
    images = []
    for x in np.interp(np.arange(round(seconds * FPS)) / FPS, *zip(*route, strict=True)):
        images.append(image := yard.copy())
        for radius, colour in ((RADIUS, (235, 60, 30)), (RADIUS // 2, (245, 130, 60))):
            cv2.circle(image, (round(x * WIDTH * scale), scale * HEIGHT // 2), scale * radius, colour, -1, cv2.LINE_AA)
    return images


def write(path: Path, images: Sequence[NDArray[np.uint8]], *, b_frames: int = 0) -> Path:
    """Encode frames like a camera: a keyframe per second, each with the parameter sets."""
    path.parent.mkdir(parents=True, exist_ok=True)
    options = {"g": str(FPS), "bf": str(b_frames), "crf": "18", "preset": "veryfast"}
    return write_video(path, images, frame_rate=FPS, codec_options=options | {"x264-params": "repeat-headers=1"})


def write_cameras(path: Path, sources: dict[str, object], **settings: object) -> Path:
    """Write a YAML file of cameras that look at the yard."""
    cameras = {name: {"source": str(source), **SETTINGS, **settings} for name, source in sources.items()}
    path.write_text(json.dumps({"cameras": cameras}))
    return path


def read_lines(path: Path) -> list[dict[str, Any]]:
    """Return the complete records of a file of JSON lines, which may not exist yet."""
    return [json.loads(line) for line in path.read_text().split("\n")[:-1]] if path.exists() else []
