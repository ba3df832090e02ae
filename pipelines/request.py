"""What ``gwm train``, ``gwm retrain`` and ``gwm refine`` ask for, and how it resolves into a ``TrainingRun``."""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from functools import cache, partial

from pipelines.runtime import AUTO, EXPERIMENTS, MethodName, default_preset, log_step
from tasks.dataset import open_dataset
from tasks.dataset.windows import WindowSample
from tasks.distillation import has_static_cameras, is_teacher_available
from tasks.errors import ConfigError
from tasks.experiment import ExperimentConfig, available_presets, load_experiment
from tasks.ingest import is_camera_sample
from tasks.promotion import last_judged_version, read_decisions, runner_up
from tasks.registry import REALTIME, absolute_reference, find_version, is_no_model, read_experiment, resolve_model
from tasks.settings import Settings
from tasks.storage import location
from tasks.training import (
    Pins,
    Training,
    TrainingRun,
    can_fine_tune,
    config_as_started,
    continued_overrides,
    generated_id,
    held_out_overrides,
    interrupted_pins,
    legacy_overrides,
    pin_datasets,
    plan_training,
    recorded_pins,
    refinement_stages,
    unfinished_steps,
    with_weight_hashes,
)

_DEFAULT_METHOD: MethodName = "gwm"


@dataclass(frozen=True, kw_only=True)
class Retraining:
    """The registered name whose ``champion`` is challenged. With ``anew``, training does not start from it."""

    name: str
    champion: str | None = None
    anew: bool = False


@dataclass(frozen=True, kw_only=True)
class TrainingRequest:
    """A call of one of the three commands.

    Attributes:
        datasets: with their versions. None is that of the training that is resumed, or else the latest.
        preset: ``AUTO`` is the champion's in a retraining, or else the default of ``method``.
        refined_model: run the refinement stages of this model's own config, in place of a preset.
        training_id: resume this training; by default, the same request resumes the same training.
        workers: replaces ``GWM_TRAIN_WORKERS``.
    """

    datasets: Sequence[tuple[str, int | None]]
    preset: str = AUTO
    method: MethodName = _DEFAULT_METHOD
    overrides: Sequence[str] = ()
    initial_model: str | None = None
    refined_model: str | None = None
    retraining: Retraining | None = None
    training_id: str | None = None
    register_as: str | None = None
    workers: int | None = None

    @property
    def wants_best_masks(self) -> bool:
        """Whether the user named no preset, method or model, and so expects no worse masks than without one."""
        return self.preset == AUTO and self.method == _DEFAULT_METHOD and self.refined_model is None


def resolve(request: TrainingRequest, settings: Settings) -> TrainingRun:
    """Make every open choice: the preset, its settings, the initial model, the dataset versions and the sample."""
    pins = pin_datasets(request.datasets)
    if request.retraining:
        request = _as_challenger(request, request.retraining, settings)
    elif request.preset == AUTO and not request.refined_model:
        request = replace(request, preset=default_preset(settings, request.method))
    run_on = cache(partial(_run_on, request, settings))
    if any(version is None for _, version in request.datasets):
        pins = _resumed(request, pins, _started_pins(request, pins, run_on, settings))
    return run_on(pins)


def _as_challenger(request: TrainingRequest, retraining: Retraining, settings: Settings) -> TrainingRequest:
    """Continue the champion's preset, settings and weights, as far as the request allows it."""

    def is_static() -> bool:
        return has_static_cameras(open_dataset(*request.datasets[0]))

    champion = retraining.champion
    trained = experiment_of(champion, settings) if champion else None
    preset = request.preset
    overrides = request.overrides
    if preset == AUTO:
        preset = _inherited_preset(trained, overrides) or default_preset(settings)
        if trained is None and _asks_for_realtime(request, preset) and is_static():
            preset = REALTIME
        if (
            champion
            and trained
            and trained.name == preset
            and not is_no_model(settings, find_version(champion, settings))
        ):
            overrides = [*continued_overrides(trained, load_experiment(preset, EXPERIMENTS)), *overrides]
    wanted = load_experiment(preset, EXPERIMENTS, overrides)
    is_fine_tuned = trained and not retraining.anew and can_fine_tune(trained, wanted, is_static)
    initial = champion if is_fine_tuned else None
    rejected = initial and runner_up(retraining.name, initial, settings)
    if rejected and can_fine_tune(experiment_of(rejected, settings), wanted, is_static):
        initial = rejected  # so that gains that are too small to measure add up
    return replace(request, preset=preset, overrides=overrides, initial_model=initial)


def _inherited_preset(champion: ExperimentConfig | None, overrides: Sequence[str]) -> str | None:
    """Return the champion's preset, if the overrides fit it."""
    is_known = champion is not None and champion.name in available_presets(EXPERIMENTS)
    return champion.name if champion and is_known and _load(champion.name, overrides) else None


def _asks_for_realtime(request: TrainingRequest, default: str) -> bool:
    """Return whether the footage is that of ``gwm watch --record``, or the overrides fit only ``realtime``."""
    is_watched = any(is_camera_sample(video.source) for video in open_dataset(*request.datasets[0]).videos)
    return (is_watched or not _load(default, request.overrides)) and suits_realtime(request.overrides)


