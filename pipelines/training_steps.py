"""The steps of every training, as Prefect tasks: resolve, label, train, choose, compare, decide.

A retry repeats only the step that failed, and that step continues from what it has stored.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass, replace
from functools import partial
from uuid import NAMESPACE_URL, uuid5

from prefect import get_run_logger, task
from prefect.events import emit_event

from pipelines.evaluate import find_model, score_sequences
from pipelines.resolve import TrainingRequest, require_model_name, resolve
from pipelines.runtime.environment import load_settings
from pipelines.runtime.progress import Progress, log_step
from pipelines.runtime.retries import retried
from tasks.base.errors import StorageError
from tasks.base.text import plural
from tasks.dataset.catalog import open_dataset
from tasks.experiment.presets import Override
from tasks.labelling import describe_sample, label_datasets, label_with_head
from tasks.promotion.champion import ModelChoice, add_kinds, choose_model, offer_to_cameras, review_after_upgrade
from tasks.promotion.evidence import BenchmarkScores, Evidence
from tasks.promotion.ledger import apply_gate
from tasks.promotion.record import DecisionKind, DecisionRecord
from tasks.promotion.verdict import Verdict, judge_training
from tasks.registry.registry import find_damage
from tasks.registry.runs import open_run
from tasks.registry.versions import CHAMPION, find_alias, find_version, is_no_model
from tasks.training.data.sources import pin_dataset
from tasks.training.driver.train import TrainingResult, registered, train_stages
from tasks.training.state.job import TrainingRun, generated_id
from tasks.training.state.mlflow import adopt_curves
from tasks.training.state.run_folder import TrainingProgress, one_at_a_time


@dataclass(frozen=True)
class Labels:
    """What ``label_footage`` has found. The pseudo-labels and the cached keyframes are stored in the dataset."""

    warning: str | None
    """Why the training will gain little on this footage."""


@dataclass(frozen=True, kw_only=True)
class TrainingOutcome:
    """A model's results against the champion, or else against what the user would run without a model."""

    champion: str | None
    benchmark: BenchmarkScores | None = None
    verdict: Verdict | None = None
    """None after a training on synthetic scenes, which are not stored."""


@task(**retried(2, 10))
def resolve_request(request: TrainingRequest) -> TrainingRun:
    """Resolve the request once, so that retries train on the same data."""
    require_model_name(request.register_as)
    run = resolve(request, load_settings())
    for pin in run.datasets:
        log_step(f"using {pin}")
    for each in filter(None, (run, run.rival)):
        start = f", starting from {each.initial_model}" if each.initial_model else ""
        log_step(f"training {'a challenger of ' if request.retraining else ''}the preset {each.stages[0].name}{start}")
    return run


def exclusive(run: TrainingRun) -> AbstractContextManager[bool]:
    """Wait for a process that runs the same training, whose stored results the steps then find."""
    name = run.training_id or generated_id(run.stages[0], run.datasets, run.initial_model)
    return one_at_a_time(name, f"process with the training {name}", load_settings())


@task(**retried(5, 60))
def label_footage(run: TrainingRun) -> Labels:
    """Let Ray actors run the teacher and cache the keyframes that the dataset still lacks."""
    plan = run.plan
    if warning := plan.warning(run.datasets):
        get_run_logger().warning(warning)
    if plan.teacher:
        log_step(describe_sample(plan, run.datasets))
        with Progress("pseudo-label frames", key="pseudo-labels") as progress:
            num_labelled = label_datasets(plan.experiment, run.datasets, load_settings(), progress, run.sample)
        log_step(f"the teacher labelled {plural(num_labelled, 'new frame')}")
    return Labels(warning)


def train_models(run: TrainingRun, labels: Labels) -> TrainingResult:
    """Train the run's model. A default training also trains a detector, and registers only the better of both."""
    model = train_model(run, wait_for=[labels])
    return choose_better(run, model, train_detector(run, model)) if run.rival else model


@task(**retried(5, 60))
def train_model(run: TrainingRun) -> TrainingResult:
    """Train to the end on Ray Train, from the last checkpoint if there is one, and log the model to MLflow.

    A retraining needs its challenger in the registry, so an unreachable MLflow raises StorageError for a retry.
    """
    verb = "refine" if run.stages[0].refinement.enabled else "train"
    with Progress(f"{verb} {run.stages[0].name}", key="train-detector" if run.host_id else verb) as progress:
        model = train_stages(run, load_settings(), lambda now: progress(now.step, now.num_steps, _note(now)))
    if model.unsent and run.is_retraining:
        raise StorageError(model.unsent)
    if model.unsent:
        get_run_logger().warning(model.unsent)
    if model.already_finished:
        log_step(f"training {model.training_id} had already finished with the same data and settings")
    log_step(f"registered {model.reference}" if model.reference else f"saved the model at {model.model_uri}")
    return model


