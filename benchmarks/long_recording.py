"""Counts the vehicles in a rendered recording of a static camera with the whole command, and reports its peak memory.

python -m benchmarks long_recording --minutes 60 --fps 2 --objects 1000 --out ./recording
"""

from __future__ import annotations

import argparse
import json
import resource
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from pathlib import Path

import cv2
import numpy as np
from numpy.typing import NDArray

from tasks.visualisation.video import VideoWriter

HEIGHT, WIDTH, NUM_LANES = 144, 256, 4


def traffic(num_frames: int, num_objects: int, speed_px: float, seed: int = 0) -> Iterator[tuple[NDArray, NDArray]]:
    """Yield frames and true ids. Vehicles pass in four lanes, in both directions, while the light slowly changes."""
    rng = np.random.default_rng(seed)
    road = 110 + 4 * (cv2.GaussianBlur(rng.uniform(0, 255, (HEIGHT, WIDTH)), (0, 0), 2)[..., None] - 128) + (0, 6, 12)
    starts = np.linspace(0, num_frames - (WIDTH + 30) / speed_px, num_objects)
    colours = np.where(rng.random((num_objects, 3)) < 0.5, 30, 220) + rng.integers(-20, 20, (num_objects, 3))
    lengths = rng.integers(20, 30, num_objects)
    for frame in range(num_frames):
        image, ids = road.copy(), np.zeros((HEIGHT, WIDTH), np.uint16)
        for number in np.flatnonzero((starts <= frame) & (frame < starts + (WIDTH + 30) / speed_px)):
            lane, front = number % NUM_LANES, round((frame - starts[number]) * speed_px)
            left, top = (WIDTH - front if lane % 2 else front - lengths[number]), 14 + 32 * lane
            body = np.s_[top : top + 14, max(0, left) : max(0, left + lengths[number])]
            image[body], ids[body] = colours[number], number + 1
            image[top + 3 : top + 11, max(0, left + 6) : max(0, left + 11)] = 50
        light = 1 + 0.15 * np.sin(2 * np.pi * frame / num_frames)
        yield (light * image + rng.normal(0, 2, image.shape)).clip(0, 255).astype(np.uint8), ids


def main(options: Sequence[str] = ()) -> None:
    parser = argparse.ArgumentParser(prog="python -m benchmarks long_recording")
    parser.add_argument("--minutes", type=float, default=60)
    parser.add_argument("--fps", type=float, default=2)
    parser.add_argument("--objects", type=int, default=1000)
    parser.add_argument("--out", type=Path, required=True, help="folder for the recording and its result")
    given = parser.parse_args(options)
    given.out.mkdir(parents=True, exist_ok=True)
    video, num_frames = given.out / "traffic.mp4", round(60 * given.minutes * given.fps)
    with VideoWriter(video, fps=given.fps) as writer:
        for image, _ in traffic(num_frames, given.objects, speed_px=24 / given.fps):
            writer.write(image)
    started = time.monotonic()
    subprocess.run([sys.executable, "-m", "gwm", "segment", str(video), "--quick", "--out", str(given.out)], check=True)
    found = len(json.loads((given.out / "traffic/result.json").read_text())["objects"])
    peak_mb = resource.getrusage(resource.RUSAGE_CHILDREN).ru_maxrss / 1024
    seconds = time.monotonic() - started
    print(f"{found} of {given.objects} objects in {num_frames} frames, {seconds:.0f} s, {peak_mb:.0f} MB")
