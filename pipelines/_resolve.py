"""Makes every open choice of a ``TrainingRequest`` once, into the one value that all steps of a training read."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cache, partial
from typing import Any, TypeVar

from pipelines.request import Retraining, TrainingRequest, training_id_prefix
from pipelines.runtime import AUTO, EXPERIMENTS, default_preset, log_step
from tasks.dataset import open_dataset
from tasks.dataset.windows import WindowSample
from tasks.distillation import has_static_cameras, is_teacher_available
from tasks.errors import ConfigError
from tasks.experiment import ExperimentConfig, load_experiment, resolve_experiment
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
    generated_id,
    interrupted_pins,
    pin_datasets,
    plan_training,
    recorded_pins,
    unfinished_steps,
    with_weight_hashes,
)
from tasks.training._internal import (
    Override,
    hold_out,
    inherited_overrides,
    parse_overrides,
    read_preset,
    restoring_overrides,
)

_Override = TypeVar("_Override", bound=str | Override)


MODEL_NAME = re.compile(r"\w[\w .\-]*")
"""Names that MLflow accepts: slashes and colons are part of its references, and quotes break its search queries."""


@dataclass(frozen=True, kw_only=True)
class ResolvedRun(TrainingRun):
    """A run with its plan and its final settings, and what becomes of its model."""

    register_as: str | None = None
    workers: int | None = None
    """Replaces ``GWM_TRAIN_WORKERS``."""
    is_retraining: bool = False
    """Only a retraining challenges a trained champion."""
    wants_best_masks: bool = False
    """Whether the user expects no worse masks than without a model."""


@dataclass(frozen=True, kw_only=True)
class Choice:
    """What a training starts from, whichever version of its datasets it reads."""

    preset: Mapping[str, Any]
    """The contents of its file."""
    overrides: tuple[Override, ...]
    initial_model: str | None = None
    champion: ExperimentConfig | None = None
    """What the champion that it challenges was trained with."""

    @property
    def name(self) -> str:
        """The name of the experiment, which an override may change."""
        return str(dict(self.overrides).get("name", self.preset["name"]))

    def config(self, *overrides: Override) -> ExperimentConfig:
        """Return the preset with only these overrides."""
        return resolve_experiment(self.preset, overrides)


def resolve(request: TrainingRequest, settings: Settings) -> ResolvedRun:
    """Make every open choice: the preset, its settings, the initial model, the dataset versions and the sample."""
    pins = pin_datasets(request.datasets)
    choice = choose_preset(request, settings)
    run_on = cache(partial(run_on_versions, request, choice, settings))
    if any(version is None for _, version in request.datasets):
        pins = resumed_pins(request, pins, started_pins(request, choice, pins, run_on, settings))
    return run_on(pins)


def run_on_versions(request: TrainingRequest, choice: Choice, settings: Settings, pins: Pins) -> ResolvedRun:
    """Return the run of a request on these dataset versions. One that was started under its id keeps its settings."""
    overrides = choice.overrides
    name = request.training_id
    if retraining := request.retraining:
        snapshot = open_dataset(pins[0].uri, pins[0].version)
        overrides += tuple(hold_out(choice.config(*overrides), choice.champion, snapshot))
        name = name or generated_id(choice.config(*overrides), pins, choice.initial_model)
        name = training_id_prefix(retraining.name) + name
    if request.refined_model:
        stages = choice.config(*overrides).stages()[1:]
        sample = _sample(stages[0], pins)
    else:
        config, sample = _fitted_to_footage(choice, overrides, pins, settings)
        if name and (started := config_as_started(name, config, overrides, settings.runs_root)) != config:
            config = started
            sample = _sample(started, pins)
        stages = with_weight_hashes(config, settings).stages()
    return ResolvedRun(
        stages=stages,
        datasets=pins,
        initial_model=choice.initial_model,
        training_id=name,
        sample=sample,
        register_as=request.register_as,
        workers=request.workers,
        is_retraining=request.retraining is not None,
        wants_best_masks=request.wants_best_masks,
    )


def _fitted_to_footage(
    choice: Choice, overrides: tuple[Override, ...], pins: Pins, settings: Settings
) -> tuple[ExperimentConfig, WindowSample | None]:
    """Return the config with the settings that follow from the footage, unless overridden, and its sample."""
    initial = choice.initial_model
    overrides = (*restoring_overrides(choice.config(), overrides, pins, initial, settings), *overrides)
    config = choice.config(*overrides)
    sample = _sample(config, pins)
    if sample and not initial:
        overrides = (*plan_training(config).first_overrides(sample), *overrides)
        config = choice.config(*overrides)
    if config.teacher.steps_per_keyframe:
        start = initial and absolute_reference(initial)
        wanted = Training(experiment=config.stages()[0], datasets=pins, initial_model=start)
        num_steps = unfinished_steps(settings.runs_root, wanted) or plan_training(config, sample).num_steps(pins)
        config = choice.config(Override("optimisation.num_steps", num_steps), *overrides)
    return config, sample


def _sample(config: ExperimentConfig, pins: Pins) -> WindowSample | None:
    plan = plan_training(config)
    return plan.windows(pins) if plan.teacher else None


def require_model_name(name: str | None) -> None:
    """Raise ConfigError for a name that MLflow's registry would reject after hours of training."""
    if name is not None and not MODEL_NAME.fullmatch(name):
        raise ConfigError(f"model name {name!r}: expected letters, digits, spaces, dots, dashes and underscores")


