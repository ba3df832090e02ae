"""What the process that drives ``gwm segment`` needs for a hundred thousand clips on a cluster of 64 nodes.

The nodes are there in name, and all of their 1024 processes are two real ones of Ray. Their worker segments nothing and
writes a record of some bytes for each clip. The clips are empty files in one folder. Finding them, names, the queue,
progress, results, the page and the printed rows are real. ``--nodes 0`` calls the worker in this process, without Ray.
The command is then repeated. Memory is the peak above that of 200 clips. It needs Linux.
"""

from __future__ import annotations

import argparse
import itertools
import json
import os
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import ExitStack, nullcontext, redirect_stdout, suppress
from dataclasses import dataclass
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import patch

import ray

from benchmarks.million_videos import peak_megabytes
from pipelines.commands.output import segment
from tasks.compute import pool
from tasks.compute.cluster import ray_session
from tasks.segmentation import ClipCard, ClipWorkers, needs_of_clip
from tasks.segmentation.results._result_folder import PAGE_FILE, RESULT_FILE
from tasks.segmentation.runs._workers import ClipTask
from tasks.settings import Settings
from tasks.storage import location

NODE = {"CPU": 16.0, "memory": 64e9}
NUM_FRAMES, WARM_UP_CLIPS = 250, 200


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


def temporary_bytes() -> int:
    """Return the size of the files on a disk that this process has open, and that have no name."""
    total = 0
    for handle in Path("/proc/self/fd").iterdir():
        with suppress(OSError):  # closed by now
            if (file := handle.stat()).st_nlink == 0 and not handle.readlink().is_relative_to("/dev/shm"):
                total += file.st_size
    return total


def simulate(folder: Path, num_clips: int, num_nodes: int, pattern: str = "") -> dict[str, float]:
    """Run the command on the videos in a folder, check that it tells of each, and return the costs."""
    out, printed = folder / "out", folder / "printed"
    workers = ClipWorkers(
        start=FakeSegmenting(str(out)).start, needs=needs_of_clip("dis"), settings=Settings(ray_address="in name")
    )
    started, cpu_started, most_bytes = time.monotonic(), time.process_time(), 0
    with ExitStack() as stack:
        stack.enter_context(patch("pipelines.masks.workers_for", lambda job, settings: workers))
        if num_nodes == 0:
            stack.enter_context(patch.object(ClipWorkers, "run", ClipWorkers.run_here))
        stack.enter_context(patch("tasks.compute.cluster.running_nodes", lambda settings: [NODE] * num_nodes))
        stack.enter_context(patch("tasks.compute.pool._Crew", CrewInName))
        stack.enter_context(patch("ray.kill", lambda actor: None))
        stack.enter_context(redirect_stdout(stack.enter_context(printed.open("w"))))
        command = stack.enter_context(ThreadPoolExecutor(1)).submit(segment, [f"{folder}/videos/{pattern}"], str(out))
        while wait([command], timeout=0.2).not_done:
            most_bytes = max(most_bytes, temporary_bytes())
        command.result()
    with printed.open() as rows:
        if (num_done := sum("\tdone\t" in row for row in rows)) != num_clips:
            raise AssertionError(f"{num_done} results of {num_clips} clips")
    return {
        "clips": num_clips,
        "seconds": time.monotonic() - started,
        "driver_cpu_ms_a_clip": 1e3 * (time.process_time() - cpu_started) / num_clips,
        "page_megabytes": (out / PAGE_FILE).stat().st_size / 1e6,
        "temporary_megabytes": most_bytes / 1e6,
    }


def main(arguments: list[str] | None = None) -> None:
    """Print the costs for as many clips and nodes."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks many_clips", description=main.__doc__)
    parser.add_argument("--clips", type=int, default=10_000)
    parser.add_argument("--nodes", type=int, default=64, help="0 measures the driver alone")
    parser.add_argument("--pattern", default="", help="names the clips in place of their folder, such as '*.mp4'")
    options = parser.parse_args(arguments or [])
    os.environ["GWM_FEATURES"] = "none"
    ray_if_any = ray_session(Settings(ray_cpus=2)) if options.nodes else nullcontext()
    with tempfile.TemporaryDirectory() as folder, ray_if_any:
        few, many = Path(folder) / "few", Path(folder) / "many"
        write_footage(few, WARM_UP_CLIPS)
        write_footage(many, options.clips)
        simulate(few, WARM_UP_CLIPS, options.nodes)
        before = peak_megabytes()
        for turn in ("first", "repeated"):
            taken = simulate(many, options.clips, options.nodes, options.pattern)
            taken["driver_megabytes"] = peak_megabytes() - before
            print(f"{turn}:", ", ".join(f"{name} {round(value, 2)}" for name, value in taken.items()), flush=True)


if __name__ == "__main__":
    main()
