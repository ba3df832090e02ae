"""The driver of a training run: start or resume it, train, publish the model, and log it to MLflow.

Every step first checks what an earlier attempt has completed. So repeating a call resumes an interrupted run, and
returns the result of a finished one.
"""

from __future__ import annotations

import os
import re
import uuid
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field, replace

import torch

from model.foreground.choose import count_roles
from model.methods import build_method
from model.methods.detector import DetectorConfig
from tasks.base.errors import ConfigError, ModelNotFoundError, StorageError
from tasks.base.settings import Settings
from tasks.compute.allocation import select_device
from tasks.dataset.catalog import open_dataset
from tasks.experiment.config import ExperimentConfig
from tasks.registry.model_files import load_model, publish_copy, read_description, verify_model
from tasks.registry.pyfunc import log_model
from tasks.registry.registry import absolute_reference, find_damage, register_logged
from tasks.registry.runs import PendingPoints, open_run
from tasks.registry.versions import RIVAL
from tasks.storage.location import Location, location, prove_writable
from tasks.training.data.loader import require_flow
from tasks.training.data.teachers import pinned_teacher
from tasks.training.detector.kinds import learn_kinds
from tasks.training.loop.loop import WorkerContext, training_loop
from tasks.training.loop.roles import find_roles
from tasks.training.plans import TrainingPlan, plan_training
from tasks.training.state.checkpoint import Checkpoint, discard_damaged_checkpoints, latest_checkpoint
from tasks.training.state.job import TrainingJob, TrainingRun, generated_id, pin_datasets
from tasks.training.state.mlflow import open_mlflow_run, retrying_mlflow, send_pictures, with_mlflow_run
from tasks.training.state.preemption import checkpoint_before_sigterm
from tasks.training.state.run_folder import (
    SECOND_STAGE,
    ProgressCallback,
    RunFolder,
    TakenOverError,
    Training,
    find_run_folder,
    known_fields,
)
from tasks.weights.fetch import fetch_weights

_TRAINING_ID = re.compile(r"^[A-Za-z0-9][A-Za-z0-9_.\-]{0,127}$")
_MAX_BRIEF_STEPS = 600  # on cached tokens or labelled frames, these take about as long as the start of Ray Train


@dataclass(frozen=True, kw_only=True)
class TrainingResult:
    """The result of a finished training run.

    Attributes:
        run_id: the MLflow run.
        model_uri: the model's folder, which is also a model reference.
        logged_model: the model in MLflow, ``runs:/<id>/model``.
        metrics: the last logged value of each metric.
        joint_datasets: further datasets that were trained on.
        registered_as, registered_version: in MLflow's model registry; None if registration was not requested.
        resumed_from_step: 0 for a new run.
        already_finished: an earlier call had completed the run.
        unsent: a message for the user if MLflow was unreachable; ``run_id`` and ``logged_model`` may then be None.
        choice: why a default training has preferred this model to the one in the folder ``other_model_uri``.
    """

    training_id: str
    run_id: str | None
    model_uri: str
    logged_model: str | None
    num_steps: int
    metrics: dict[str, float]
    dataset_uri: str
    dataset_version: int
    joint_datasets: list[str] = field(default_factory=list)
    registered_as: str | None = None
    registered_version: int | None = None
    resumed_from_step: int = 0
    already_finished: bool = False
    unsent: str | None = None
    choice: str | None = None
    other_model_uri: str | None = None

    @property
    def reference(self) -> str | None:
        """``models:/NAME/VERSION``, if the model is registered."""
        return f"models:/{self.registered_as}/{self.registered_version}" if self.registered_as else None


def train(
    experiment: ExperimentConfig,
    dataset_uri: str,
    version: int | None,
    settings: Settings,
    *,
    joint: Sequence[tuple[str, int | None]] = (),
    training_id: str | None = None,
    initial_model: str | None = None,
    register_as: str | None = None,
    on_progress: ProgressCallback = lambda progress: None,
) -> TrainingResult:
    """Run ``train_stages`` on a config as it is, with these datasets. The version None is the latest."""
    stages = with_weight_hashes(experiment, settings).stages()
    pins = pin_datasets([(dataset_uri, version), *joint])
    run = TrainingRun(
        stages=stages, datasets=pins, training_id=training_id, initial_model=initial_model, register_as=register_as
    )
    return train_stages(run, settings, on_progress)


