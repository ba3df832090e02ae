"""The gate's further comparisons: of a default training's two models, on streams, and after an upgrade.

A champion also gets the kinds of its dataset's labels here.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager
from typing import NamedTuple

from pydantic import TypeAdapter

from tasks.base.errors import ConfigError, StorageError
from tasks.base.progress import OnProgress
from tasks.base.release import VERSION
from tasks.base.settings import Settings
from tasks.compute.allocation import select_device
from tasks.dataset.snapshot import DatasetPin, DatasetSnapshot
from tasks.promotion.compare import HEADS, Comparison
from tasks.promotion.decide import decide, describe, prefers_detector
from tasks.promotion.evidence import Evidence, GateRule, Purpose
from tasks.promotion.ledger import apply_decision, read_decisions
from tasks.promotion.record import DecisionRecord
from tasks.registry.cameras import can_stream, find_camera_model
from tasks.registry.model_files import ModelFiles, load_model, read_model_files
from tasks.registry.registry import NO_MODEL, find_damage, register_no_model, register_with_kinds, resolve_model
from tasks.registry.runs import open_run
from tasks.registry.versions import CHAMPION, camera_model_name, find_alias, find_version
from tasks.storage.location import location
from tasks.training.detector.kinds import learn_kinds
from tasks.training.driver.train import TrainingResult
from tasks.training.plans import TrainingPlan, plan_training
from tasks.training.state.run_folder import RunFolder

logger = logging.getLogger(__name__)

StartProgress = Callable[[], AbstractContextManager[OnProgress]]
"""Is called only if there is something to compare."""

_RECORD = "choice"


def offer_to_cameras(
    name: str, champion: str, pins: Sequence[DatasetPin], settings: Settings, progress: StartProgress
) -> DecisionRecord | None:
    """Let the cameras follow the champion if it is no worse on streams than the model that they run now.

    If the champion cannot stream, the model that is trained for the cameras stands in. Returns None if there is
    nothing to decide.
    """
    candidate = champion
    if not can_stream(_files(champion, settings)):
        if (own := find_alias(settings, name=camera_model_name(name), alias=CHAMPION)) is None:
            return None
        candidate = own.reference
    found = find_camera_model(settings, name)
    followed = found.reference if found and not find_damage(found.reference, settings) else None
    key = f"{candidate} for cameras"
    if candidate == followed or any(record.key == key for record in read_decisions(name, settings)):
        return None
    evidence = _compare(candidate, followed, "cameras", pins, settings, progress)
    decision = decide(evidence, GateRule())
    record = DecisionRecord(
        key=key,
        kind="cameras",
        model=name,
        challenger=candidate,
        champion=followed,
        promoted=decision.promote,
        reason=decision.reason,
        evidence=evidence,
        rule=GateRule(),
    )
    return apply_decision(record, settings)


def review_after_upgrade(
    name: str, champion: str, pins: Sequence[DatasetPin], settings: Settings, progress: StartProgress
) -> DecisionRecord | None:
    """Replace a champion that runs inside the default pipeline by that pipeline, if it now makes the masks worse.

    Returns None for another kind of model, and if this version has decided on the champion already.
    """
    experiment = _files(champion, settings).experiment
    if experiment.name == NO_MODEL or experiment.method.predictor not in HEADS:
        return None
    for record in read_decisions(name, settings):
        is_about_it = record.challenger == champion and (record.promoted or record.kind == "upgrade")
        if is_about_it and record.release == VERSION:
            return None
    evidence = _compare(champion, None, "upgrade", pins, settings, progress)
    decision = decide(evidence, GateRule())
    record = DecisionRecord(
        key=f"{champion} under {VERSION}",
        kind="upgrade",
        model=name,
        challenger=register_no_model(settings, name=name).reference if decision.promote else champion,
        champion=champion,
        promoted=decision.promote,
        reason=decision.reason,
        evidence=evidence,
        rule=GateRule(),
    )
    return apply_decision(record, settings)


def add_kinds(name: str, champion: str, dataset: DatasetSnapshot, settings: Settings) -> DecisionRecord | None:
    """Promote a copy of the champion that knows the kinds of a dataset's labels. It finds the same objects.

    Returns None if the champion knows them, if the labels name none, or if this was decided before.
    """
    files = _files(champion, settings)
    key = f"{champion} with the kinds of {dataset.labels_content}"
    if not dataset.labels or (files.kinds and files.kinds.labels == dataset.labels_content):
        return None
    if any(record.key == key for record in read_decisions(name, settings)):
        return None
    if (kinds := learn_kinds(dataset, select_device(settings))) is None:
        return None
    record = DecisionRecord(
        key=key,
        kind="kinds",
        model=name,
        challenger=register_with_kinds(settings, find_version(champion, settings), kinds).reference,
        champion=champion,
        promoted=True,
        reason=f"the masks of {champion}, with the kinds {', '.join(kinds.names)}",
    )
    return apply_decision(record, settings)


def _compare(
    reference: str,
    other: str | None,
    purpose: Purpose,
    pins: Sequence[DatasetPin],
    settings: Settings,
    progress: StartProgress,
) -> Evidence:
    model = _files(reference, settings)
    with progress() as on_progress:
        comparison = Comparison(model, plan_training(model.experiment), pins, settings, on_progress, purpose=purpose)
        baseline = _files(other, settings) if other else None
        return ((purpose == "cameras" and comparison.by_labels(baseline)) or comparison.against(baseline))[0]


def _files(reference: str, settings: Settings) -> ModelFiles:
    return read_model_files(str(resolve_model(reference, settings)))


class ModelChoice(NamedTuple):
    """The better model, and why."""

    model: TrainingResult
    sentence: str


def choose_model(
    head: TrainingResult, detector: TrainingResult, plan: TrainingPlan, settings: Settings, on_progress: OnProgress
) -> ModelChoice:
    """Return the detector or the head, by ``prefers_detector``. ``plan`` is the head's.

    The evidence is kept in the detector's folder, so the same call later makes the same choice at once.
    """
    run = RunFolder(root=location(detector.model_uri).parent)
    files = read_model_files(head.model_uri)
    stored = run.read(_RECORD) or {}
    if stored.get("head") == files.weights_sha256:
        evidence = TypeAdapter(Evidence).validate_python(stored["evidence"])
    else:
        challenger = read_model_files(detector.model_uri)
        pins = load_model(challenger).provenance.datasets
        evidence, _ = Comparison(challenger, plan, pins, settings, on_progress).against(files)
        recorded = TypeAdapter(Evidence).dump_python(evidence, mode="json")
        run.write(_RECORD, {"head": files.weights_sha256, "evidence": recorded})
    has_won = prefers_detector(evidence, GateRule())
    facts = describe(evidence, GateRule(), "the head")
    sentence = f"{'the detector' if has_won else 'the head on DINOv2'}. The detector's result: {facts}"
    _upload(sentence, head.run_id, settings)
    return ModelChoice(detector if has_won else head, sentence)


def _upload(sentence: str, run_id: str | None, settings: Settings) -> None:
    try:
        if run_id is not None:
            open_run(settings, run_id).set_tags({"gwm.choice": sentence})
    except (StorageError, ConfigError) as error:
        logger.warning("the choice of the model is not in MLflow; run the command again: %s", error)
