"""What ``gwm ingest --excerpts`` costs and finds, against ``--keyframes`` and against decoding alone.

    python -m benchmarks excerpts

The half hour shows an empty room at 1080p, through which people walk ten times. Both are real footage, enlarged and
repeated. The cost of ``--keyframes`` does not depend on the content, so it is extrapolated from ten seconds.
"""

from __future__ import annotations

import tempfile
import time
from collections import deque
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

import av
import numpy as np

from benchmarks.footage import require
from benchmarks.keyframes import cpu_seconds
from benchmarks.watch_footage import DATA, back_and_forth, concatenate, read, write
from tasks.base.options import RecipeRequest
from tasks.decoding.resampling import Span
from tasks.ingest.ingest import prepare_ingest
from tasks.ingest.recipes import make_recipe
from tasks.ingest.worker import IngestJob, IngestWorker

SIZE = (1920, 1080)
RATE = 25
PART_SECONDS = 2
NUM_PARTS = 900
PASSAGE_STARTS = (55, 170, 222, 415, 495, 735, 835, 905, 1195, 1330)
"""Frames of the source, each followed by a person who walks."""


class Cost(NamedTuple):
    cpu_seconds: float
    megabytes: float
    spans: Sequence[Span]


def make_footage(folder: Path) -> tuple[Path, Path, list[float]]:
    """Return the half hour, a clip of ten seconds, and the middle of each passage in seconds."""
    frames = read("long_unlabelled/people_one_by_one")[0]
    length = PART_SECONDS * RATE
    parts = [write(folder / "empty.mp4", back_and_forth(frames[:26], length), RATE, SIZE)] * NUM_PARTS
    passages = [write(folder / f"{at}.mp4", frames[at : at + length], RATE, SIZE) for at in PASSAGE_STARTS]
    places = np.random.default_rng(0).choice(NUM_PARTS, len(passages), replace=False)
    for place, passage in zip(places, passages, strict=True):
        parts[place] = passage
    middles = [(place + 0.5) * PART_SECONDS for place in places]
    return concatenate(folder / "long.mp4", parts), concatenate(folder / "short.mp4", passages[:5]), middles


def ingest(video: Path, request: RecipeRequest) -> Cost:
    """Do the work of one actor, without its start."""
    request = replace(request, weights=str(require(DATA / "optical_flow/raft-small.pth")))
    with tempfile.TemporaryDirectory() as dataset:
        job = IngestJob(dataset_uri=dataset, recipe=make_recipe(request), weights=request.weights)
        worker = IngestWorker(job)
        before = cpu_seconds()
        (planned,) = prepare_ingest([str(video)], dataset, job.recipe).to_ingest
        excerpts = worker.scan(planned, None)
        if excerpts:
            print(f"finding the excerpts takes {cpu_seconds() - before:.0f} CPU-seconds; {excerpts}")
        shards = worker.run(replace(planned, excerpts=excerpts)).shards
        megabytes = sum(shard.num_bytes for shard in shards) / 1e6
        return Cost(cpu_seconds() - before, megabytes, [shard.time_range for shard in shards])


def decoding_seconds(video: Path) -> float:
    before = time.process_time()
    with av.open(str(video)) as container:
        container.streams.video[0].thread_count = 1
        deque(container.decode(video=0), maxlen=0)
    return time.process_time() - before


def compare(name: str, ours: Cost, whole: Cost, factor: float = 1) -> None:
    print(
        f"{name}: {ours.cpu_seconds:.0f} CPU-seconds and {ours.megabytes:.1f} MB; --keyframes takes "
        f"{factor * whole.cpu_seconds / ours.cpu_seconds:.1f} times the time and "
        f"{factor * whole.megabytes / ours.megabytes:.1f} times the space"
    )


def main() -> None:
    with tempfile.TemporaryDirectory() as folder:
        long, short, passages = make_footage(Path(folder))
        whole = ingest(short, RecipeRequest(keyframes=True))
        compare("ten seconds", ingest(short, RecipeRequest(excerpts=True)), whole)
        ours = ingest(long, RecipeRequest(excerpts=True))
        compare("half an hour", ours, whole, NUM_PARTS * PART_SECONDS / 10)
        num_kept = sum(any(start <= middle <= end for start, end in ours.spans) for middle in passages)
        print(
            f"{num_kept} of {len(passages)} passages are kept; decoding takes {decoding_seconds(long):.0f} CPU-seconds"
        )