def train_stages(
    run: TrainingRun, settings: Settings, on_progress: ProgressCallback = lambda progress: None
) -> TrainingResult:
    """Train each stage from the model of the one before it, and return the last result.

    A stage that was started before is resumed, and one that has finished is reused. ``on_progress`` is called about
    once a second.

    Raises:
        DatasetError, ConfigError, StorageError, ModelNotFoundError: for bad input, before training starts.
        TrainingError: if training diverges or its workers die too often.
    """
    if run.workers is not None:
        settings = settings.model_copy(update={"train_workers": run.workers})
    steps = [stage.as_trained().optimisation.num_steps for stage in run.stages]
    first_id = run.training_id
    if first_id and len(run.stages) > 1:
        first_id = first_id.partition(SECOND_STAGE)[0]
    model = run.initial_model
    for number, stage in enumerate(run.stages):
        is_refinement = stage.refinement.enabled
        part = replace(
            run,
            stages=(stage,),
            initial_model=model and absolute_reference(model),
            training_id=f"{first_id}{SECOND_STAGE}{stage.fingerprint()}" if first_id and is_refinement else first_id,
            register_as=run.register_as if number + 1 == len(steps) and not run.rival else None,
        )
        result = _train_stage(part, settings, _overall_progress(on_progress, sum(steps[:number]), sum(steps)))
        first_id = first_id if is_refinement else result.training_id
        model = result.model_uri
    return result


def _train_stage(run: TrainingRun, settings: Settings, on_progress: ProgressCallback) -> TrainingResult:
    name = run.training_id or generated_id(run.stages[0], run.datasets, run.initial_model)
    if not _TRAINING_ID.match(name):
        raise ConfigError(f"training id {name!r}: expected letters, digits, '_', '-' and '.', 128 at most")
    wanted = Training(experiment=run.stages[0], datasets=run.datasets, initial_model=run.initial_model)
    folder = find_run_folder(settings.runs_root, name, wanted)
    prove_writable(folder.root)
    run = replace(run, stages=(folder.agree(wanted).experiment,))
    finished = folder.read("result")
    is_emptied = not (folder.model.exists() or folder.checkpoints.exists())  # to free space, since MLflow has the model
    if finished is not None and (is_emptied or _is_whole(folder.model)):
        result = known_fields(TrainingResult, {**finished, "already_finished": True, "model_uri": folder.model.uri})
        if not is_emptied and result.run_id and result.logged_model and find_damage(result.logged_model, settings):
            record = open_run(settings, result.run_id)
            log_model(record.part_of_run(RIVAL) if run.host_id else record, folder.model)
        return registered(result, settings, run.register_as)
    job = with_mlflow_run(TrainingJob(run=run, folder=folder, attempt=uuid.uuid4().hex, settings=settings))
    with _failure_recorded(job):
        result = _train(job, on_progress)
    try:
        return retrying_mlflow()(lambda: registered(_log_result(job, result), settings, run.register_as))
    except (StorageError, ConfigError) as error:
        unsent = (
            f"the training is finished, but its upload to MLflow is incomplete: {error}. The model, metrics and "
            f"images are kept in {folder.root.uri}; run the same command again to send them"
        )
        return replace(result, unsent=unsent)


def _is_whole(model: Location) -> bool:
    with suppress(ModelNotFoundError):  # which includes a damaged one
        return bool(verify_model(model))
    return False


def with_weight_hashes(experiment: ExperimentConfig, settings: Settings) -> ExperimentConfig:
    """Fetch the pretrained weights that the method needs, and return the experiment with their hashes filled in."""
    method = experiment.method.pinned(lambda name: fetch_weights(name, cache=settings.weights_path).sha256)
    if isinstance(method, DetectorConfig):
        teacher = experiment.teacher.model_copy(update={"preset": pinned_teacher(experiment.teacher.preset, settings)})
        method = replace(method, learned_from_sam2=method.learned_from_sam2 or teacher.preset.endswith("-sam2"))
        experiment = experiment.model_copy(update={"teacher": teacher})
    return experiment.model_copy(update={"method": method})


def _overall_progress(on_progress: ProgressCallback, done: int, num_steps: int) -> ProgressCallback:
    """Wrap ``on_progress`` to count over all stages: ``done`` steps precede this stage, of ``num_steps`` in total."""
    return lambda now: on_progress(replace(now, step=done + now.step, num_steps=num_steps))


def _train(job: TrainingJob, on_progress: ProgressCallback) -> TrainingResult:
    """Train to the end and publish the model in the run's folder."""
    job.folder.claim(job.attempt)
    discard_damaged_checkpoints(job.folder.checkpoints)
    before = latest_checkpoint(job.folder.checkpoints)
    num_steps = job.experiment.optimisation.num_steps
    if before is None or before.step < num_steps:
        _launch(job, on_progress)
    last = job.last_checkpoint()
    _publish_model(job, last)
    return TrainingResult(
        training_id=job.training_id,
        run_id=job.mlflow_run_id,
        model_uri=job.folder.model.uri,
        logged_model=None,
        num_steps=num_steps,
        metrics=last.state["latest"],
        dataset_uri=job.run.datasets[0].uri,
        dataset_version=job.run.datasets[0].version,
        joint_datasets=[str(pin) for pin in job.run.datasets[1:]],
        resumed_from_step=before.step if before else 0,
    )


