"""Driver memory, time and log size for segmenting very many clips on a simulated cluster of 64 nodes.

Two real Ray actors stand in for the cluster's 1024, and write a few bytes per clip instead of segmenting it. The clips
are empty files in one folder, or entries of a dataset. Discovery, naming, scheduling, progress, commits, the overview
page and the printed rows are real. ``--nodes 0`` calls the worker in this process, without Ray. The command is run
twice; the second run finds everything done. Memory is the peak above that of a run with 200 clips. Linux only.
"""

from __future__ import annotations

import argparse
import hashlib
import itertools
import json
import multiprocessing
import os
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ProcessPoolExecutor
from contextlib import contextmanager, nullcontext, redirect_stdout
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import patch

import ray

from benchmarks.million_videos import RECIPE, peak_megabytes
from pipelines.commands.output import segment
from tasks.base.settings import Settings
from tasks.compute.cluster import ray_session
from tasks.compute.scheduler import ActorGroup, _Host
from tasks.dataset.masks import MaskMethod, WrittenMasks
from tasks.dataset.publish import publish
from tasks.dataset.snapshot import DatasetPin, StoredClip, WrittenShard
from tasks.prediction.spec import PredictorSpec
from tasks.segmentation import dataset
from tasks.segmentation.results.finished import ClipCard
from tasks.segmentation.results.result_folder import PAGE_FILE, RESULT_FILE
from tasks.segmentation.runs.clip_run import ClipTask
from tasks.storage.location import location

NODE = {"CPU": 16.0, "memory": 64e9}
NUM_FRAMES = 250
WARM_UP_CLIPS = 200


def fake_segment_task(out: str, options: object, loaded: object, task: ClipTask, store: object = None) -> ClipCard:
    """Stand in for ``segment_task``."""
    folder = Path(out) / task.item.clip
    if not folder.exists():
        folder.mkdir()
        record = {"source": task.source, "num_frames": NUM_FRAMES, "num_empty_frames": 0}
        (folder / RESULT_FILE).write_text(json.dumps(record))
    return ClipCard(
        name=task.item.clip,
        source=task.source,
        num_frames=NUM_FRAMES,
        size=(480, 854),
        mean_share=0.1,
        written=location(folder / RESULT_FILE).modified().timestamp(),
    )


def fake_mask_clip(
    pin: DatasetPin, method: MaskMethod, loaded: object, clip: StoredClip, labelled: object, store: object = None
) -> tuple[WrittenMasks, None]:
    """Stand in for ``mask_clip``."""
    Path(pin.uri, "masks", clip.shards[0].path).touch()
    formats = (1,) * len(clip.shards)
    return WrittenMasks(clip=clip.key, method=method, shards=clip.shards, width=854, height=480, formats=formats), None


class SimulatedActors(ActorGroup):
    """Two actors that pose as many. Actors beyond the capacity of the nodes never start."""

    def __init__(self, factory: Any, share: Any, max_attempts: int) -> None:
        super().__init__(factory, share, max_attempts)
        options = {"num_cpus": 0, "max_concurrency": 8, "enable_task_events": False}
        self._real = [ray.remote(_Host).options(**options).remote() for _ in range(2)]
        no_room = ray.remote(_Host).options(**options, resources={"room": 1}).remote()
        with_room = itertools.islice(itertools.cycle(self._real), share.num_actors)
        turns = itertools.chain(with_room, itertools.repeat(no_room))
        self._new = lambda has_gpu: SimpleNamespace(start=(each := next(turns)).start, run=each.run)


def write_footage(folder: Path, num_clips: int) -> None:
    """Write empty videos."""
    (folder / "videos").mkdir(parents=True)
    for number in range(num_clips):
        (folder / f"videos/camera_{number:07d}.mp4").touch()


def write_dataset(folder: Path, num_clips: int) -> None:
    """Write the log of a dataset in 25 transactions, without its shards."""
    alike = partial(WrittenShard, num_bytes=0, num_rows=NUM_FRAMES, first_frame=0, recipe=RECIPE, width=854, height=480)

    def shard(number: int) -> WrittenShard:
        name = f"camera_{number:07d}"
        digits = hashlib.sha512(name.encode()).hexdigest()
        path = f"{digits[:16]}-0000-000000-{digits[-24:]}.parquet"
        return alike(path=path, video_id=digits[:64], clip=name, source=f"s3://footage/{name}.mp4", time_range=(0, 9))

    for first in range(25):
        publish(str(folder), [shard(number) for number in range(first, num_clips, 25)])


