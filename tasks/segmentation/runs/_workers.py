"""Segments clips in parallel on a pool of Ray actors.

Each actor loads the model once, takes one clip at a time and writes the result itself. The driver therefore holds no
frames, and a crashed actor costs one retry of one clip.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Generic, TypeVar

from tasks.compute import available_memory, num_cpus, select_device, usable, use_threads
from tasks.compute.shares import Needs, PoolResources, size_pool
from tasks.errors import Rejection
from tasks.footage import FootageItem
from tasks.segmentation.runs._parallel_chunks import ChunkWorkers
from tasks.settings import Settings
from tasks.weights.optical_flow import uses_device

if TYPE_CHECKING:
    from tasks.compute.pool import PoolResult

MIN_CLIPS = 4  # fewer are done before Ray's processes have started and loaded the model
_MEMORY = 3.5e9  # peak bytes for a minute of 1080p
_GPU_FRACTION = 0.25
"""Decoding, DIS optical flow, the dense CRF and writing run on the CPU, so several clips can share a GPU."""

Done = TypeVar("Done")


@dataclass(frozen=True)
class ClipTask:
    """A clip to segment: index ``number`` of ``count``. ``names`` are candidates for its folder, best first."""

    item: FootageItem
    names: tuple[str, ...]
    number: int
    count: int

    @property
    def source(self) -> str:
        """URI of the footage."""
        return self.item.uri


def needs_of_clip(estimator: str | None, *, trains: bool = False) -> Needs:
    """Return the resources of one worker. A neural flow estimator or fine-tuning needs a whole GPU."""
    fills_gpu = trains or (estimator is not None and uses_device(estimator))
    return Needs(memory=_MEMORY, gpu=1 if fills_gpu else _GPU_FRACTION)


def should_parallelise(num_clips: int, needs: Needs, settings: Settings) -> bool:
    """Return whether a pool of workers would finish this many clips sooner than the current process."""
    least = 2 if settings.ray_address else MIN_CLIPS
    return num_clips >= least and max_workers_for(num_clips, needs, settings) > 1


def max_workers_for(num_items: int, needs: Needs, settings: Settings) -> int:
    """Return how many workers can run at once, at most ``num_items``. A cluster is assumed to autoscale."""
    if settings.ray_address:
        return 0 if settings.ingest_actors == 0 else num_items
    here = {"CPU": settings.ray_cpus or num_cpus(), "memory": available_memory()}
    on_cpu = replace(needs, gpu=0)  # a GPU never raises the limit
    return size_pool(on_cpu, [here], num_items, settings).num_actors


@dataclass(frozen=True, kw_only=True)
class ClipWorkers(Generic[Done]):
    """A pool that processes clips in parallel.

    ``start`` is called once per worker with its device and returns the function that processes a clip. ``needs`` are
    the resources of one worker. ``chunks`` is the pool for the chunks of a few long clips. ``out`` is the folder
    that the workers write to.
    """

    start: Callable[[str], Callable[[ClipTask], Done | Rejection]]
    needs: Needs
    settings: Settings
    chunks: ChunkWorkers | None = None
    out: str | None = None

    def should_parallelise(self, num_clips: int) -> bool:
        """Return whether the pool would finish sooner than the current process."""
        return should_parallelise(num_clips, self.needs, self.settings)

    def run(
        self,
        tasks: Sequence[ClipTask],
        on_outcome: Callable[[ClipTask, Done | Rejection], None],
        *,
        shared_by: int | None = None,
    ) -> int:
        """Process all clips and return the number of workers used.

        ``on_outcome`` is called as soon as a clip is finished or rejected. ``shared_by`` sizes the pool for that many
        clips, if ``tasks`` is only a sample of them.
        """
        from tasks.compute.cluster import (  # a single clip does not wait for Ray's import
            optional_ray_session,
            resources,
        )
        from tasks.compute.pool import run_pool

        def collect(result: PoolResult[ClipTask]) -> None:
            if result.status == "raised" and result.error is not None:
                raise result.error
            died = f"its process died {result.attempts} times, possibly because memory ran out"
            lost = Rejection(source=result.item.item.uri, reason="crashed", detail=died)
            on_outcome(result.item, result.value or lost)

        with optional_ray_session(self.settings) as has_started:
            if not has_started:
                return self.run_here(tasks, on_outcome)
            shares = resources(self.needs, shared_by or len(tasks), self.settings)
            reads = {"the footage": (task.source for task in tasks)}
            writes = {"the output folder": self.out} if self.out else {}
            run_pool(ClipWorker, (self, shares), tasks, resources=shares, on_result=collect, reads=reads, writes=writes)
            return shares.num_actors

    def run_here(self, tasks: Sequence[ClipTask], on_outcome: Callable[[ClipTask, Done | Rejection], None]) -> int:
        """Do the work in this process, one clip after another."""
        work = self.start(select_device(self.settings))
        for task in tasks:
            on_outcome(task, work(task))
        return 1


class ClipWorker(Generic[Done]):
    """The Ray actor of ``ClipWorkers``."""

    def __init__(self, workers: ClipWorkers[Done], shares: PoolResources) -> None:
        use_threads(shares.num_threads)
        self._work = workers.start(usable(shares.device))

    def run(self, task: ClipTask) -> Done | Rejection:
        """Process one clip."""
        return self._work(task)
