"""``gwm segment`` on 1080p videos of increasing length: time per frame and peak memory should stay constant.

The video loops ten seconds in which a patch moves over a textured background and returns to its start.
"""

from __future__ import annotations

import argparse
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path

import cv2
import numpy as np

import gwm
from benchmarks.timing import peak_memory
from tasks.visualisation.video import VideoWriter
from tests.video_files import repeat_video

# frame rate, and length of the loop in seconds
FPS = 25
ROUND = 10

HEIGHT, WIDTH = 1080, 1920


def write_round(path: Path) -> Path:
    """Write ten seconds of video."""
    random = np.random.default_rng(0)
    ground, patch = (
        cv2.normalize(cv2.GaussianBlur(random.normal(size=(*size, 3)), (0, 0), 6), None, 0, 255, cv2.NORM_MINMAX)
        for size in ((HEIGHT, WIDTH), (300, 400))
    )
    patch = patch / 2 + (120, 20, 0)  # the dense CRF needs a colour that differs from the background
    with VideoWriter(path, fps=FPS) as writer:
        for angle in np.linspace(0, 2 * np.pi, FPS * ROUND, endpoint=False):
            frame = ground.astype(np.uint8)
            top, left = int(390 + 300 * np.sin(angle)), int(760 + 600 * np.cos(angle))
            frame[top : top + 300, left : left + 400] = patch
            writer.write(frame)
    return path


def main(options: Sequence[str] = ()) -> None:
    """Print the time per frame and the peak memory for each length."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks long_videos", description=main.__doc__)
    parser.add_argument("--seconds", type=int, nargs="+", default=[10, 60, 600], help="lengths; multiples of ten")
    parser.add_argument("--quick", action="store_true", help="measure gwm segment --quick")
    chosen = parser.parse_args(options)
    with tempfile.TemporaryDirectory() as name:
        recorded = write_round(Path(name) / "round.mp4")
        for seconds in chosen.seconds:
            video = repeat_video(recorded, Path(name) / f"{seconds}s.mp4", seconds // ROUND)
            started = time.perf_counter()
            with peak_memory() as peak:
                clip = gwm.segment(video, quick=chosen.quick)
            taken = time.perf_counter() - started
            share = np.mean([clip.masks[index].mean() for index in range(0, len(clip.masks), FPS)])
            print(
                f"{seconds:4} s of 1080p, {len(clip.masks)} frames: {taken / len(clip.masks):.3f} s per frame, "
                f"{peak[0] / 2**20:.0f} MB; masks cover {share:.1%} of a frame, the patch covers 5.8 %",
                flush=True,
            )
