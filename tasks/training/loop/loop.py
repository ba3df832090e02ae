"""The training loop of one worker, alone or under DistributedDataParallel. It does not need Ray.

A checkpoint holds the weights, the optimiser, the step and the sums of the current logging window. Everything else
(learning rate, samples, random numbers) is a pure function of the step, so a resumed run has the same losses as an
uninterrupted one: bit for bit on one CPU worker with the same number of threads, and up to rounding on a GPU, where
some kernels are non-deterministic.

With several CUDA workers, BatchNorm becomes SyncBatchNorm and uses the statistics of the global batch. SyncBatchNorm
has no CPU kernel, so each CPU worker normalises its local batch, and the running statistics of rank 0 are kept.
"""

from __future__ import annotations

from collections.abc import Callable, Generator
from contextlib import closing
from dataclasses import dataclass
from functools import partial
from typing import NamedTuple

import cv2
import torch
from torch import distributed as dist
from torch import nn

from model.masks.shapes import Image
from model.methods import build_method
from model.methods.base import FetchBackbone, Method
from model.objective import Objective
from model.refinement import FOREGROUND, Refinement, RefinementConfig
from model.weights import fit_state_dict
from tasks.compute.allocation import num_cpus
from tasks.registry.model_files import load_model, unpack_weights
from tasks.training.data.loader import PairReader, Sample, TrainingLoader
from tasks.training.loop.recorder import CheckpointWriter, Recorder, training_picture
from tasks.training.loop.roles import foreground_finder
from tasks.training.loop.step import SkipCounter, build_optimiser, train_step
from tasks.training.plans import TrainingPlan, plan_training
from tasks.training.state.checkpoint import (
    Checkpoint,
    latest_checkpoint,
    read_checkpoint,
    restore_checkpoint,
)
from tasks.training.state.job import TrainingJob
from tasks.training.state.run_folder import ProgressCallback
from tasks.weights.features import MergingFeatures, build_features, fetch_backbone


@dataclass(frozen=True, kw_only=True)
class WorkerContext:
    """The device and the rank of one worker."""

    device: torch.device
    rank: int = 0
    world_size: int = 1
    local_world_size: int = 1
    num_threads: int | None = None
    """In place of its part of the node's CPUs."""


def training_loop(
    job: TrainingJob, worker: WorkerContext, on_progress: ProgressCallback = lambda progress: None
) -> None:
    """Train from the latest checkpoint, or from the start, to the last step. Rank 0 writes the checkpoints."""
    requested = job  # MLflow's parameters must be the same in every attempt
    job = job.sized_for(worker.world_size if worker.device.type == "cuda" else 0)
    config = job.experiment.optimisation
    num_threads = job.settings.train_threads or worker.num_threads or num_cpus() // worker.local_world_size
    torch.set_num_threads(max(1, num_threads))
    cv2.setNumThreads(1)  # the loader has threads of its own
    checkpoint = _agreed_checkpoint(job, worker)
    plan = plan_training(job.experiment, job.run.sample, job.run.head_labels)
    method = _build(job, plan, worker, begins=checkpoint is None)
    optimiser = build_optimiser(method, config)
    refinement = _refinement(method, job.experiment.refinement, worker)
    start = checkpoint.step if checkpoint else 0
    if start >= config.num_steps:
        return
    feed = _feed(job, plan, worker, method, refinement, start)
    if checkpoint is not None:
        restore_checkpoint(checkpoint, method=method, optimiser=optimiser, teacher=feed.teacher)
    skips = SkipCounter(**(checkpoint.state["skips"] if checkpoint else {}))
    writer = None
    if worker.rank == 0:
        state = checkpoint.state if checkpoint else {"seconds": _seconds_before(job)}
        recorder = Recorder(job.experiment, requested, start, state, on_progress)
        writer = CheckpointWriter(job, method, feed.teacher, optimiser, recorder, skips, feed.draw)
    network = _distributed(feed.network, worker)
    with closing(feed.batches) as batches:
        for step, batch in batches:
            outcome = train_step(network, batch, optimiser, config, step=step, rank=worker.rank, device=worker.device)
            skips.count(outcome)
            if writer:
                writer.recorder.add(outcome, skips)
            if step + 1 == config.num_steps:
                feed.finish()
            if writer:
                writer.after_step(step + 1)


class _Feed(NamedTuple):
    """The module that computes the loss, its batches by step, and a function that draws the current masks."""

    network: nn.Module
    batches: Generator[tuple[int, Sample]]
    draw: Callable[[], Image | None]
    teacher: Method | None = None
    """An earlier state of the method that makes its labels, and is checkpointed with it."""
    finish: Callable[[], None] = lambda: None
    """Completes the method after its last step, even if that was skipped, and before its last checkpoint."""


