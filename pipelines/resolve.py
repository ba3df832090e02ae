"""What a training command asks for, and how each open choice is made once, into the run that all steps read."""

from __future__ import annotations

import hashlib
import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cache, partial
from typing import Any, TypeVar

from pipelines.runtime.environment import AUTO, EXPERIMENTS, MethodName, default_preset
from pipelines.runtime.progress import log_step
from tasks.base.errors import ConfigError
from tasks.base.settings import Settings
from tasks.dataset.catalog import open_dataset
from tasks.dataset.windows import WindowSample
from tasks.experiment.config import ExperimentConfig, load_experiment, resolve_experiment
from tasks.experiment.presets import Override, parse_overrides, read_preset
from tasks.ingest.recipes import is_camera_sample
from tasks.labelling import is_teacher_available
from tasks.promotion.ledger import last_judged_version, read_decisions, runner_up
from tasks.registry.model_files import read_experiment
from tasks.registry.registry import REALTIME, absolute_reference, find_damage, resolve_model
from tasks.registry.versions import find_version, is_no_model
from tasks.storage.location import location
from tasks.training.data.teachers import TEACHERS, teacher_files
from tasks.training.detector.annotated import training_labels
from tasks.training.driver.continuation import (
    can_fine_tune,
    cpu_batch_size,
    hold_out,
    inherited_overrides,
    label_overrides,
    stored_gap_overrides,
)
from tasks.training.driver.train import with_weight_hashes
from tasks.training.driver.upgrade import unfinished_gpu_size, unfinished_steps
from tasks.training.plans import learns_from_labels, plan_training
from tasks.training.state.interrupted import Pins, interrupted_pins, recorded_pins
from tasks.training.state.job import TrainingRun, generated_id, pin_datasets
from tasks.training.state.run_folder import Training, config_as_started

_DEFAULT_METHOD: MethodName = "gwm"

_Override = TypeVar("_Override", bound=str | Override)


HEAD = "gwm"
DETECTOR = "detector"
"""The presets of the default training."""

_SHARED = ("teacher.preset", "teacher.max_frames", "data.held_out_percent", "data.min_frames", "data.min_motion")
"""The settings that decide the sample and its pseudo-labels, which both presets must agree on."""

MODEL_NAME = re.compile(r"\w[\w .\-]*")
"""Names that MLflow accepts: slashes and colons are part of its references, and quotes break its search queries."""


@dataclass(frozen=True, kw_only=True)
class Retraining:
    """The registered name whose ``champion`` is challenged. With ``anew``, training does not start from it.

    ``lost_champion`` takes the place of a champion whose files are missing or damaged.
    """

    name: str
    champion: str | None = None
    lost_champion: str | None = None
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
        ignores_labels: train as if the datasets had none.
    """

    datasets: Sequence[tuple[str, int | None]]
    preset: str = AUTO
    method: MethodName = _DEFAULT_METHOD
    overrides: Sequence[str | Override] = ()
    initial_model: str | None = None
    refined_model: str | None = None
    retraining: Retraining | None = None
    training_id: str | None = None
    register_as: str | None = None
    workers: int | None = None
    ignores_labels: bool = False

    @property
    def wants_best_masks(self) -> bool:
        """Whether the user named no preset, method or model, and so expects no worse masks than without one."""
        return self.preset == AUTO and self.method == _DEFAULT_METHOD and self.refined_model is None


def training_id_prefix(model: str) -> str:
    """Return the prefix of this model's retraining ids: a hash, as model names allow characters that ids do not."""
    return f"retrain-{hashlib.sha256(model.encode()).hexdigest()[:12]}-"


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


def resolve(request: TrainingRequest, settings: Settings) -> TrainingRun:
    """Make every open choice: the preset, its settings, the initial model, the dataset versions and the sample."""
    pins = pin_datasets(request.datasets)
    choices = _candidates(request, pins, settings)
    requests = [request, replace(request, training_id=request.training_id and f"{request.training_id}-{DETECTOR}")]
    runs_on = [cache(partial(run_on_versions, *each, settings)) for each in zip(requests, choices, strict=False)]
    if any(version is None for _, version in request.datasets):
        started = (
            started_pins(request, it, pins, run_on, settings) for it, run_on in zip(choices, runs_on, strict=True)
        )
        pins = resumed_pins(request, pins, next(filter(None, started), ()))
    run, *rivals = (run_on(pins) for run_on in runs_on)
    return replace(run, rival=rivals[0]) if rivals else run