@contextmanager
def simulated_cluster(num_nodes: int) -> Iterator[None]:
    """Make worker pools see ``num_nodes`` nodes."""
    with (
        patch("tasks.compute.cluster.running_nodes", lambda settings: [NODE] * num_nodes),
        patch("tasks.compute.pool.ActorGroup", SimulatedActors),
        patch("ray.kill", lambda actor: None),
    ):
        yield


def segment_footage(folder: Path, num_nodes: int, pattern: str = "") -> tuple[int, int]:
    """Run ``gwm segment``; return the number of clips that it reports, and the size of its overview page."""
    out = folder / "out"
    printed = folder / "printed"
    settings = Settings(ray_address="simulated") if num_nodes else Settings(ingest_actors=0)
    with (
        patch("pipelines.masks.load_settings", lambda: settings),
        patch("tasks.segmentation.runs.segment.should_parallelise", lambda *_: True),
        patch("tasks.segmentation.runs.segment.segment_task", fake_segment_task),
        printed.open("w") as file,
        redirect_stdout(file),
    ):
        segment([f"{folder}/videos/{pattern}"], str(out))
    with printed.open() as rows:
        return sum("\tdone\t" in row for row in rows), (out / PAGE_FILE).stat().st_size


def segment_dataset(folder: Path, num_nodes: int) -> tuple[int, int]:
    """Do the work of ``gwm segment-dataset``; return how many clips have masks, and the bytes of their log."""
    settings = Settings(ray_address="simulated") if num_nodes else Settings(ingest_actors=0)

    with patch.object(dataset, "mask_clip", fake_mask_clip), patch.object(dataset, "PUBLISH_SECONDS", 0.0):
        found = dataset.segment_dataset(str(folder), PredictorSpec(), settings)
    return found.num_made + found.num_there, sum(file.stat().st_size for file in folder.glob("masks/_delta_log/*"))


def measure(run: Callable[[], tuple[int, int]], num_clips: int) -> dict[str, float]:
    """Check that a run reports every clip, and return its costs."""
    started = time.monotonic()
    cpu_started = time.process_time()
    num_done, num_bytes = run()
    if num_done != num_clips:
        raise AssertionError(f"{num_done} results of {num_clips} clips")
    return {
        "clips": num_clips,
        "seconds": time.monotonic() - started,
        "driver_cpu_ms_a_clip": 1e3 * (time.process_time() - cpu_started) / num_clips,
        "page_or_log_megabytes": num_bytes / 1e6,
    }


def main(arguments: list[str] | None = None) -> None:
    """Print the costs for the given number of clips and nodes."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks many_clips", description=main.__doc__)
    parser.add_argument("--clips", type=int, default=10_000)
    parser.add_argument("--nodes", type=int, default=64, help="0 measures the driver alone")
    parser.add_argument("--pattern", default="", help="names the clips in place of their folder, such as '*.mp4'")
    parser.add_argument("--dataset", action="store_true", help="gwm segment-dataset in place of gwm segment")
    options = parser.parse_args(arguments or [])
    os.environ["GWM_FEATURES"] = "none"
    write = write_dataset if options.dataset else write_footage
    run = segment_dataset if options.dataset else partial(segment_footage, pattern=options.pattern)
    ray_if_any = ray_session(Settings(ray_cpus=2)) if options.nodes else nullcontext()
    with tempfile.TemporaryDirectory() as folder, ray_if_any, simulated_cluster(options.nodes):
        few = Path(folder) / "few"
        many = Path(folder) / "many"
        with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as other:  # whose memory does not count
            list(other.map(write, (few, many), (WARM_UP_CLIPS, options.clips)))
        measure(partial(run, few, options.nodes), WARM_UP_CLIPS)
        before = peak_megabytes()
        for turn in ("first", "repeated"):
            taken = measure(partial(run, many, options.nodes), options.clips)
            taken["driver_megabytes"] = peak_megabytes() - before
            print(f"{turn}:", ", ".join(f"{name} {round(value, 2)}" for name, value in taken.items()), flush=True)


if __name__ == "__main__":
    main()
