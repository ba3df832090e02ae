"""A long video is streamed through the whole ingest: memory does not grow with its length."""

from __future__ import annotations

from concurrent.futures import ProcessPoolExecutor
from multiprocessing import get_context
from pathlib import Path

import numpy as np
import pytest

from benchmarks.timing import peak_memory
from tasks.dataset.recipe import Recipe
from tasks.dataset.schema import SCHEMA_VERSION
from tasks.ingest.ingest import prepare_ingest
from tasks.ingest.worker import IngestJob, IngestWorker
from tests.video_files import numbered_frames, repeat_video, write_video

RECORDED_SECONDS = 4  # the rest is its packets again
RECIPE = Recipe(fps=0.2, max_side=320, gaps=(1, -1, 2, -2), schema_version=SCHEMA_VERSION)

# The peaks of two equal minutes differ by up to 110 MiB. Ten minutes have 3560 MiB of decoded frames, and keep 710.
MAX_GROWTH_BYTES = 200 * 2**20


def peaks_of_ingests(tmp_path: Path, minutes: int) -> dict[str, int]:
    images = [np.roll(numbered_frames(1, 1920, 1080)[0], 8 * number, axis=1) for number in range(RECORDED_SECONDS)]
    options = {"preset": "ultrafast", "crf": "35"}
    recorded = write_video(tmp_path / "recorded.mp4", images, frame_rate=1, codec_options=options)
    worker = IngestWorker(IngestJob(dataset_uri=str(tmp_path / "dataset"), recipe=RECIPE))
    peaks = {}
    for name, seconds in (("warm up", 60), ("minute", 60), ("long", 60 * minutes)):
        video = repeat_video(recorded, tmp_path / f"{name}.mp4", seconds // RECORDED_SECONDS)
        (planned,) = prepare_ingest([str(video)], str(tmp_path / "dataset"), RECIPE).to_ingest
        with peak_memory() as peak:
            result = worker.run(planned)
        assert sum(shard.num_rows for shard in result.shards) == seconds * RECIPE.fps
        peaks[name] = peak[0]
    return peaks


@pytest.mark.slow
@pytest.mark.parametrize("minutes", [10, pytest.param(60, marks=pytest.mark.minutes(cpu=2))])
def test_a_long_video_in_1080p_takes_no_more_memory_than_a_minute(tmp_path: Path, minutes: int) -> None:
    """A new process measures, because the heap that earlier tests leave behind grows and shrinks by more."""
    with ProcessPoolExecutor(1, get_context("spawn")) as process:
        peaks = process.submit(peaks_of_ingests, tmp_path, minutes).result()
    print({name: f"{peak / 2**20:.1f} MiB" for name, peak in peaks.items()})
    assert peaks["long"] < peaks["minute"] + MAX_GROWTH_BYTES