def _feed(
    job: TrainingJob,
    plan: TrainingPlan,
    worker: WorkerContext,
    method: Method,
    refinement: Refinement | None,
    start: int,
) -> _Feed:
    """Return the plan's samples with their loss."""
    config = job.experiment.optimisation
    if plan.episodes:
        tuning = plan.episodes(job.run.datasets, method)
        batches = tuning.batches(config, start, worker.rank, worker.world_size)
        return _Feed(tuning, batches, tuning.picture, tuning.labeller, tuning.finish)
    objective = Objective(refinement or method, plan.mask_terms(method))
    reader = plan.pairs(job.run.datasets)
    loader = TrainingLoader(
        reader,
        objective,
        job.experiment,
        rank=worker.rank,
        world_size=worker.world_size,
        num_threads=_loader_threads(worker),
        pin_memory=worker.device.type == "cuda",
        is_sampled=plan.producer is not None,
    )
    batches = loader.iterate(start, config.num_steps)
    if refinement:
        batches = _with_foregrounds(batches, loader, reader, job, worker)
    teacher = refinement.teacher if refinement else None
    return _Feed(objective, batches, partial(training_picture, method, reader), teacher)


def _refinement(method: Method, config: RefinementConfig, worker: WorkerContext) -> Refinement | None:
    """Return the self-training wrapper of the method in a refinement stage, otherwise None."""
    if not config.enabled:
        return None
    wanted = MergingFeatures(name=config.features, weights=config.feature_weights, sha256=config.feature_sha256)
    return Refinement(method, config, build_features(wanted, device=str(worker.device)))


def _with_foregrounds(
    batches: Generator[tuple[int, Sample]],
    loader: TrainingLoader,
    reader: PairReader,
    job: TrainingJob,
    worker: WorkerContext,
) -> Generator[tuple[int, Sample]]:
    """Add to each sample the foreground segments of its clip, as chosen by the model of the first stage."""
    device = str(worker.device)
    first_stage = load_model(job.read_initial_model(), device=device)
    find = foreground_finder(first_stage, reader, device=device)
    last = torch.eye(first_stage.method.num_segments)[-1]  # which a teacher's masks make the foreground
    with closing(batches):
        for step, batch in batches:
            chosen = [last if job.experiment.teacher.mask_weight else find(key.clip) for key in loader.keys(step)]
            yield step, {**batch, FOREGROUND: torch.stack(chosen)}


def _seconds_before(job: TrainingJob) -> float:
    """Return the training time of the preceding stage if this is a refinement stage, otherwise 0."""
    if job.run.initial_model is None or not job.recorded.refinement.enabled:
        return 0.0
    first = job.read_initial_model().description
    return first["provenance"].get("training_seconds") or 0.0


def _build(job: TrainingJob, plan: TrainingPlan, worker: WorkerContext, *, begins: bool) -> Method:
    """Build the method. In a new run, its weights depend only on the seed and on the initial weights."""
    torch.manual_seed(job.experiment.optimisation.seed)
    method = build_method(job.experiment.method)
    fetch = partial(fetch_backbone, cache=job.settings.on_this_node().weights_path)
    method.attach_backbone(fetch)
    if begins:
        _load_starting_weights(method, job, plan, fetch)
    if worker.world_size > 1 and worker.device.type == "cuda":
        method = nn.SyncBatchNorm.convert_sync_batchnorm(method)
    return method.to(memory_format=torch.channels_last).to(worker.device).train()


def _load_starting_weights(method: Method, job: TrainingJob, plan: TrainingPlan, fetch: FetchBackbone) -> None:
    """Load the weights of the initial model, or else the bundled network or the method's pretrained backbone."""
    if job.run.initial_model is None and (bundled := plan.bundled()):
        state = unpack_weights(bundled.weights, bundled.folder)
        fit_state_dict(method, plan.starting_state(method, state), source=bundled.folder.uri)
    elif job.run.initial_model is None:
        method.load_pretrained(fetch)
    else:
        loaded = load_model(job.read_initial_model())
        fit_state_dict(method, plan.starting_state(method, loaded.method.state_dict()), source=job.run.initial_model)


def _distributed(network: nn.Module, worker: WorkerContext) -> nn.Module:
    if worker.world_size == 1:
        return network
    devices = [worker.device] if worker.device.type == "cuda" else None
    return nn.parallel.DistributedDataParallel(network, device_ids=devices)


def _agreed_checkpoint(job: TrainingJob, worker: WorkerContext) -> Checkpoint | None:
    """Return the latest checkpoint that rank 0 sees, so that all workers start at the same step."""
    newest = latest_checkpoint(job.folder.checkpoints) if worker.rank == 0 else None
    if worker.world_size == 1:
        return newest
    step = torch.tensor([newest.step if newest else -1], device=worker.device)
    dist.broadcast(step, src=0)
    return read_checkpoint(job.folder.checkpoints, int(step)) if int(step) >= 0 else None


def _loader_threads(worker: WorkerContext) -> int:
    """Return the number of loader threads: two keep up with a CPU, and a GPU's short steps need up to eight."""
    if worker.device.type == "cpu":
        return 2
    return max(2, min(8, num_cpus() // worker.local_world_size))