def choose_preset(request: TrainingRequest, settings: Settings) -> Choice:
    """Parse the overrides of a request, and read the preset that it names or implies."""
    overrides = parse_overrides(request.overrides)
    if model := request.refined_model:
        trained = experiment_of(model, settings).model_dump(mode="json")
        return Choice(preset=trained, overrides=(Override("refinement.enabled", True), *overrides), initial_model=model)
    if request.retraining:
        return _challenger(request, request.retraining, overrides, settings)
    name = default_preset(settings, request.method) if request.preset == AUTO else request.preset
    return Choice(preset=read_preset(name, EXPERIMENTS), overrides=overrides, initial_model=request.initial_model)


def _challenger(
    request: TrainingRequest, retraining: Retraining, overrides: tuple[Override, ...], settings: Settings
) -> Choice:
    @cache
    def is_static() -> bool:
        return has_static_cameras(open_dataset(*request.datasets[0]))

    champion = retraining.champion
    trained = experiment_of(champion, settings) if champion else None
    name = request.preset
    if name == AUTO:
        name = inherited_preset(trained, overrides) or default_preset(settings)
        if trained is None and _asks_for_realtime(request, name) and is_static():
            name = REALTIME
    choice = Choice(preset=read_preset(name, EXPERIMENTS), overrides=overrides, champion=trained)
    if champion is None or trained is None:
        return choice
    if request.preset == AUTO and trained.name == name and not is_no_model(settings, find_version(champion, settings)):
        choice = replace(choice, overrides=(*inherited_overrides(trained, choice.config()), *overrides))
    wanted = choice.config(*choice.overrides)
    if retraining.anew or not can_fine_tune(trained, wanted, is_static):
        return choice
    rejected = runner_up(retraining.name, champion, settings)
    if rejected and can_fine_tune(experiment_of(rejected, settings), wanted, is_static):
        return replace(choice, initial_model=rejected)  # so that gains that are too small to measure add up
    return replace(choice, initial_model=champion)


def inherited_preset(champion: ExperimentConfig | None, overrides: Sequence[str | Override]) -> str | None:
    """Return the champion's preset, if it exists and the overrides fit it."""
    return champion.name if champion and _load(champion.name, overrides) else None


def _asks_for_realtime(request: TrainingRequest, default: str) -> bool:
    """Return whether the footage is that of ``gwm watch --record``, or the overrides fit only ``realtime``."""
    is_watched = any(is_camera_sample(video.source) for video in open_dataset(*request.datasets[0]).videos)
    return (is_watched or not _load(default, request.overrides)) and suits_realtime(request.overrides)


def experiment_of(model: str, settings: Settings) -> ExperimentConfig:
    """Return the config that a model was trained with."""
    return read_experiment(location(resolve_model(model, settings)))


def camera_overrides(overrides: Sequence[_Override]) -> list[_Override]:
    """Return those of the overrides that the preset ``realtime`` knows."""
    return [each for each in overrides if not str(each).startswith("teacher.") and _load(REALTIME, [each])]


def suits_realtime(overrides: Sequence[str | Override]) -> bool:
    """Return whether the preset ``realtime`` accepts all overrides, and its teacher is available."""
    student = _load(REALTIME, overrides) if camera_overrides(overrides) == list(overrides) else None
    return student is not None and is_teacher_available(student)


def _load(preset: str, overrides: Sequence[str | Override]) -> ExperimentConfig | None:
    try:
        return load_experiment(preset, EXPERIMENTS, overrides)
    except ConfigError:
        return None


def started_pins(
    request: TrainingRequest, choice: Choice, latest: Pins, run_on: Callable[[Pins], TrainingRun], settings: Settings
) -> Pins:
    """Return the dataset versions of the training with the request's id, or of the same request if interrupted."""
    if request.training_id:
        return recorded_pins(settings.runs_root, request.training_id)
    name = choice.name
    judged = None
    if request.retraining:
        name = training_id_prefix(request.retraining.name) + name
        decisions = read_decisions(request.retraining.name, settings)
        judged = last_judged_version(decisions, open_dataset(latest[0].uri, latest[0].version))

    def stages_of(pins: Pins) -> Sequence[ExperimentConfig]:
        return run_on(pins).stages if judged is None or pins[0].version > judged else ()

    uris = [pin.uri for pin in latest]
    awaits = request.retraining is not None
    return interrupted_pins(settings.runs_root, name, uris, stages_of, choice.initial_model, awaits_decision=awaits)


def resumed_pins(request: TrainingRequest, latest: Pins, started: Pins) -> Pins:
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
