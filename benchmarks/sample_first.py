"""Segments a long recording with the default pipeline, and by the commands that ``gwm segment`` suggests for it.

The recording is PETS09-S2L1, played back and forth at 25 frames/s. The sample therefore shows the same people as the
scored frames, which are the first 795. Each command gets one thread and no Ray, so that its CPU time can be counted.
"""

from __future__ import annotations

import argparse
import math
import os
import shlex
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from itertools import islice
from pathlib import Path

import av

from benchmarks.footage import require
from benchmarks.scoreboard.clips import video_rate
from benchmarks.scoreboard.scores import score_detections, score_tracks
from pipelines.commands.long_footage import long_run_notice
from tasks.base.settings import Settings
from tasks.segmentation.objects import read_clip_ids
from tasks.visualisation.video import VideoWriter
from tests.shared import SHARED
from tests.video_files import repeat_video

_SOURCE = SHARED / "data/tracks/pets09-s2l1"
_FPS = 25
_ONE_THREAD = {"OMP_NUM_THREADS": "1", "GWM_TRAIN_THREADS": "1", "GWM_TRAIN_WORKERS": "0", "GWM_INGEST_ACTORS": "0"}


def write_recording(video: Path, minutes: float) -> tuple[int, int]:
    """Return the number of the recording's frames, and that of the annotated ones."""
    with av.open(str(require(_SOURCE / f"{_SOURCE.name}.mp4"))) as container:
        frames = [frame.to_ndarray(format="rgb24") for frame in container.decode(video=0)]
    both_ways = [*frames, *frames[-2:0:-1]]
    with VideoWriter(once := video.with_stem("once"), fps=_FPS) as writer:
        for frame in both_ways:
            writer.write(frame)
    times = math.ceil(60 * minutes * _FPS / len(both_ways))
    repeat_video(once, video, times)
    return times * len(both_ways), len(frames)


def run(command: str, folder: Path) -> None:
    variables = {"GWM_HOME": str(folder / "home"), "GWM_WEIGHTS_DIR": str(Settings().weights_path), **_ONE_THREAD}
    before = sum(os.times()[2:4])
    subprocess.run([sys.executable, "-m", *shlex.split(command)], cwd=folder, env=os.environ | variables, check=True)
    print(f"{(sum(os.times()[2:4]) - before) / 60:.1f} CPU-minutes: {command}", flush=True)


def report(result: Path, num_annotated: int) -> None:
    found = list(islice(read_clip_ids(result), num_annotated))
    annotations = (_SOURCE / "gt.txt").read_text()
    scores = score_detections(annotations, found) | score_tracks(annotations, found, video_rate(result / "overlay.mp4"))
    print(", ".join(f"{name} {100 * value:.1f}" for name, (value,) in scores.items()), flush=True)


def main(options: Sequence[str] = ()) -> None:
    parser = argparse.ArgumentParser("python -m benchmarks sample_first", description=__doc__)
    parser.add_argument("--minutes", type=float, default=30, help="the least length of the recording")
    minutes = parser.parse_args(options).minutes
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        num_frames, num_annotated = write_recording(folder / "camera.mp4", minutes)
        print(f"{num_frames} frames", flush=True)
        for command in long_run_notice(["camera.mp4"], "camera", num_frames, "").splitlines()[1:]:
            run(command.strip(), folder)
        report(folder / "segmented/camera", num_annotated)
        run("gwm segment camera.mp4 --out default", folder)
        report(folder / "default/camera", num_annotated)
