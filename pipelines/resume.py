"""Resolves a call into a ``TrainingRun``. One that resumes keeps its dataset versions, unless the call names others."""

from __future__ import annotations

from prefect import task

from pipelines.runtime import EXPERIMENTS, load_settings, log_step
from tasks.dataset.windows import WindowSample
from tasks.experiment import ExperimentConfig, load_experiment
from tasks.registry import absolute_reference
from tasks.training import (
    Pins,
    Training,
    TrainingRun,
    config_as_started,
    interrupted_pins,
    legacy_overrides,
    pin_dataset,
    plan_training,
    recorded_pins,
    refinement_stages,
    unfinished_steps,
    with_weight_hashes,
)

Versions = list[tuple[str, int | None]]
"""Datasets and their versions; None is the latest."""


@task
def resumed_versions(
    wanted: Versions, experiment: str, overrides: list[str], initial_model: str | None, training_id: str | None
) -> Versions:
    """Fill in the open versions from the training with this id or, without an id, from the same interrupted call."""
    runs_root = load_settings().runs_root
    if all(version is not None for _, version in wanted):
        return wanted
    if training_id is not None:
        return _filled(wanted, recorded_pins(runs_root, training_id))
    uris = [pin_dataset(*each).uri for each in wanted]
    name = load_experiment(experiment, EXPERIMENTS, [each for each in overrides if each.startswith("name=")]).name
    started = interrupted_pins(
        runs_root, name, uris, lambda pins: training_stages(experiment, overrides, pins, initial_model), initial_model
    )
    return _filled(wanted, started)


@task
def resumed_refinement(dataset: str, version: int | None, model: str, overrides: list[str]) -> int | None:
    """Return ``version`` or, for None, that of the same refinement if it was interrupted."""
    settings, uri = load_settings(), pin_dataset(dataset, version).uri
    stages = refinement_stages(model, overrides, settings)
    started = interrupted_pins(settings.runs_root, stages[0].name, [uri], lambda _: stages, model)
    return _filled([(dataset, version)], started)[0][1]


def training_stages(
    experiment: str, overrides: list[str], pins: Pins, initial_model: str | None
) -> tuple[ExperimentConfig, ...]:
    """Return the stages of a preset as their runs record them."""
    return resolve_training(experiment, overrides, pins, initial_model).stages


def configure(experiment: str, overrides: list[str], pins: Pins, initial_model: str | None) -> ExperimentConfig:
    """Return what a call trains: the preset, with the steps that the footage calls for, and then the overrides."""
    return _config_and_sample(experiment, overrides, pins, initial_model)[0]


def resolve_training(
    experiment: str, overrides: list[str], pins: Pins, initial_model: str | None, training_id: str | None = None
) -> TrainingRun:
    """Return the run of a preset. A run that was started under ``training_id`` keeps its settings."""
    settings = load_settings()
    config, sample = _config_and_sample(experiment, overrides, pins, initial_model)
    if training_id and (started := config_as_started(training_id, config, overrides, settings.runs_root)) != config:
        config = started
        sample = _sample(started, pins)
    return TrainingRun(
        stages=with_weight_hashes(config, settings).stages(),
        datasets=pins,
        initial_model=initial_model,
        training_id=training_id,
        sample=sample,
    )


def resolve_refinement(model: str, overrides: list[str], pins: Pins) -> TrainingRun:
    """Return the run that refines a model."""
    stages = refinement_stages(model, overrides, load_settings())
    return TrainingRun(stages=stages, datasets=pins, initial_model=model, sample=_sample(stages[0], pins))


def _sample(config: ExperimentConfig, pins: Pins) -> WindowSample | None:
    plan = plan_training(config)
    return plan.windows(pins) if plan.teacher else None


def _config_and_sample(
    experiment: str, overrides: list[str], pins: Pins, initial_model: str | None
) -> tuple[ExperimentConfig, WindowSample | None]:
    settings = load_settings()
    restored = legacy_overrides(load_experiment(experiment, EXPERIMENTS), overrides, pins, initial_model, settings)
    config = load_experiment(experiment, EXPERIMENTS, restored)
    sample = _sample(config, pins)
    if not config.teacher.steps_per_keyframe:
        return config, sample
    initial_model = initial_model and absolute_reference(initial_model)
    wanted = Training(experiment=config.stages()[0], datasets=pins, initial_model=initial_model)
    num_steps = unfinished_steps(settings.runs_root, wanted) or plan_training(config, sample).num_steps(pins)
    return load_experiment(experiment, EXPERIMENTS, [f"optimisation.num_steps={num_steps}", *restored]), sample


def _filled(wanted: Versions, started: Pins) -> Versions:
    """Return the versions of ``started`` if the call allows them, otherwise ``wanted``."""
    if len(started) != len(wanted):
        return wanted
    pairs = [(old, pin_dataset(*each)) for old, each in zip(started, wanted, strict=True)]
    for (old, now), (_, version) in zip(pairs, wanted, strict=True):
        if old.uri != now.uri or old.version > now.version or version not in (None, old.version):
            return wanted
    for old, now in pairs:
        if old != now:
            log_step(f"resuming on {old}; to train on the latest, start a new training with --version {now.version}")
    return [(uri, old.version) for (uri, _), old in zip(wanted, started, strict=True)]
