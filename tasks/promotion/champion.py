"""The comparisons of a model that is the champion already: on streams, and with the pipeline of a new release."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager

from tasks.base.release import VERSION
from tasks.base.settings import Settings
from tasks.dataset.snapshot import DatasetPin
from tasks.promotion.compare import HEADS, Comparison, OnProgress
from tasks.promotion.decide import decide
from tasks.promotion.evidence import Evidence, GateRule, Purpose
from tasks.promotion.ledger import apply_decision, read_decisions
from tasks.promotion.record import DecisionRecord
from tasks.registry.bundled import NO_MODEL
from tasks.registry.cameras import can_stream, find_camera_model
from tasks.registry.model_files import ModelFiles, read_model_files
from tasks.registry.registry import find_damage, register_no_model, resolve_model
from tasks.registry.versions import CHAMPION, camera_model_name, find_alias
from tasks.training.plans import plan_training

StartProgress = Callable[[], AbstractContextManager[OnProgress]]
"""Is called only if there is something to compare."""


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
        return comparison.against(_files(other, settings) if other else None)[0]


def _files(reference: str, settings: Settings) -> ModelFiles:
    return read_model_files(str(resolve_model(reference, settings)))
