"""The time of whole ``gwm segment`` commands, paired with those of another checkout, and how it scales.

    git worktree add ../before 1a9b35e
    python -m benchmarks speed --against ../before

Run it on an idle machine. Each command first runs on three frames, so that no run pays for downloads or bytecode.
One run can be a fifth slower than the next, so a ratio of two checkouts needs several rounds.
"""

from __future__ import annotations

import argparse
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Sequence
from itertools import cycle, islice
from pathlib import Path
from typing import NamedTuple

import av
import cv2

from benchmarks.commands import Cost, cost_of, segment
from benchmarks.footage import davis_frames, require
from model.masks.shapes import Image
from tasks.base.settings import Settings
from tasks.visualisation.video import VideoWriter
from tests.shared import DAVIS


class Case(NamedTuple):
    recording: str | None
    """Within the reference data; None is DAVIS's parkour."""
    size: tuple[int, int]
    num_frames: int
    fps: int
    options: tuple[str, ...] = ()


CASES = {
    "moving": Case(None, (854, 480), 150, 24),
    "moving-realtime": Case(None, (854, 480), 150, 24, ("--model", "realtime")),
    "static": Case("long_unlabelled/dual_carriageway.mp4", (640, 480), 1500, 25),
    "static-realtime": Case("long_unlabelled/dual_carriageway.mp4", (640, 480), 1500, 25, ("--model", "realtime")),
    "quiet": Case("nothing_moves/fixed_empty_office.mp4", (640, 480), 1500, 25),
    "quiet-realtime": Case("nothing_moves/fixed_empty_office.mp4", (640, 480), 1500, 25, ("--model", "realtime")),
    "short-static": Case("long_unlabelled/dual_carriageway.mp4", (640, 480), 60, 25),
    "realtime": Case("long_unlabelled/road_from_above.mp4", (1920, 1080), 300, 30, ("--model", "realtime")),
}


def read_frames(case: Case) -> list[Image]:
    if case.recording is None:
        return [cv2.imread(str(file), cv2.IMREAD_COLOR_RGB) for file in davis_frames("parkour", 100)]
    with av.open(str(require(DAVIS.parent / case.recording))) as container:
        return [frame.to_ndarray(format="rgb24") for frame in islice(container.decode(video=0), case.num_frames)]


def write_clip(case: Case, frames: Sequence[Image], folder: Path) -> Path:
    """Play the frames back and forth to the length of the case."""
    video = Path(tempfile.mkdtemp(dir=folder), "clip.mp4")
    with VideoWriter(video, fps=case.fps) as writer:
        for frame in islice(cycle([*frames, *frames[-2:0:-1]]), case.num_frames):
            writer.write(cv2.resize(frame, case.size, interpolation=cv2.INTER_CUBIC))
    return video


def run(video: Path, *options: str, checkout: Path | None = None) -> Cost:
    return segment(video, Path(tempfile.mkdtemp(dir=video.parent)), *options, checkout=checkout)


def train_detector(video: Path) -> str:
    """Return the folder of a detector that has learned from this video."""
    home = video.with_name("home")
    variables = os.environ | {"GWM_HOME": str(home), "GWM_WEIGHTS_DIR": str(Settings().weights_path)}
    for command in (("ingest", str(video), "--excerpts", "--estimator", "dis"), ("train", "--experiment", "detector")):
        arguments = [sys.executable, "-m", "gwm", *command, "--dataset", str(video.with_name("dataset"))]
        subprocess.run(arguments, env=variables, check=True, stdout=subprocess.DEVNULL)
    (model,) = home.glob("runs/*/model")
    return str(model)


def decoding_seconds(video: Path) -> float:
    """Return the time that PyAV takes to decode a video to RGB, without the start of a process."""
    started = time.monotonic()
    with av.open(str(video)) as container:
        for frame in container.decode(video=0):
            frame.to_ndarray(format="rgb24")
    return time.monotonic() - started


