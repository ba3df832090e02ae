"""Training on Ray Train workers: one on a laptop, many on a cluster.

Ray Train starts the workers, joins them in a process group (gloo on CPU, NCCL on GPUs) and replaces those that die.
Checkpoints are this project's (``state/``), not Ray's: each worker resumes from the latest one when it starts.
"""

from __future__ import annotations

import logging
import math
import signal
import sys
import threading
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import asdict, replace
from typing import Any

import ray
import ray.train
import ray.train.torch
from ray.train import FailureConfig, RunConfig, ScalingConfig
from torch import distributed as dist

from tasks.base.errors import ConfigError, GwmError, StorageError, TrainingError
from tasks.base.settings import Settings
from tasks.compute.contention import TRAINING, explained_waits, read_claims, read_nodes
from tasks.compute.shared_paths import SharedPath, marked_folders, require_visible
from tasks.training.driver.nodes import (
    check_paths,
    free_units,
    gather_gpus,
    gpus_to_wait_for,
    inputs_of,
    nodes_with_unusable_gpus,
)
from tasks.training.loop.loop import WorkerContext, training_loop
from tasks.training.state.job import TrainingJob
from tasks.training.state.run_folder import ProgressCallback, RunFolder, TrainingProgress, known_fields

logger = logging.getLogger(__name__)

MAX_WORKER_FAILURES = 5
"""Restarts of the workers before training gives up; preemptions of machines are not counted (Ray Train's rule)."""

MIN_BATCH_PER_GPU = 8
"""By default a GPU is added only if each keeps this many samples, because all exchange gradients in every step."""

_RESIZE_EVERY_SECONDS = 900.0
"""To use nodes that have joined, Ray Train restarts all workers, which loses the steps since the last checkpoint."""

_GATHER_SECONDS = 600.0  # about the start of a cloud's GPU node

_MALLOC_ENVIRONMENT = {
    "MALLOC_MMAP_THRESHOLD_": str(32 << 20),  # glibc's maximum
    "MALLOC_TRIM_THRESHOLD_": str(4 << 30),
    "MALLOC_TOP_PAD_": str(64 << 20),
    "GLIBC_TUNABLES": "glibc.malloc.hugetlb=1",
}
"""Makes glibc reuse freed memory and use huge pages. By default it returns large arrays to the kernel, which then has
to zero every page again for the next array; that slows CPU training noticeably."""

_PROGRESS_EVERY_SECONDS = 1.0


def train_worker(config: dict[str, Any]) -> str | None:
    """Run the training loop in a Ray Train worker; ``config["job"]`` is a TrainingJob.

    A GwmError would recur after a restart, so the worker records it in the run's folder for the driver. A single worker
    then returns. One of several workers also raises it, so that Ray Train stops the others, which are waiting for it;
    after the restart they all find the record and return.

    A worker that does not see one of ``config["paths"]`` has nowhere to record that, so all return the message instead.
    """
    job: TrainingJob = config["job"]
    if unseen := _unseen_by_any_worker(config["paths"]):
        return unseen
    if job.folder.failure_of(job.attempt) is not None:
        return None
    context = ray.train.get_context()
    worker = WorkerContext(
        device=ray.train.torch.get_device(),
        rank=context.get_world_rank(),
        world_size=context.get_world_size(),
        local_world_size=context.get_local_world_size(),
    )
    try:
        training_loop(job, worker, _progress_writer(job.folder))
    except GwmError as error:
        job.folder.record_failure(job.attempt, error)
        if worker.world_size > 1:
            raise
    return None


def _unseen_by_any_worker(paths: Sequence[SharedPath]) -> str | None:
    """Return the message of the first worker that lacks a path. A node may have joined since the driver's check."""
    own = None
    try:
        require_visible(paths)
    except ConfigError as error:
        own = str(error)
    messages = [own] * ray.train.get_context().get_world_size()
    if len(messages) > 1:
        dist.all_gather_object(messages, own)
    return next(filter(None, messages), None)


def _progress_writer(folder: RunFolder) -> ProgressCallback:
    """Return what writes progress to the run's folder for the driver, at most once a second and at the end."""
    written = -math.inf

    def write(progress: TrainingProgress) -> None:
        nonlocal written
        if time.monotonic() - written >= _PROGRESS_EVERY_SECONDS or progress.step == progress.num_steps:
            with suppress(StorageError):  # the next report may succeed
                folder.write("progress", asdict(progress))
            written = time.monotonic()

    return write


