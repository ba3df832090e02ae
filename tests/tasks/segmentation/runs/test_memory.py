"""The peak memory of segmenting a clip does not depend on its length."""

from __future__ import annotations

import gc
import tracemalloc
from concurrent.futures import Executor, Future
from pathlib import Path

import pytest

from tests.tasks.segmentation.runs.test_segment import run, write_video
from tests.tasks.support.moving_square import HEIGHT, WIDTH, ColourMethod

pytestmark = pytest.mark.slow


class ImmediateExecutor(Executor):
    """Runs each call as it is submitted, so a prefetch queue is always full instead of as full as scheduling allows."""

    def __init__(self, *arguments: object, **options: object) -> None:
        pass

    def submit(self, function, /, *arguments, **options):
        future = Future()
        future.set_result(function(*arguments, **options))
        return future


@pytest.mark.minutes(cpu=2)
def test_memory_does_not_grow_with_length(tmp_path, monkeypatch):
    def peak(video: Path, out: str) -> int:
        gc.collect()  # so that the collector runs at the same points in every run
        tracemalloc.start()
        try:
            run([video], tmp_path / out, method=ColourMethod((18, 24)), flow=False)
            return tracemalloc.get_traced_memory()[1]
        finally:
            tracemalloc.stop()

    monkeypatch.setattr("model.threads.ThreadPoolExecutor", ImmediateExecutor)
    monkeypatch.setattr("tasks.prediction.duplicates._MAX_WAITING_FRAMES", 4)  # both clips exceed the look-ahead
    short = write_video(tmp_path / "short.mp4", 24)
    long = write_video(tmp_path / "long.mp4", 192)  # a power of two apart, so the pages have equally many rows
    peak(short, "first")  # it imports and fills caches
    frame_bytes = HEIGHT * WIDTH * 3
    # The lesser of two runs, because Python resizes its table of interned strings in one of many.
    least = [min(peak(video, f"{video.stem}{number}") for number in range(2)) for video in (short, long)]
    # Within a chunk, the tracker keeps about 1 kB per frame, a twentieth of these tiny frames.
    assert least[1] < least[0] + (192 - 24) * frame_bytes / 12
