"""Time and memory to open a dataset of 1000 hours and to plan a night's ingest into it, and the same for a tenth.

    python -m benchmarks thousand_hours [--videos-per-hour 60]

The rows are simulated, with one clip per video. Each video has a tiny file in the watched folder, and a hundredth of
the files are new. The cost depends on the number of videos and clips, not on their length.
"""

from __future__ import annotations

import argparse
import tempfile
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ProcessPoolExecutor
from multiprocessing import get_context
from pathlib import Path

from benchmarks.million_videos import RECIPE, peak_megabytes
from tasks.base.options import RecipeRequest
from tasks.dataset.catalog import open_dataset
from tasks.dataset.publish import publish
from tasks.dataset.snapshot import WrittenShard
from tasks.ingest.ingest import prepare_ingest
from tasks.ingest.recipes import make_recipe


def write_files(folder: Path, hours: range, videos_per_hour: int) -> None:
    for hour in hours:
        (folder / f"footage/{hour:04d}").mkdir(parents=True)
        for number in range(videos_per_hour):
            (folder / f"footage/{hour:04d}/{hour}_{number}.mp4").write_text(f"{hour} {number}")


def simulate(folder: Path) -> None:
    shards = [
        WrittenShard(
            path=f"{video.wanted.video_id[:16]}-0000-000000-{video.wanted.video_id[-24:]}.parquet",
            num_bytes=0,
            num_rows=250,
            first_frame=0,
            video_id=video.wanted.video_id,
            recipe=RECIPE,
            clip=video.clip,
            source=video.source,
            width=854,
            height=480,
            time_range=(0.0, 10.0),
        )
        for video in prepare_ingest([f"{folder}/footage"], f"{folder}/dataset", RECIPE).videos
    ]
    for start in range(12):
        publish(f"{folder}/dataset", shards[start::12])


def opening(folder: Path) -> str:
    return f"opening {len(open_dataset(f'{folder}/dataset').clips)} clips"


def planning(folder: Path) -> str:
    recipe = make_recipe(RecipeRequest(keep_recipe=True), f"{folder}/dataset")
    plan = prepare_ingest([f"{folder}/footage"], f"{folder}/dataset", recipe)
    return f"planning {len(plan.to_ingest)} new videos"


def measure(step: Callable[[Path], str], folder: Path) -> str:
    started = time.monotonic()
    return f"{step(folder)}: {time.monotonic() - started:.1f} s, {peak_megabytes():.0f} MB with the imports"


def main(options: Sequence[str] = ()) -> None:
    parser = argparse.ArgumentParser(prog="python -m benchmarks thousand_hours")
    parser.add_argument("--videos-per-hour", type=int, default=60)
    rate = parser.parse_args(options).videos_per_hour
    for hours in (100, 1000):
        fresh_process = ProcessPoolExecutor(1, get_context("spawn"), max_tasks_per_child=1)
        with tempfile.TemporaryDirectory() as name, fresh_process:
            folder = Path(name)
            write_files(folder, range(hours), rate)
            fresh_process.submit(simulate, folder).result()
            write_files(folder, range(hours, hours + hours // 100), rate)
            for step in (opening, planning):
                print(fresh_process.submit(measure, step, folder).result(), flush=True)