@contextmanager
def watching_progress(folder: RunFolder, on_progress: ProgressCallback) -> Iterator[None]:
    """Pass the reports that the workers write during the block to ``on_progress``, from a thread."""
    ended = threading.Event()

    def watch(seen: dict[str, Any] | None) -> None:
        is_last = False
        while not is_last:
            is_last = ended.wait(_PROGRESS_EVERY_SECONDS)
            with suppress(StorageError):  # the next poll may succeed
                if (report := folder.read("progress")) and report != seen:
                    seen = report
                    on_progress(known_fields(TrainingProgress, report))

    thread = threading.Thread(target=watch, args=(folder.read("progress"),), name="progress", daemon=True)
    thread.start()
    try:
        yield
    finally:
        ended.set()
        thread.join()


def train_on_ray(job: TrainingJob, on_progress: ProgressCallback) -> None:
    """Train on the workers that the settings ask for; Ray must be running.

    Returns when the workers have ended, also after an error that they recorded in the run's folder.

    Raises:
        TrainingError: if the workers died too often.
        ConfigError: if Ray has too few CPUs or GPUs for them, or they do not see the run's folder or its inputs.
    """
    settings = job.settings
    gpu_batch_size = job.batch_size(num_gpus=sys.maxsize)  # the workers reduce it to their number
    if settings.ray_address and settings.device != "cpu":
        _wait_for_gpus(settings, gpu_batch_size)
    nodes = read_nodes()
    if settings.ray_address and job.run.initial_model:
        with suppress(GwmError):  # a training that resumes may not need it; otherwise the workers report the error
            job = replace(job, initial_files=job.read_initial_model())
    unusable = nodes_with_unusable_gpus(nodes, settings)
    cluster = {
        "CPU": sum(has.get("CPU", 0) for has in nodes.values()),
        "GPU": sum(has.get("GPU", 0) for name, has in nodes.items() if name not in unusable),
    }
    scaling = worker_scaling(
        settings,
        cluster,
        job.batch_size(num_gpus=0),
        unusable,
        gpu_batch_size=gpu_batch_size,
        free=free_units(nodes, read_claims(pending=False)),
    )
    with marked_folders({"the run folder (GWM_RUNS_URI)": job.folder.root.uri}) as marked:
        paths = [*marked, *inputs_of(job)]
        if settings.ray_address:
            unit, excluded = ("GPU", unusable) if scaling.use_gpu else ("CPU", [])
            check_paths(
                [name for name, has in nodes.items() if has.get(unit) and name not in excluded], paths, settings
            )
        _fit(job, scaling, paths, on_progress)


