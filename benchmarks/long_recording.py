"""Counts the vehicles in a rendered recording of a static camera with the whole command, and reports its peak memory.

python -m benchmarks long_recording --minutes 60 --fps 2 --objects 1000 --out ./recording

To be affordable, the frames are 256 x 144, and the ``realtime`` model sees them at that size.
Shorter recordings of the same traffic, a minute and one chunk, are segmented first to compare the memory.
"""

from __future__ import annotations

import argparse
import json
from collections.abc import Iterator, Sequence
from pathlib import Path

import cv2
import numpy as np
from numpy.typing import NDArray

from benchmarks.commands import segment
from tasks.prediction.clips import MAX_CHUNK_FRAMES
from tasks.visualisation.video import VideoWriter

HEIGHT = 144
WIDTH = 256
NUM_LANES = 4


def traffic(num_frames: int, num_objects: int, speed_px: float, seed: int = 0) -> Iterator[tuple[NDArray, NDArray]]:
    """Yield frames and true ids. Vehicles pass in four lanes, in both directions, while the light slowly changes."""
    rng = np.random.default_rng(seed)
    road = 110 + 4 * (cv2.GaussianBlur(rng.uniform(0, 255, (HEIGHT, WIDTH)), (0, 0), 2)[..., None] - 128) + (0, 6, 12)
    starts = np.linspace(0, num_frames - (WIDTH + 30) / speed_px, num_objects)
    colours = np.where(rng.random((num_objects, 3)) < 0.5, 30, 220) + rng.integers(-20, 20, (num_objects, 3))
    lengths = rng.integers(20, 30, num_objects)
    for frame in range(num_frames):
        image = road.copy()
        ids = np.zeros((HEIGHT, WIDTH), np.uint16)
        for number in np.flatnonzero((starts <= frame) & (frame < starts + (WIDTH + 30) / speed_px)):
            lane = number % NUM_LANES
            front = round((frame - starts[number]) * speed_px)
            left, top = (WIDTH - front if lane % 2 else front - lengths[number]), 14 + 32 * lane
            body = np.s_[top : top + 14, max(0, left) : max(0, left + lengths[number])]
            image[body] = colours[number]
            ids[body] = number + 1
            image[top + 3 : top + 11, max(0, left + 6) : max(0, left + 11)] = 50
        light = 1 + 0.15 * np.sin(2 * np.pi * frame / num_frames)
        yield (light * image + rng.normal(0, 2, image.shape)).clip(0, 255).astype(np.uint8), ids


def main(options: Sequence[str] = ()) -> None:
    parser = argparse.ArgumentParser(prog="python -m benchmarks long_recording")
    parser.add_argument("--minutes", type=float, default=60)
    parser.add_argument("--fps", type=float, default=2)
    parser.add_argument("--objects", type=int, default=1000)
    parser.add_argument("--out", type=Path, required=True, help="folder for the recording and its result")
    parser.add_argument("--model", default="realtime")
    given = parser.parse_args(options)
    total = round(60 * given.minutes * given.fps)
    for num_frames in sorted({min(total, count) for count in (round(60 * given.fps), MAX_CHUNK_FRAMES, total)}):
        video = given.out / f"traffic{num_frames}.mp4"
        expected = round(given.objects * num_frames / total)
        video.parent.mkdir(parents=True, exist_ok=True)
        with VideoWriter(video, fps=given.fps) as writer:
            for image, _ in traffic(num_frames, expected, speed_px=24 / given.fps):
                writer.write(image)
        cost = segment(video, given.out / "segmented", "--model", given.model, "--max-pixels", str(HEIGHT * WIDTH))
        found = len(json.loads((given.out / "segmented" / video.stem / "result.json").read_text())["objects"])
        print(f"{found} of {expected} in {num_frames} frames, {cost.cpu_seconds:.0f} s of CPU, {cost.peak_mb:.0f} MB")