def report(name: str, cost: Cost, ours: Cost) -> None:
    times = f"{cost.seconds:7.1f} s {cost.cpu_seconds:7.1f} s of CPU"
    sizes = f"{cost.peak_mb:6.0f} MB of memory {cost.written_mb:6.1f} MB written"
    ratios = f"{cost.seconds / ours.seconds:6.2f} x the time {cost.cpu_seconds / ours.cpu_seconds:6.2f} x the CPU time"
    print(f"  {name:<28}{times} {sizes} {ratios}", flush=True)


def measure(case: Case, given: argparse.Namespace, folder: Path) -> None:
    frames = read_frames(case)
    video, warm_up = (write_clip(each, frames, folder) for each in (case, case._replace(num_frames=3)))
    for checkout in {None, given.against}:
        run(warm_up, *case.options, checkout=checkout)
    checkouts = list(dict.fromkeys((None, given.against)))
    rounds = [[run(video, *case.options, checkout=each) for each in checkouts] for _ in range(given.rounds)]
    ours, *others = (min(costs) for costs in zip(*rounds, strict=True))
    report("this checkout", ours, ours)
    print(f"  decoding alone: {decoding_seconds(video) / ours.seconds:.3f} x the time")
    for other in others:
        report(str(given.against), other, ours)
    if (given.model or given.train) and not case.options:
        model = given.model or train_detector(video)
        for each in checkouts:
            cost = min(run(video, "--model", model, checkout=each) for _ in range(given.rounds))
            report(f"{each or 'this checkout'}, with the model", cost, ours)
    if given.frame_rates:
        slow = write_clip(case._replace(fps=30, num_frames=case.num_frames // 2), frames[::2], folder)
        report("at 30 frames/s", half := run(slow, *case.options), half)
        report("the same at 60", run(write_clip(case._replace(fps=60), frames, folder), *case.options), half)
    if given.long:
        long = write_clip(case._replace(num_frames=10 * case.num_frames), frames, folder)
        report("ten times as long", run(long, *case.options), ours)
    for name, python, script in (
        ("MOG2 and ByteTrack", given.peers_python, "mog2_bytetrack.py"),
        ("YOLO26n-seg", given.yolo_python, "yolo_peer.py"),
    ):
        if python:
            out = Path(tempfile.mkdtemp(dir=folder))
            command = [python, "-P", str(Path(__file__).with_name(script)), str(video), str(out)]
            report(name, cost_of(command, out), ours)


def main(options: Sequence[str] = ()) -> None:
    parser = argparse.ArgumentParser(prog="python -m benchmarks speed")
    parser.add_argument("--cases", nargs="+", choices=CASES, default=list(CASES))
    parser.add_argument("--against", type=Path, help="another checkout, which runs in this environment")
    parser.add_argument("--rounds", type=int, default=3, help="how often the checkouts take turns; the fastest counts")
    parser.add_argument("--model", help="also time this model of the default training")
    parser.add_argument("--train", action="store_true", help="also time a detector that is trained on each clip")
    parser.add_argument("--frame-rates", action="store_true", help="also compare 60 frames/s with 30")
    parser.add_argument("--long", action="store_true", help="also time ten times the length")
    parser.add_argument("--size", type=int, nargs=2, metavar=("WIDTH", "HEIGHT"), help="in place of each case's own")
    parser.add_argument("--peers-python", help="as for the scoreboard, with PyAV: also time MOG2 and ByteTrack")
    parser.add_argument("--yolo-python", help="an interpreter with ultralytics: also time YOLO26n-seg")
    given = parser.parse_args(options)
    for name in given.cases:
        case = CASES[name]._replace(size=tuple(given.size or CASES[name].size))
        print(f"{name}: {case.num_frames} frames of {case.size[0]} x {case.size[1]}", flush=True)
        with tempfile.TemporaryDirectory() as folder:
            measure(case, given, Path(folder))
