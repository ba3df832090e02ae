"""The speed of a ``realtime`` model on a real recording: per live frame, at start-up, and of the whole command.

python -m benchmarks realtime [--model models:/cameras@champion]

``Stream.update`` is compared with OpenCV's MOG2 on the same frames, with one thread each. The command on three frames
is compared with ``import torch``, and on the whole recording with the default pipeline.

The recording is scaled to ``--size`` and played back and forth until it has ``--frames`` frames. The default pipeline
is slow, so it gets only the first ``--short-frames`` of them; the model gets both clips. With 0, it is left out.
"""

from __future__ import annotations

import argparse
import subprocess
import sys
import tempfile
import time
from collections.abc import Sequence
from itertools import cycle, islice
from pathlib import Path

import av
import cv2
import torch

import gwm
from benchmarks import MissingInput
from benchmarks.commands import Cost, segment
from tasks.visualisation.video import VideoWriter
from tests.shared import DAVIS

_RECORDING = DAVIS.parent / "fixed_cameras/earlier/highway.mp4"
_BLOCK_FRAMES = 25


def write_clip(source: Path, target: Path, size: tuple[int, int], num_frames: int) -> Path:
    with av.open(str(source)) as container:
        frames = [frame.to_ndarray(format="rgb24") for frame in islice(container.decode(video=0), num_frames)]
    with VideoWriter(target, fps=25, crf=23) as writer:
        for frame in islice(cycle([*frames, *frames[-2:0:-1]]), num_frames):
            writer.write(cv2.resize(frame, size, interpolation=cv2.INTER_CUBIC))
    return target


def report(name: str, num_frames: int, cost: Cost) -> float:
    """Print one run, and return its frames per second."""
    rate = num_frames / cost.seconds
    cpu_ms = 1e3 * cost.cpu_seconds / num_frames
    print(
        f"  {name:<9}{num_frames:6} frames {rate:7.1f} frames/s {cpu_ms:7.1f} ms of CPU a frame {cost.peak_mb:6.0f} MB"
    )
    return rate


def report_stream(model: str, clip: Path) -> None:
    """Print the CPU time of ``Stream.update`` and of MOG2, which take turns so that both meet the same load."""
    torch.set_num_threads(1)
    cv2.setNumThreads(1)
    steps = (gwm.Predictor.from_pretrained(model).stream(fps=25).update, cv2.createBackgroundSubtractorMOG2().apply)
    seconds = [0.0, 0.0]
    count = 0
    with av.open(str(clip)) as container:
        frames = (frame.to_ndarray(format="rgb24") for frame in container.decode(video=0))
        while block := list(islice(frames, _BLOCK_FRAMES)):
            count += len(block)
            for number, step in enumerate(steps):
                started = time.process_time()
                for frame in block:
                    step(frame)
                seconds[number] += time.process_time() - started
    ours, theirs = (1e3 * each / count for each in seconds)
    print(f"stream.update: {ours:.1f} ms of CPU a frame, {ours / theirs:.2f} x the {theirs:.1f} ms of MOG2")


def report_start(model: str, clip: Path) -> None:
    """Print the shortest of three runs of the command and of ``import torch``."""
    ours = list[float]()
    theirs = list[float]()
    for number in range(3):
        ours.append(segment(clip, clip.with_name(f"start{number}"), "--model", model).seconds)
        started = time.monotonic()
        subprocess.run([sys.executable, "-c", "import torch"], check=True)
        theirs.append(time.monotonic() - started)
    print(f"three frames: {min(ours):.2f} s, {min(ours) / min(theirs):.2f} x the {min(theirs):.2f} s of import torch")


def main(options: Sequence[str] = ()) -> None:
    parser = argparse.ArgumentParser(prog="python -m benchmarks realtime")
    parser.add_argument("--model", default="realtime")
    parser.add_argument("--video", type=Path, default=_RECORDING)
    parser.add_argument("--size", type=int, nargs=2, default=(854, 480), metavar=("WIDTH", "HEIGHT"))
    parser.add_argument("--frames", type=int, default=1500)
    parser.add_argument("--short-frames", type=int, default=300)
    given = parser.parse_args(options)
    if not given.video.is_file():
        raise MissingInput(f"no recording {given.video}: name one with --video")
    print(f"{given.video.name} at {given.size[0]} x {given.size[1]}")
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        model = given.model
        short = given.short_frames
        counts = [count for count in dict.fromkeys((short, given.frames)) if count]
        clips = {n: write_clip(given.video, folder / f"{n}.mp4", tuple(given.size), n) for n in {3, *counts}}
        report_start(model, clips[3])
        print("gwm segment, start-up included")
        rates = {n: report("realtime", n, segment(clips[n], folder / "realtime", "--model", model)) for n in counts}
        if short:
            default = report("default", short, segment(clips[short], folder / "default"))
            for count, rate in rates.items():
                print(f"realtime on {count} frames: {rate / default:.1f} x the default pipeline's rate on {short}")
        report_stream(model, clips[given.frames])