def _log_result(job: TrainingJob, result: TrainingResult) -> TrainingResult:
    """Upload what MLflow does not have yet, then write ``result.json``, which marks the run as complete."""
    record = open_mlflow_run(job)
    send_pictures(job.folder, record)
    record.send(PendingPoints.from_json(job.last_checkpoint().state["outbox"]).points)
    logged_model = log_model(record, job.folder.model)
    record.set_tags({"gwm.weights_sha256": read_description(job.folder.model)["weights_sha256"]})
    record.set_status("FINISHED")
    logged = replace(result, run_id=record.run_id, logged_model=logged_model)
    job.folder.write("result", vars(logged))
    return logged


def trains_in_process(plan: TrainingPlan, settings: Settings) -> bool:
    """Return whether Ray Train is left out: on request, or if its start would double the time on local CPUs."""
    if settings.train_workers is not None:
        return settings.train_workers == 0
    is_brief = (
        bool(plan.producer or plan.experiment.labels.fraction)
        and plan.experiment.optimisation.num_steps <= _MAX_BRIEF_STEPS
    )
    return is_brief and not settings.ray_address and select_device(settings) == "cpu"


def _launch(job: TrainingJob, on_progress: ProgressCallback) -> None:
    """Run the training loop in this process, or on as many Ray workers as the settings ask for."""
    plan = plan_training(job.experiment, job.run.sample)
    if "flow" in (reads := build_method(job.experiment.method).reads):  # before a cluster starts any worker
        require_flow(plan.pairs(job.run.datasets), reads, job.experiment.data)
    before_sigterm = checkpoint_before_sigterm(job.folder, job.attempt, job.settings.train_stop_seconds)
    if trains_in_process(plan, job.settings):
        num_threads = torch.get_num_threads() if os.environ.get("OMP_NUM_THREADS") else None
        worker = WorkerContext(device=torch.device(select_device(job.settings)), num_threads=num_threads)
        with before_sigterm:
            training_loop(job, worker, on_progress)
        return
    from tasks.compute.cluster import ray_session  # Ray takes seconds to import, and is not needed to use a model
    from tasks.training.driver.ray_train import train_on_ray

    with ray_session(job.settings), before_sigterm:  # Ray sets a handler of its own
        train_on_ray(job, on_progress)


def _publish_model(job: TrainingJob, last: Checkpoint) -> None:
    """Make the last checkpoint the run's model, with its segments' roles and its kinds, unless that was done."""
    if not _is_whole(job.folder.model):
        device = select_device(job.settings)
        method = load_model(last.folder, device=device).method
        if method.foreground:
            roles = None
        elif job.experiment.teacher.mask_weight:  # which has made the last segment the foreground
            counted = count_roles(method.num_segments, [(method.num_segments - 1,)])
            roles = replace(counted, object_segment=method.num_segments - 1, rule="fixed", is_stable=True)
        else:
            roles = find_roles(method, job.run.datasets, job.experiment.data, device=device)
        kinds = None
        if job.experiment.labels.fraction:
            pin = job.run.datasets[0]
            kinds = learn_kinds(open_dataset(pin.uri, pin.version), device)
        publish_copy(last.folder, job.folder.model, roles, kinds and replace(kinds, is_detected=True))


def registered(result: TrainingResult, settings: Settings, register_as: str | None) -> TrainingResult:
    """Register the model under ``register_as`` unless that was done before."""
    if register_as is None or result.registered_as == register_as or result.run_id is None:
        return result
    model = register_logged(settings, name=register_as, logged_model=result.logged_model or f"runs:/{result.run_id}")
    open_run(settings, result.run_id).set_tags({"gwm.registered_as": model.reference})
    result = replace(result, registered_as=model.name, registered_version=model.version)
    RunFolder(root=location(result.model_uri).parent).write("result", {**vars(result), "already_finished": False})
    return result


@contextmanager
def _failure_recorded(job: TrainingJob) -> Iterator[None]:
    """Record an exception of the block in MLflow. A run whose process is killed stays RUNNING until it is resumed."""
    try:
        yield
    except TakenOverError:  # the MLflow run is the other process's now
        raise
    except BaseException as error:
        with suppress(StorageError):  # the error that ended the training matters more
            record = open_mlflow_run(job)
            record.set_tags({"gwm.error": f"{type(error).__name__}: {error}"[:500]})
            record.set_status("FAILED" if isinstance(error, Exception) else "KILLED")
        raise
