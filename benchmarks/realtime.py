"""The whole ``gwm segment`` command with a ``realtime`` model against the default pipeline, on a real recording.

python -m benchmarks realtime --model models:/cameras@champion

The recording is scaled to ``--size`` and played back and forth until it has ``--frames`` frames. The default pipeline
is slow, so it gets only the first ``--short-frames`` of them; the model gets both clips.
"""

from __future__ import annotations

import argparse
import sys
import tempfile
from collections.abc import Sequence
from itertools import cycle, islice
from pathlib import Path

import av
import cv2

from benchmarks.commands import Cost, segment, untrained_student
from tasks.visualisation.video import VideoWriter
from tests.shared import DAVIS

_RECORDING = DAVIS.parent / "fixed_cameras/earlier/highway.mp4"


def write_clip(source: Path, target: Path, size: tuple[int, int], num_frames: int) -> Path:
    with av.open(str(source)) as container:
        frames = [frame.to_ndarray(format="rgb24") for frame in islice(container.decode(video=0), num_frames)]
    with VideoWriter(target, fps=25, crf=23) as writer:
        for frame in islice(cycle([*frames, *frames[-2:0:-1]]), num_frames):
            writer.write(cv2.resize(frame, size, interpolation=cv2.INTER_CUBIC))
    return target


def report(name: str, num_frames: int, cost: Cost) -> float:
    """Print one run, and return its frames per second."""
    rate, cpu_ms = num_frames / cost.seconds, 1e3 * cost.cpu_seconds / num_frames
    print(
        f"  {name:<9}{num_frames:6} frames {rate:7.1f} frames/s {cpu_ms:7.1f} ms of CPU a frame {cost.peak_mb:6.0f} MB"
    )
    return rate


def main(options: Sequence[str] = ()) -> None:
    parser = argparse.ArgumentParser(prog="python -m benchmarks realtime")
    parser.add_argument("--model", help="by default the model that a training starts from")
    parser.add_argument("--video", type=Path, default=_RECORDING)
    parser.add_argument("--size", type=int, nargs=2, default=(854, 480), metavar=("WIDTH", "HEIGHT"))
    parser.add_argument("--frames", type=int, default=1500)
    parser.add_argument("--short-frames", type=int, default=300)
    given = parser.parse_args(options)
    if not given.video.is_file():
        sys.exit(f"no recording {given.video}: name one with --video")
    print(f"gwm segment, {given.video.name} at {given.size[0]} x {given.size[1]}, start-up included")
    with tempfile.TemporaryDirectory() as name:
        folder, rates = Path(name), {}
        model = given.model or untrained_student(folder / "model")
        for count in dict.fromkeys((given.short_frames, given.frames)):
            clip = write_clip(given.video, folder / f"{count}.mp4", tuple(given.size), count)
            if count == given.short_frames:
                default = report("default", count, segment(clip, folder / "default"))
            rates[count] = report("realtime", count, segment(clip, folder / "realtime", "--model", model))
    for count, rate in rates.items():
        print(f"realtime on {count} frames: {rate / default:.1f} x the default pipeline's rate on {given.short_frames}")