def _candidates(request: TrainingRequest, pins: Pins, settings: Settings) -> list[Choice]:
    """Return the request's preset; or the head and the detector, if it names none and its overrides fit both.

    With labels, the default training is that of the detector alone.
    """
    if not request.ignores_labels and (labelled := labelled_choice(request, pins, settings)):
        return [labelled]
    chosen = choose_preset(request, settings)
    name = chosen.preset["name"]
    is_open = request.wants_best_masks and not request.initial_model and name in (HEAD, DETECTOR)
    other_name = DETECTOR if name == HEAD else HEAD
    if not (is_open and _load(other_name, request.overrides) and default_preset(settings) == HEAD):
        return [chosen]
    shared = [str(each) for each in chosen.overrides if each.key in _SHARED]
    other = choose_preset(replace(request, preset=other_name, overrides=[*shared, *request.overrides]), settings)
    teacher = TEACHERS.get(other.config(*other.overrides).teacher.preset)
    if teacher is None or teacher.supervised_model:  # only a detector learns from such a teacher
        return [chosen if name == DETECTOR else other]
    head, detector = (chosen, other) if name == HEAD else (other, chosen)
    return [head, replace(detector, overrides=(Override("method.learns_from_head", True), *detector.overrides))]


def labelled_choice(request: TrainingRequest, pins: Pins, settings: Settings) -> Choice | None:
    """Return the training of a request that learns from its datasets' labels; None if it has or wants none."""
    if request.refined_model or not training_labels(pins):
        return None
    chosen = choose_preset(request, settings)
    is_open = request.wants_best_masks and not request.initial_model and _load(DETECTOR, request.overrides)
    if is_open and not learns_from_labels(chosen.config()):
        shared = [str(each) for each in chosen.overrides if each.key in _SHARED]
        chosen = choose_preset(replace(request, preset=DETECTOR, overrides=[*shared, *request.overrides]), settings)
    overrides = label_overrides(chosen.config(*chosen.overrides), chosen.overrides, pins, ())
    return chosen if chosen.config(*overrides).labels.fraction else None


def run_on_versions(request: TrainingRequest, choice: Choice, settings: Settings, pins: Pins) -> TrainingRun:
    """Return the run of a request on these dataset versions. One that was started under its id keeps its settings."""
    overrides = choice.overrides
    if not request.refined_model:
        overrides = _with_labels(request, choice, pins, settings)
    name = request.training_id
    if retraining := request.retraining:
        snapshot = open_dataset(pins[0].uri, pins[0].version)
        overrides += tuple(hold_out(choice.config(*overrides), choice.champion, snapshot))
        predecessor = choice.initial_model or retraining.lost_champion  # which may have had the same settings
        name = name or generated_id(choice.config(*overrides), pins, predecessor)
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
    return TrainingRun(
        stages=stages,
        datasets=pins,
        initial_model=choice.initial_model,
        training_id=name,
        sample=sample,
        cpu_batch_size=cpu_batch_size(stages[0], choice.config(), overrides),
        register_as=request.register_as,
        workers=request.workers,
        is_retraining=request.retraining is not None,
        wants_best_masks=request.wants_best_masks,
    )


def _with_labels(request: TrainingRequest, choice: Choice, pins: Pins, settings: Settings) -> tuple[Override, ...]:
    """Return the overrides of a choice, and those that record what the model learns from labels."""
    config = choice.config(*choice.overrides)
    teacher = None if config.teacher.preset in TEACHERS or not learns_from_labels(config) else config.teacher.preset
    earlier = [experiment_of(choice.initial_model, settings)] if choice.initial_model else []
    earlier += [teacher_files(teacher, settings).experiment] if teacher else []
    added = label_overrides(config, choice.overrides, () if request.ignores_labels else pins, earlier)
    return (*choice.overrides, *added) if choice.config(*choice.overrides, *added) != config else choice.overrides