@task(**retried(5, 60))
def train_detector(run: TrainingRun, head: TrainingResult) -> TrainingResult | None:
    """Train the second model of a default training, in the MLflow run of the first; None if it has no labels."""
    assert run.rival
    with Progress("label with the head", key="head-labels") as progress:
        key = label_with_head(head.model_uri, run.plan, run.datasets, load_settings(), progress)
    rival = replace(run.rival, host_id=head.training_id, head_labels=key, register_as=None)
    if obstacle := rival.plan.obstacle(run.datasets):
        get_run_logger().warning("no detector is trained: %s", obstacle)
        return None
    return train_model.fn(rival)


@task(**retried(5, 60))
def choose_better(run: TrainingRun, head: TrainingResult, detector: TrainingResult | None) -> TrainingResult:
    """Let the gate compare both models without labels, and register the one that it prefers."""
    settings = load_settings()
    choice = ModelChoice(head, "the head on DINOv2, because no object is verified for a detector")
    if detector:
        with Progress("compare the detector with the head", key="choice") as progress:
            choice = choose_model(head, detector, run.plan, settings, progress)
    log_step(f"chose {choice.sentence}")
    if choice.model.run_id and not choice.model.unsent:
        adopt_curves(open_run(settings, choice.model.run_id), of_detector=choice.model is detector)
    model = choice.model if choice.model.unsent else registered(choice.model, settings, run.register_as)
    if model.reference:
        log_step(f"registered {model.reference}")
    other = detector if choice.model is head else head
    other_uri = other.model_uri if other else None
    return replace(model, training_id=head.training_id, choice=choice.sentence, other_model_uri=other_uri)


def score_on_benchmark(model: TrainingResult, benchmark: str | None, root: str | None) -> TrainingOutcome | None:
    """Score a challenger and its champion on a labelled benchmark, each in a task; None without either of these."""
    if not (benchmark and root and model.registered_as and model.reference):
        return None
    if (champion := find_champion(model.registered_as)) is None:
        return None
    own, other = (benchmark_j(each, benchmark, root) for each in (model.reference, champion))
    return TrainingOutcome(champion=champion, benchmark=BenchmarkScores(name=benchmark, challenger=own, champion=other))


def benchmark_j(reference: str, benchmark: str, root: str) -> dict[str, float]:
    """Return a model's J by sequence."""
    return dict(score_sequences(find_model(reference), reference, benchmark, root, None, None, None)["by_name"])


@task(**retried(5, 60))
def compare_with_baseline(
    run: TrainingRun, model: TrainingResult, scored: TrainingOutcome | None = None
) -> TrainingOutcome:
    """Compare the model with what the user would otherwise run, and write its page.

    The champion is read only now, because a user may have promoted another version during the training.
    """
    found = scored or TrainingOutcome(champion=find_champion.fn(model.registered_as) if model.registered_as else None)
    if any(pin.uri.startswith("scenes:") for pin in run.datasets):
        return found
    settings = load_settings()
    with Progress("compare with the baseline", key="verdict") as progress:
        verdict = judge_training(
            model,
            settings,
            progress,
            plan=run.plan,
            champion=found.champion,
            benchmark=found.benchmark,
            is_decisive=run.wants_best_masks or bool(run.is_retraining and found.champion),
        )
    (get_run_logger().warning if verdict.outcome == "worse" else log_step)(verdict.sentence)
    return replace(found, verdict=verdict)


@task(**retried(2, 10))
def decide_promotion(run: TrainingRun, model: TrainingResult, comparison: TrainingOutcome) -> DecisionRecord | None:
    """Apply the gate to a registered model. Beside a trained champion, only a retraining gets a decision."""
    evidence = comparison.verdict.evidence if comparison.verdict else None
    return apply_decision(run, model.reference, comparison.champion, evidence) if model.reference else None


