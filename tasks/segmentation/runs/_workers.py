"""Segments clips in several processes of Ray, as many at once as there is room for.

Each process loads the model once, takes the next clip when it is done with one, and writes the whole result itself. So
the process that waits for them holds no frame, and a process that dies costs one more try of one clip.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Generic, TypeVar

from tasks.compute import available_memory, num_cpus, own_device, usable, use_threads
from tasks.compute.shares import Needs, PoolResources, share_out
from tasks.errors import Rejection
from tasks.footage import FootageItem
from tasks.segmentation.runs._parallel_chunks import ChunkWorkers
from tasks.settings import Settings
from tasks.weights.optical_flow import uses_device

if TYPE_CHECKING:
    from tasks.compute.pool import PoolResult

LEAST_CLIPS = 4  # fewer are done before Ray's processes have started and loaded the model
_MEMORY = 3e9  # bytes, at most, of a minute of 1080p
_SHARE_OF_GPU = 0.25
"""Decoding, DIS optical flow, the dense CRF and writing take the CPU, while other clips have the GPU."""

Done = TypeVar("Done")


@dataclass(frozen=True)
class ClipTask:
    """A clip to segment. number: its place among ``count``. names: of its folder, the best first."""

    item: FootageItem
    names: tuple[str, ...]
    number: int
    count: int

    @property
    def source(self) -> str:
        """URI of the footage."""
        return self.item.uri


def needs_of_clip(estimator: str | None, *, trains: bool = False) -> Needs:
    """Return what a process needs to segment a clip: a whole GPU for a network of optical flow, or to train a model.

    estimator: of optical flow, by name.
    """
    fills_gpu = trains or (estimator is not None and uses_device(estimator))
    return Needs(memory=_MEMORY, gpu=1 if fills_gpu else _SHARE_OF_GPU)


def are_worth_it(num_clips: int, needs: Needs, settings: Settings) -> bool:
    """Return whether several processes are done with so many clips sooner than this one."""
    least = 2 if settings.ray_address else LEAST_CLIPS
    return num_clips >= least and room_for(num_clips, needs, settings) > 1


def room_for(num_items: int, needs: Needs, settings: Settings) -> int:
    """Return how many processes can work on so many items at once; a cluster is taken to grow."""
    if settings.ray_address:
        return 0 if settings.ingest_actors == 0 else num_items
    here = {"CPU": settings.ray_cpus or num_cpus(), "memory": available_memory()}
    on_cpu = replace(needs, gpu=0)  # a GPU allows no more of them
    return share_out(on_cpu, [here], num_items, settings).num_actors


@dataclass(frozen=True, kw_only=True)
class ClipWorkers(Generic[Done]):
    """Where there is work on many clips at once.

    start: gets a device, once in every process, and returns what does the work on a clip. needs: of a process.
    chunks: where a few long clips are shared out.
    """

    start: Callable[[str], Callable[[ClipTask], Done | Rejection]]
    needs: Needs
    settings: Settings
    chunks: ChunkWorkers | None = None

    def are_worth_it(self, num_clips: int) -> bool:
        """Return whether several processes are done sooner than this one."""
        return are_worth_it(num_clips, self.needs, self.settings)

    def run(
        self,
        tasks: Sequence[ClipTask],
        on_outcome: Callable[[ClipTask, Done | Rejection], None],
        *,
        shared_by: int | None = None,
    ) -> int:
        """Do the work on all clips, and return how many processes did it.

        on_outcome: told of each clip as soon as its result is whole, or known to be impossible.
        shared_by: how many clips the processes are made for, where these are but some of them.
        """
        from tasks.compute.cluster import ray_if_it_starts, resources  # a single clip does not wait for Ray's import
        from tasks.compute.pool import run_pool

        def collect(result: PoolResult[ClipTask]) -> None:
            if result.status == "raised" and result.error is not None:
                raise result.error
            died = f"its process died {result.attempts} times, as where memory runs out"
            lost = Rejection(source=result.item.item.uri, reason="crashed", detail=died)
            on_outcome(result.item, result.value or lost)

        with ray_if_it_starts(self.settings) as has_started:
            if not has_started:
                return self.run_here(tasks, on_outcome)
            shares = resources(self.needs, shared_by or len(tasks), self.settings)
            run_pool(ClipWorker, (self, shares), tasks, resources=shares, on_result=collect)
            return shares.num_actors

    def run_here(self, tasks: Sequence[ClipTask], on_outcome: Callable[[ClipTask, Done | Rejection], None]) -> int:
        """Do the work in this process, one clip after another."""
        work = self.start(own_device(self.settings))
        for task in tasks:
            on_outcome(task, work(task))
        return 1


class ClipWorker(Generic[Done]):
    """One of the processes."""

    def __init__(self, workers: ClipWorkers[Done], shares: PoolResources) -> None:
        use_threads(shares.num_threads)
        self._work = workers.start(usable(shares.device))

    def run(self, task: ClipTask) -> Done | Rejection:
        """Do the work on one clip."""
        return self._work(task)