def _fitted_to_footage(
    choice: Choice, overrides: tuple[Override, ...], pins: Pins, settings: Settings
) -> tuple[ExperimentConfig, WindowSample | None]:
    """Return the config with the settings that follow from the footage, unless overridden, and its sample."""
    initial = choice.initial_model
    config = choice.config(*overrides)
    sample = _sample(config, pins)
    wanted = Training(
        experiment=config.stages()[0], datasets=pins, initial_model=initial and absolute_reference(initial)
    )
    overrides = (*stored_gap_overrides(config, pins), *unfinished_gpu_size(wanted, settings.runs_root), *overrides)
    config = choice.config(*overrides)
    if config.teacher.steps_per_keyframe:
        wanted = replace(wanted, experiment=config.stages()[0])
        num_steps = unfinished_steps(wanted, settings.runs_root) or plan_training(config, sample).num_steps(pins)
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
    name = _default(request, settings) if request.preset == AUTO else request.preset
    return Choice(preset=read_preset(name, EXPERIMENTS), overrides=overrides, initial_model=request.initial_model)


def _default(request: TrainingRequest, settings: Settings) -> str:
    """Return the method's default preset, or the detector if the initial model or the overrides fit only that."""
    name = default_preset(settings, request.method)
    if not request.wants_best_masks:
        return name
    if request.initial_model:
        return DETECTOR if _is_detector(experiment_of(request.initial_model, settings)) else name
    return DETECTOR if not _load(name, request.overrides) and _load(DETECTOR, request.overrides) else name


def _is_detector(trained: ExperimentConfig) -> bool:
    return trained.method.predictor == "objects"


def _challenger(
    request: TrainingRequest, retraining: Retraining, overrides: tuple[Override, ...], settings: Settings
) -> Choice:
    champion = retraining.champion
    trained = experiment_of(champion, settings) if champion else None
    name = request.preset
    if name == AUTO:
        name = inherited_preset(trained, overrides) or _default(request, settings)
        if trained is None and _asks_for_realtime(request):
            name = REALTIME
    choice = Choice(preset=read_preset(name, EXPERIMENTS), overrides=overrides, champion=trained)
    if champion is None or trained is None:
        return choice
    if request.preset == AUTO and trained.name == name and not is_no_model(settings, find_version(champion, settings)):
        choice = replace(choice, overrides=(*inherited_overrides(trained, choice.config()), *overrides))
    wanted = choice.config(*choice.overrides)
    if retraining.anew:
        return choice
    rejected = runner_up(retraining.name, champion, settings)
    if rejected and not find_damage(rejected, settings) and can_fine_tune(experiment_of(rejected, settings), wanted):
        return replace(choice, initial_model=rejected)  # so that gains that are too small to measure add up
    return replace(choice, initial_model=champion) if can_fine_tune(trained, wanted) else choice


def inherited_preset(champion: ExperimentConfig | None, overrides: Sequence[str | Override]) -> str | None:
    """Return the champion's preset, if it exists and the overrides fit it."""
    return champion.name if champion and _load(champion.name, overrides) else None


def _asks_for_realtime(request: TrainingRequest) -> bool:
    """Return whether the footage is that of ``gwm watch --record``, and the overrides fit ``realtime``."""
    is_watched = any(is_camera_sample(video.source) for video in open_dataset(*request.datasets[0]).videos)
    return is_watched and suits_realtime(request.overrides)


def experiment_of(model: str, settings: Settings) -> ExperimentConfig:
    """Return the config that a model was trained with."""
    return read_experiment(location(resolve_model(model, settings)))


def camera_overrides(overrides: Sequence[_Override]) -> list[_Override]:
    """Return those of the overrides that the preset ``realtime`` knows."""
    return [each for each in overrides if _load(REALTIME, [each])]


def suits_realtime(overrides: Sequence[str | Override]) -> bool:
    """Return whether the preset ``realtime`` accepts all overrides, and its teacher is available."""
    config = _load(REALTIME, overrides)
    return config is not None and is_teacher_available(config)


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