def _run_on(request: TrainingRequest, settings: Settings, pins: Pins) -> TrainingRun:
    """Return the run of a request on these dataset versions. One that was started under its id keeps its settings."""
    if request.refined_model:
        stages = refinement_stages(request.refined_model, request.overrides, settings)
        sample = _sample(stages[0], pins)
        return TrainingRun(stages=stages, datasets=pins, initial_model=request.refined_model, sample=sample)
    load = partial(load_experiment, request.preset, EXPERIMENTS)
    overrides = list(request.overrides)
    initial = request.initial_model
    name = request.training_id
    if retraining := request.retraining:
        champion = experiment_of(retraining.champion, settings) if retraining.champion else None
        overrides += held_out_overrides(load(overrides), champion, open_dataset(pins[0].uri, pins[0].version))
        name = training_id_prefix(retraining.name) + (name or generated_id(load(overrides), pins, initial))
    restored = legacy_overrides(load(), overrides, pins, initial, settings)
    config = load(restored)
    sample = _sample(config, pins)
    if sample and not initial:
        restored = [*plan_training(config).first_overrides(sample), *restored]
        config = load(restored)
    if config.teacher.steps_per_keyframe:
        wanted = Training(
            experiment=config.stages()[0], datasets=pins, initial_model=initial and absolute_reference(initial)
        )
        num_steps = unfinished_steps(settings.runs_root, wanted) or plan_training(config, sample).num_steps(pins)
        config = load([f"optimisation.num_steps={num_steps}", *restored])
    if name and (started := config_as_started(name, config, overrides, settings.runs_root)) != config:
        config = started
        sample = _sample(started, pins)
    stages = with_weight_hashes(config, settings).stages()
    return TrainingRun(stages=stages, datasets=pins, initial_model=initial, training_id=name, sample=sample)


def _sample(config: ExperimentConfig, pins: Pins) -> WindowSample | None:
    plan = plan_training(config)
    return plan.windows(pins) if plan.teacher else None


def _started_pins(
    request: TrainingRequest, latest: Pins, run_on: Callable[[Pins], TrainingRun], settings: Settings
) -> Pins:
    """Return the dataset versions of the training with the request's id, or of the same request if interrupted."""
    if request.training_id:
        return recorded_pins(settings.runs_root, request.training_id)
    if request.refined_model:
        name = refinement_stages(request.refined_model, request.overrides, settings)[0].name
    else:
        renaming = [each for each in request.overrides if each.startswith("name=")]
        name = load_experiment(request.preset, EXPERIMENTS, renaming).name
    judged = None
    if request.retraining:
        name = training_id_prefix(request.retraining.name) + name
        decisions = read_decisions(request.retraining.name, settings)
        judged = last_judged_version(decisions, open_dataset(latest[0].uri, latest[0].version))

    def stages_of(pins: Pins) -> Sequence[ExperimentConfig]:
        return run_on(pins).stages if judged is None or pins[0].version > judged else ()

    initial = request.refined_model or request.initial_model
    uris = [pin.uri for pin in latest]
    is_retraining = request.retraining is not None
    return interrupted_pins(settings.runs_root, name, uris, stages_of, initial, awaits_decision=is_retraining)


def _resumed(request: TrainingRequest, latest: Pins, started: Pins) -> Pins:
    """Return the versions of ``started`` if the request allows them, otherwise ``latest``."""
    if len(started) != len(latest):
        return latest
    for old, now, (_, version) in zip(started, latest, request.datasets, strict=True):
        if old.uri != now.uri or old.version > now.version or version not in (None, old.version):
            return latest
    for old, now in zip(started, latest, strict=True):
        if old != now and request.retraining:
            log_step(f"resuming the interrupted retraining on {old}; newer footage is left for the next run")
        elif old != now:
            log_step(f"resuming on {old}; to train on the latest, start a new training with --version {now.version}")
    return pin_datasets([(pin.uri, pin.version) for pin in started])


def training_id_prefix(model: str) -> str:
    """Return the prefix of this model's retraining ids: a hash, as model names allow characters that ids do not."""
    return f"retrain-{hashlib.sha256(model.encode()).hexdigest()[:12]}-"


def experiment_of(model: str, settings: Settings) -> ExperimentConfig:
    """Return the config that a model was trained with."""
    return read_experiment(location(resolve_model(model, settings)))


def camera_overrides(overrides: Sequence[str]) -> list[str]:
    """Return those of the overrides that the preset ``realtime`` knows."""
    return [each for each in overrides if not each.startswith("teacher.") and _load(REALTIME, [each])]


def suits_realtime(overrides: Sequence[str]) -> bool:
    """Return whether the preset ``realtime`` accepts all overrides, and its teacher is available."""
    student = _load(REALTIME, overrides) if camera_overrides(overrides) == list(overrides) else None
    return student is not None and is_teacher_available(student)


def _load(preset: str, overrides: Sequence[str]) -> ExperimentConfig | None:
    try:
        return load_experiment(preset, EXPERIMENTS, overrides)
    except ConfigError:
        return None
