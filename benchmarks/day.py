"""The accuracy of one stream of ``realtime`` over a rendered day, from noon to noon.

A real, empty yard gets dusk, a dark and noisy night, dawn, and a shadow that moves with the sun. Every two hours the
stream gets 12 s at 10 frames/s, in which a pasted animal crosses; in between, it gets a frame every 20 s.
"""

from __future__ import annotations

from itertools import cycle, islice

import cv2
import numpy as np
import torch
from numpy.typing import NDArray

import gwm
from benchmarks import watch_footage as footage

_RATE = 10
_BURST_FRAMES = 120
_IDLE_SECONDS = 20
_HOURS_BETWEEN = 2
_NIGHT_BRIGHTNESS = 0.25


def _lit(frame: NDArray[np.uint8], hours: float, random: np.random.Generator) -> NDArray[np.uint8]:
    """Return the frame as it looks at that many hours after noon."""
    height = np.cos(hours * np.pi / 12)
    daylight = np.clip(0.5 + 2 * height, 0, 1)
    x = np.linspace(-1, 1, frame.shape[1])[:, None]
    shadow = 1 - 0.4 * daylight * np.clip(10 * (x - np.sin(hours * np.pi / 12)), 0, 1)
    tint = 1 + np.array([0.2, 0, -0.3]) * np.exp(-20 * height**2)
    gain = (shadow * tint * (_NIGHT_BRIGHTNESS + (1 - _NIGHT_BRIGHTNESS) * daylight)).astype(np.float32)
    noise = np.float32(4 - 3 * daylight) * random.standard_normal((*frame.shape[:2], 1), np.float32)
    return np.clip(frame * gain + noise, 0, 255).astype(np.uint8)


def main() -> None:
    torch.set_num_threads(1)
    frames = [cv2.resize(each, (320, 240)) for each in footage.read("nothing_moves/fixed_empty_yard")[0]]
    yard = cycle([*frames, *frames[-2:0:-1]])
    random = np.random.default_rng(0)
    stream = gwm.Predictor.from_pretrained("realtime").stream(fps=_RATE)
    for hour in range(0, 25, _HOURS_BETWEEN):
        idle = range(3600 * (hour - _HOURS_BETWEEN) + _IDLE_SECONDS, 3600 * hour, _IDLE_SECONDS) if hour else ()
        false = sum(stream.update(_lit(next(yard), at / 3600, random), at).mask.any() for at in idle)
        empty = list(islice(yard, _BURST_FRAMES))
        scores = []
        for number, (before, frame) in enumerate(zip(empty, footage.with_passage(empty, _RATE), strict=True)):
            mask = stream.update(_lit(frame, hour, random), 3600 * hour + number / _RATE).mask
            if (truth := (frame != before).any(2)).any():
                scores.append((mask & truth).sum() / (mask | truth).sum())
        print(f"{(12 + hour) % 24:2}:00  J {100 * np.mean(scores):.1f}; a mask in {false} of {len(idle)} empty frames")
