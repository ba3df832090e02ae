"""What the process that drives a segmentation needs for a hundred thousand clips on a cluster of 64 nodes.

The nodes are there in name, and all of their 1024 processes are two real ones of Ray. Their worker segments nothing and
writes some bytes for each clip. The clips are empty files in one folder, or in a dataset. Finding them, names, the
queue, progress, results, transactions, the page and the printed rows are real. ``--nodes 0`` calls the worker in this
process, without Ray. The command is then repeated. Memory is the peak above that of 200 clips. It needs Linux.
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
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor, wait
from contextlib import contextmanager, nullcontext, redirect_stdout, suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import patch

import ray

from benchmarks.million_videos import RECIPE, peak_megabytes
from pipelines.commands.output import segment
from tasks.compute import pool
from tasks.compute.cluster import ray_session
from tasks.dataset import StoredClip, WrittenShard, publish
from tasks.dataset.masks import ClipMasks
from tasks.segmentation import ClipCard, ClipWorkers, SegmentOptions, dataset, needs_of_clip
from tasks.segmentation.results._result_folder import PAGE_FILE, RESULT_FILE
from tasks.segmentation.runs._workers import ClipTask
from tasks.settings import Settings
from tasks.storage import location

NODE = {"CPU": 16.0, "memory": 64e9}
NUM_FRAMES, WARM_UP_CLIPS = 250, 200
CLIPS_A_COMMIT = 400  # what 1024 processes finish in half a minute, if a frame takes 0.3 s


@dataclass(frozen=True)
class FakeSegmenting:
    """Stands in for ``SegmentJob``."""

    out: str

    def start(self, device: str) -> Callable[[ClipTask], ClipCard]:
        def write(task: ClipTask) -> ClipCard:
            folder = Path(self.out) / task.item.clip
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

        return write


class FakeMaskWorker:
    """Stands in for ``MaskWorker``."""

    def __init__(self, job: dataset.MaskJob, shares: object) -> None:
        self._job = job

    def run(self, clip: StoredClip) -> ClipMasks:
        Path(self._job.dataset.uri, "masks", clip.shards[0].path).touch()
        return ClipMasks(clip=clip.key, method=self._job.method, shards=clip.shards)


class CrewInName(pool._Crew):
    """Two processes that go by the names of many. Those that the nodes have no room for wait for ever."""

    def __init__(self, worker_class: Any, arguments: tuple[Any, ...], share: Any, max_attempts: int) -> None:
        super().__init__(worker_class, arguments, share, max_attempts)
        options = {"num_cpus": 0, "max_concurrency": 8, "enable_task_events": False}
        self._real = [ray.remote(pool._Actor).options(**options).remote(worker_class, arguments) for _ in range(2)]
        no_room = ray.remote(pool._Actor).options(**options, resources={"room": 1}).remote(worker_class, arguments)
        with_room = itertools.islice(itertools.cycle(self._real), share.num_actors)
        turns = itertools.chain(with_room, itertools.repeat(no_room))
        self._new = lambda: SimpleNamespace(start=(each := next(turns)).start, run=each.run)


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
        return alike(path=path, video_id=digits[:64], clip=name, source=f"s3://footage/{name}.mp4")

    for first in range(25):
        publish(str(folder), [shard(number) for number in range(first, num_clips, 25)])


def temporary_bytes(pid: int) -> int:
    """Return the size of the files on a disk that a process has open, and that have no name."""
    total = 0
    for handle in Path(f"/proc/{pid}/fd").iterdir():
        with suppress(OSError):  # closed by now
            if (file := handle.stat()).st_nlink == 0 and not handle.readlink().is_relative_to("/dev/shm"):
                total += file.st_size
    return total


@contextmanager
def cluster_in_name(num_nodes: int) -> Iterator[None]:
    """Let pools find so many nodes."""
    with (
        patch("tasks.compute.cluster.running_nodes", lambda settings: [NODE] * num_nodes),
        patch("tasks.compute.pool._Crew", CrewInName),
        patch("ray.kill", lambda actor: None),
    ):
        yield


def segment_footage(folder: Path, num_nodes: int, pattern: str = "") -> tuple[int, int]:
    """Run ``gwm segment``; return how many clips it tells of, and the bytes of its page."""
    out, printed = folder / "out", folder / "printed"
    workers = ClipWorkers(
        start=FakeSegmenting(str(out)).start, needs=needs_of_clip("dis"), settings=Settings(ray_address="in name")
    )
    with (
        patch("pipelines.masks.workers_for", lambda job, settings: workers),
        patch.object(ClipWorkers, "run", ClipWorkers.run if num_nodes else ClipWorkers.run_here),
        printed.open("w") as file,
        redirect_stdout(file),
    ):
        segment([f"{folder}/videos/{pattern}"], str(out))
    with printed.open() as rows:
        return sum("\tdone\t" in row for row in rows), (out / PAGE_FILE).stat().st_size


def segment_dataset(folder: Path, num_nodes: int) -> tuple[int, int]:
    """Do the work of ``gwm segment-dataset``; return how many clips have masks, and the bytes of their log."""
    settings = Settings(ray_address="in name") if num_nodes else Settings(ingest_actors=0)

    def tell(clip: StoredClip, done: int, total: int) -> None:
        dataset.PUBLISH_SECONDS = float("inf") if done % CLIPS_A_COMMIT else 0.0

    with patch.object(dataset, "MaskWorker", FakeMaskWorker), patch.object(dataset, "PUBLISH_SECONDS", 0.0):
        found = dataset.segment_dataset(str(folder), SegmentOptions(), settings, on_clip=tell)
    return found.num_made + found.num_there, sum(file.stat().st_size for file in folder.glob("masks/_delta_log/*"))


def measure(run: Callable[[], tuple[int, int]], num_clips: int) -> dict[str, float]:
    """Check that a run tells of each clip, and return its costs."""
    started, cpu_started, most_bytes = time.monotonic(), time.process_time(), 0
    with ThreadPoolExecutor(1) as thread:
        running = thread.submit(run)
        while wait([running], timeout=0.2).not_done:
            most_bytes = max(most_bytes, temporary_bytes(os.getpid()))
    num_done, num_bytes = running.result()
    if num_done != num_clips:
        raise AssertionError(f"{num_done} results of {num_clips} clips")
    return {
        "clips": num_clips,
        "seconds": time.monotonic() - started,
        "driver_cpu_ms_a_clip": 1e3 * (time.process_time() - cpu_started) / num_clips,
        "page_or_log_megabytes": num_bytes / 1e6,
        "temporary_megabytes": most_bytes / 1e6,
    }


def main(arguments: list[str] | None = None) -> None:
    """Print the costs for as many clips and nodes."""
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
    with tempfile.TemporaryDirectory() as folder, ray_if_any, cluster_in_name(options.nodes):
        few, many = Path(folder) / "few", Path(folder) / "many"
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