def apply_decision(
    run: TrainingRun, challenger: str, champion: str | None, evidence: Evidence | None
) -> DecisionRecord | None:
    """Record the decision, move the aliases, and emit its event."""
    settings = load_settings()
    if not run.is_retraining:
        champion = find_champion.fn(find_version(challenger, settings).name)  # the comparison may have taken long
        if champion and not is_no_model(settings, find_version(champion, settings)):
            return None
    kind: DecisionKind = "gate" if run.is_retraining else "first model"
    used_labels = bool(run.stages[0].labels.fraction)
    record = apply_gate(challenger, champion, evidence, run.datasets[0], kind, settings, used_labels=used_labels)
    emit_decision(record)
    return record


@task(**retried(5, 60))
def compare_on_streams(model: str, dataset: str, version: int) -> str | None:
    """Decide whether cameras follow the champion, and return the outcome; None if that has been decided before."""
    if (champion := find_champion.fn(model)) is None:
        return None
    progress = partial(Progress, "compare on streams", key="streams")
    record = offer_to_cameras(model, champion, [pin_dataset(dataset, version)], load_settings(), progress)
    if record is None:
        return None
    outcome = f"follow {record.challenger}" if record.promoted else f"keep {record.champion or 'the bundled model'}"
    log_step(sentence := f"cameras {outcome}: {record.reason}")
    return sentence


@task(**retried(5, 60))
def review_champion(model: str, dataset: str, version: int) -> str | None:
    """After an upgrade, compare a head with the new default pipeline, and return the outcome; otherwise None."""
    if (champion := find_champion.fn(model)) is None:
        return None
    progress = partial(Progress, "compare the champion with this release's pipeline", key="upgrade")
    record = review_after_upgrade(model, champion, [pin_dataset(dataset, version)], load_settings(), progress)
    if record is None:
        return None
    if record.promoted:
        emit_decision(record)
    sentence = f"{champion} {'is replaced by the default pipeline' if record.promoted else 'stays'}: {record.reason}"
    (get_run_logger().warning if record.promoted else log_step)(sentence)
    return sentence


@task(**retried(2, 10))
def name_objects(model: str, dataset: str, version: int) -> DecisionRecord | None:
    """Give the champion the kinds of the dataset's labels, if it lacks them."""
    if (champion := find_champion.fn(model)) is None:
        return None
    if record := add_kinds(model, champion, open_dataset(dataset, version), load_settings()):
        emit_decision(record)
        log_step(f"{record.challenger} is the champion: {record.reason}")
    return record


def train_preset(preset: str, overrides: Sequence[str | Override], dataset: str, version: int) -> TrainingResult:
    """Run the steps up to an unregistered model, for the flows that compare several trainings."""
    run = resolve_request(TrainingRequest(datasets=[(dataset, version)], preset=preset, overrides=overrides))
    return train_model(run, wait_for=[label_footage(run)])


@task(**retried(2, 10))
def find_champion(model: str) -> str | None:
    """Return the champion as ``models:/NAME/VERSION``, which unlike the alias can not move.

    Returns None if there is none, or if its files are lost, so that a new model can replace it.
    """
    settings = load_settings()
    found = find_alias(settings, name=model, alias=CHAMPION)
    return found.reference if found and not find_damage(found.reference, settings) else None


@task(**retried(2, 10))
def find_lost_champion(model: str) -> str | None:
    """Return the champion, with a warning, if its files are missing or damaged."""
    settings = load_settings()
    found = find_alias(settings, name=model, alias=CHAMPION)
    if found is None or not (damage := find_damage(found.reference, settings)):
        return None
    get_run_logger().warning("%s; training a new champion", damage)
    return found.reference


@task(**retried(2, 10))
def pin_version(dataset: str, version: int | None) -> int:
    """Resolve the dataset version once, so that retries train on the same data."""
    pin = pin_dataset(dataset, version)
    log_step(f"using {pin}")
    return pin.version


def emit_decision(record: DecisionRecord) -> str:
    """Emit the event ``model.promoted`` or ``model.kept``, and return that outcome."""
    outcome = "promoted" if record.promoted else "kept"
    emit_event(
        f"model.{outcome}",
        {"prefect.resource.id": f"model.{record.model}"},
        payload={"challenger": record.challenger, "champion": record.champion, "reason": record.reason},
        # Prefect drops an id that it has seen: that of a retry, but not that of another registry's model of this name.
        id=uuid5(NAMESPACE_URL, f"{record.key} {record.time}"),
    )
    return outcome


def _note(now: TrainingProgress) -> str:
    return f"loss {now.loss:.4f}, {now.steps_per_second:.2f} steps/s, {now.eta_seconds / 60:.1f} min left"