def _wait_for_gpus(settings: Settings, batch_size: int) -> None:
    """Ray Train would start on the first GPU, and may keep to that."""
    nodes = read_nodes()
    there = int(sum(has.get("GPU", 0) for has in nodes.values()))
    wanted = min(settings.train_workers or min(there, batch_size // MIN_BATCH_PER_GPU), batch_size)
    if count := gpus_to_wait_for(wanted, nodes, read_claims(pending=False), can_add=settings.ray_adds_gpus):
        gather_gpus(count, _GATHER_SECONDS)


def _fit(job: TrainingJob, scaling: ScalingConfig, paths: Sequence[SharedPath], on_progress: ProgressCallback) -> None:
    trainer = ray.train.torch.TorchTrainer(
        train_worker,
        train_loop_config={"job": job, "paths": paths},
        scaling_config=scaling,
        run_config=RunConfig(
            # A new name for each attempt; otherwise Ray would resume from its own state instead of our checkpoint.
            name=job.attempt,
            storage_filesystem=job.folder.root.filesystem,
            storage_path=(job.folder.root / "ray_train").path,
            failure_config=FailureConfig(max_failures=MAX_WORKER_FAILURES),
            worker_runtime_env={"env_vars": _MALLOC_ENVIRONMENT},
        ),
    )
    try:
        with watching_progress(job.folder, on_progress), _own_interrupt_handler(), explained_waits(TRAINING):
            unseen = trainer.fit().return_value
    except ray.train.TrainingFailedError as error:
        raise TrainingError(
            f"the workers of training {job.training_id!r} failed {MAX_WORKER_FAILURES + 1} times, the last time with: "
            f"{_last_line(error)}. The checkpoints are kept: remove the cause and run the same command to continue"
        ) from error
    finally:
        (job.folder.root / "ray_train" / job.attempt).delete()
    if unseen:
        raise ConfigError(unseen)


def worker_scaling(
    settings: Settings,
    cluster: dict[str, float],
    batch_size: int,
    unusable: Sequence[str] = (),
    *,
    gpu_batch_size: int | None = None,
    free: Mapping[str, int] | None = None,
) -> ScalingConfig:
    """Return the workers' resource request: one GPU each if there are GPUs, otherwise one CPU each.

    By default as many GPUs train as get ``MIN_BATCH_PER_GPU`` samples of the global batch, which is
    ``gpu_batch_size`` or else ``batch_size``. GPU workers avoid the nodes whose ids are in ``unusable``.

    On a cluster, where nodes come and go, training is elastic and uses as many workers as fit, at least one. While
    other jobs hold some CPUs or GPUs, it asks only for the ``free`` ones. With ``GWM_RAY_ADDS_GPUS`` it asks for all
    GPUs, and several workers or ``GWM_DEVICE=cuda`` wait for a GPU node. On a single machine, too few resources raise
    ConfigError, because Ray would wait for them for ever.
    """
    gpus = int(cluster.get("GPU", 0))
    cpus = int(cluster.get("CPU", 0))
    can_add_gpus = settings.ray_address is not None and settings.ray_adds_gpus
    expects_gpus = gpus > 0 or (can_add_gpus and (settings.train_workers or 0) > 1)
    use_gpu = settings.device == "cuda" or (settings.device == "auto" and expects_gpus)
    if use_gpu and gpu_batch_size:
        batch_size = gpu_batch_size
    unit, there = ("GPUs", gpus) if use_gpu else ("CPUs", cpus)
    wanted = settings.train_workers or (_default_gpus(gpus, batch_size) if use_gpu else 1)
    if use_gpu and unusable:  # Ray Train counts the avoided GPUs too, and would wait for workers that it cannot place
        wanted = min(wanted, gpus)
    if wanted > batch_size:
        logger.warning(
            "training uses at most %d of %d %s, because each needs a sample of the global batch; to use all, raise "
            "optimisation.global_batch_size",
            *(batch_size, wanted, unit),
        )
        wanted = batch_size
    num_free = free["GPU" if use_gpu else "CPU"] if free and settings.ray_address else there
    # Ray Train counts the occupied ones too, and would wait for all of them.
    if num_free < min(there, wanted) and not (use_gpu and can_add_gpus):
        logger.warning(
            "training asks for %d of %d %s, because other jobs hold the rest", max(1, num_free), wanted, unit
        )
        wanted = max(1, num_free)
    least = 1 if settings.ray_address else wanted
    if there < least and use_gpu and can_add_gpus:
        logger.warning(
            "training waits for the autoscaler to start a GPU node; if this cluster can get none, set "
            "GWM_RAY_ADDS_GPUS=false, or GWM_DEVICE=cpu to train on CPUs"
        )
    elif there < least:
        raise ConfigError(
            f"{wanted} training workers need {wanted} {unit}, Ray has {there}: lower GWM_TRAIN_WORKERS to {there}, "
            "or set GWM_RAY_CPUS, GWM_DEVICE or GWM_RAY_ADDRESS"
        )
    return ScalingConfig(
        num_workers=wanted if least == wanted else (least, wanted),
        use_gpu=use_gpu,
        resources_per_worker={"GPU": 1} if use_gpu else {"CPU": 1},
        label_selector={"ray.io/node-id": f"!in({','.join(unusable)})"} if use_gpu and unusable else None,
        elastic_resize_monitor_interval_s=_RESIZE_EVERY_SECONDS,
    )


def _default_gpus(gpus: int, batch_size: int) -> int:
    used = max(1, min(gpus, batch_size // MIN_BATCH_PER_GPU))
    if used < gpus:
        logger.warning(
            "training uses %d of %d GPUs, so that none gets fewer than %d samples per step; to use more, raise "
            "optimisation.global_batch_size or set GWM_TRAIN_WORKERS",
            *(used, gpus, min(batch_size, MIN_BATCH_PER_GPU)),
        )
    return used


@contextmanager
def _own_interrupt_handler() -> Iterator[None]:
    """Restore the SIGINT handler, which Ray Train replaces permanently."""
    if threading.current_thread() is not threading.main_thread():
        yield
        return
    handler = signal.getsignal(signal.SIGINT)
    try:
        yield
    except SystemExit as stop:
        if stop.code == 0:  # Ray Train's handler exits as if the training had succeeded
            raise KeyboardInterrupt from None
        raise
    finally:
        signal.signal(signal.SIGINT, handler)


def _last_line(error: BaseException) -> str:
    lines = [line.strip() for line in str(error).splitlines() if line.strip()]
    return lines[-1] if lines else type(error).__name__
