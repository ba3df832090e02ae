"""``segment`` with two processes of one thread each against one, and many short clips against a plain loop.

Clips of 240x426 with a moving patch, ``--quick`` and without features. The first measurement skips the first clips,
while processes start, and the last ones, while a process is idle. The single process is measured on one core, and on
two, where it decodes and encodes on the core that it has not reserved. The second measurement times the whole run, and
the loop uses all cores. Linux only.
"""

from __future__ import annotations

import argparse
import os
import tempfile
import time
from functools import partial
from pathlib import Path

import numpy as np

from benchmarks.ingest import write_video
from tasks.base.settings import Settings
from tasks.footage.discovery import discover
from tasks.prediction.spec import PredictorSpec
from tasks.prediction.workers import map_items
from tasks.segmentation.runs.clip_run import ClipTask, SegmentOptions, segment_task
from tasks.segmentation.runs.segment import clip_tasks, reject_crash, segment
from tasks.visualisation.video import VideoWriter

NUM_CLIPS = 40
NUM_SHORT = 200
SHORT_FRAMES = 8
SHORT_SIZE = (120, 214)

# are not timed
FIRST_CLIPS = 6
LAST_CLIPS = 2


def write_short(path: Path, seed: int) -> None:
    """Write a patch that moves over noise."""
    random = np.random.default_rng(seed)
    background = random.integers(60, 200, (*SHORT_SIZE, 3), dtype=np.uint8)
    with VideoWriter(path, fps=24) as writer:
        for index in range(SHORT_FRAMES):
            frame = background.copy()
            frame[40:80, 20 + 6 * index : 70 + 6 * index] = 250 - background[40:80, 20:70]
            writer.write(frame)


def rate(footage: Path, out: Path, num_processes: int, num_cores: int) -> float:
    """Return clips per second for workers that share ``num_cores`` cores with Ray and this process."""
    ends: list[float] = []
    settings = Settings(ingest_actors=num_processes, ray_cpus=num_processes)
    spec = PredictorSpec.choose(quick=True)
    work = partial(segment_task, str(out), SegmentOptions())
    clips = clip_tasks(discover([str(footage)]).items)

    def take(clip: ClipTask, outcome: object) -> None:
        reject_crash(clip, outcome)
        ends.append(time.perf_counter())

    cores = os.sched_getaffinity(0)
    os.sched_setaffinity(0, sorted(cores)[:num_cores])  # Ray's processes inherit it
    try:
        map_items(spec, clips, work, take, settings, limit=len(clips))
    finally:
        os.sched_setaffinity(0, cores)
    steady = ends[FIRST_CLIPS - 1 : -LAST_CLIPS]
    return (len(steady) - 1) / (steady[-1] - steady[0])


def whole_seconds(footage: Path, out: Path, *, by_pool: bool) -> float:
    """Return how long ``segment`` takes, from its call to the page."""
    started = time.perf_counter()
    found = segment(
        [str(footage)], PredictorSpec.choose(quick=True).load(), out, settings=Settings() if by_pool else None
    )
    if found.rejections:
        raise AssertionError(f"{len(found.rejections)} clips were rejected, such as {found.rejections[0]}")
    return time.perf_counter() - started


def main(arguments: list[str] | None = None) -> None:
    """Print both ratios."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks segment_workers", description=main.__doc__)
    parser.add_argument("--clips", type=int, default=NUM_CLIPS, help="for one and two processes")
    parser.add_argument("--short", type=int, default=NUM_SHORT, help="short clips for the loop and the pool")
    options = parser.parse_args(arguments or [])
    if 0 < options.clips <= FIRST_CLIPS + LAST_CLIPS:
        parser.error(f"--clips {options.clips}: expected more than the {FIRST_CLIPS + LAST_CLIPS} that are not timed")
    os.environ["GWM_FEATURES"] = "none"
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        for part, number, write in (("clips", options.clips, write_video), ("short", options.short, write_short)):
            (folder / part).mkdir()
            for seed in range(number):
                write(folder / part / f"clip{seed:03d}.mp4", seed)
        if options.clips:
            two = rate(folder / "clips", folder / "out", 2, 2)
            for cores in (1, 2):
                one = rate(folder / "clips", folder / f"out{cores}", 1, cores)
                print(f"one process on {cores} of 2 cores {one:.3f}, two {two:.3f} clips/s: {two / one:.2f} x")
        if options.short:
            loop, pool = (whole_seconds(folder / "short", folder / f"short{by}", by_pool=by) for by in (False, True))
            print(f"{options.short} short clips: a plain loop {loop:.1f} s, the pool {pool:.1f} s: {loop / pool:.2f} x")


if __name__ == "__main__":
    main()
