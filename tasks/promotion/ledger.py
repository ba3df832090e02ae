"""Promotion decisions: applied exactly once, and recorded in MLflow as an audit trail.

Each decision is a run in the experiment ``<training experiment>-decisions``, with the record in ``decision.json`` and
tags to search by. The run is marked as finished after the aliases have moved. If the process is killed earlier, the
next call with the same record completes it.
"""

from __future__ import annotations

import uuid
from collections.abc import Iterable
from contextlib import suppress
from itertools import takewhile

from tasks.base.errors import DatasetError, InputError
from tasks.base.release import stamped, unstamped
from tasks.base.settings import Settings
from tasks.dataset.catalog import earlier_state, open_dataset
from tasks.dataset.kept import known_frames
from tasks.dataset.snapshot import DatasetPin, DatasetSnapshot
from tasks.promotion.decide import decide, is_no_worse
from tasks.promotion.evidence import Decision, Evidence, GateRule
from tasks.promotion.record import FORMAT, DecisionKind, DecisionRecord
from tasks.promotion.upgrade import DECISION_TAG, record_of_tags
from tasks.registry.cameras import CAMERAS, point_cameras
from tasks.registry.runs import TrackedRun, find_or_create_run, find_runs, open_run
from tasks.registry.versions import (
    CHAMPION,
    PREVIOUS,
    RegisteredModel,
    delete_version,
    find_alias,
    find_version,
    is_no_model,
    list_models,
    set_alias,
)
from tasks.storage.location import location

RECORD_FILE = "decision.json"
KEY_TAG = "gwm.decision"
MODEL_TAG = "gwm.model"
_CONTENT_TAG = "gwm.dataset_content"

REJECTED_KEPT = 10
"""Number of recently rejected versions that are kept, so that a user can inspect and promote one."""


def apply_decision(record: DecisionRecord, settings: Settings) -> DecisionRecord:
    """Record a decision, then move the aliases; idempotent.

    Returns the record that was first written under the same key.
    """
    place = _ledger_settings(settings)
    for run in find_runs(place, KEY_TAG, record.key, "FINISHED"):
        return _read(run)
    run = find_or_create_run(
        place, record.key, tags={_CONTENT_TAG: record.dataset_content}, params={}, identified_by=KEY_TAG
    )
    if run.read_json(RECORD_FILE) is None:
        run.log_json(RECORD_FILE, stamped(record.stored()))
    else:
        record = _read(run)
    run.set_tags({MODEL_TAG: record.model, "mlflow.note.content": record.reason})
    if record.evidence:
        run.log_metrics(record.evidence.metrics())
    if record.kind == "cameras":
        if record.promoted:
            point_cameras(settings, record.model, record.challenger)
    elif record.promoted:
        if record.kind == "rollback":
            _roll_back_cameras(record, settings)
        if record.champion is not None:
            set_alias(settings, name=record.model, alias=PREVIOUS, version=_number(record.champion))
        set_alias(settings, name=record.model, alias=CHAMPION, version=_number(record.challenger))
    elif record.champion is None and record.evidence and can_register_baseline(record.evidence, settings):
        from tasks.registry.registry import register_no_model  # imports torch

        bundled = register_no_model(settings, name=record.model, realtime=record.evidence.champion_is_bundled)
        set_alias(settings, name=record.model, alias=CHAMPION, version=bundled.version)
    run.set_status("FINISHED")
    return record


def _roll_back_cameras(rollback: DecisionRecord, settings: Settings) -> None:
    """Take the cameras off the champion that is rolled back, or give them the restored one if they followed it."""
    moves = (each for each in _decisions(rollback.model, settings) if each.kind == "cameras" and each.promoted)
    before = {each.challenger: each.champion for each in moves}
    followed = find_alias(settings, name=rollback.model, alias=CAMERAS)
    if rollback.challenger in before:
        point_cameras(settings, rollback.model, rollback.challenger)
    elif followed and followed.reference == rollback.champion:
        point_cameras(settings, rollback.model, before.get(followed.reference))


def can_register_baseline(evidence: Evidence, settings: Settings) -> bool:
    """Return whether the baseline becomes the champion if a first model loses. The default pipeline needs DINOv2."""
    is_default = evidence.is_against_no_model and settings.features != "none"
    return evidence.has_champion and (is_default or evidence.champion_is_bundled)


def apply_gate(
    reference: str,
    champion: str | None,
    evidence: Evidence | None,
    pin: DatasetPin | None,
    kind: DecisionKind,
    settings: Settings,
    *,
    used_labels: bool = False,
) -> DecisionRecord:
    """Decide on a registered version that was trained on ``pin``, and apply it. Without evidence it is promoted."""
    rule = GateRule()
    decision = decide(evidence, rule) if evidence else Decision(promote=True, reason="there was no champion yet")
    record = DecisionRecord(
        key=reference,
        kind=kind,
        model=find_version(reference, settings).name,
        challenger=reference,
        champion=champion,
        promoted=decision.promote,
        reason=decision.reason,
        dataset=pin.uri if pin else None,
        dataset_version=pin.version if pin else None,
        dataset_content=pin.content if pin else None,
        used_labels=used_labels,
        evidence=evidence,
        rule=rule if evidence else None,
    )
    return apply_decision(record, settings)


def read_decisions(name: str, settings: Settings) -> list[DecisionRecord]:
    """Return the decisions on a model, newest first, those of the first release last."""
    runs = find_runs(settings, DECISION_TAG, "%", "FINISHED")
    tagged = [DecisionRecord(key=run.run_id, time=run.finished_at(), **record_of_tags(run.tags())) for run in runs]
    return [*_decisions(name, settings), *(record for record in tagged if record.model == name)]


def last_judged_version(records: Iterable[DecisionRecord], dataset: DatasetSnapshot) -> int | None:
    """Return the version of a dataset that the first of these decisions on its footage is about, if there is one."""
    return next((seen.version for record in records if (seen := record.footage_in(dataset))), None)


def trained_state(model: RegisteredModel, dataset: DatasetSnapshot, settings: Settings) -> DatasetSnapshot | None:
    """Return the state of a dataset that a registered model was trained on; None if it saw other footage."""
    if not model.run_id:
        return None
    run = open_run(settings, model.run_id)
    tags = run.tags()
    uri = tags.get("gwm.dataset_uri", "scenes:")
    if uri.startswith("scenes:"):
        return None
    pin = DatasetPin(uri=location(uri).uri, version=int(tags["gwm.dataset_version"]), content=tags.get(_CONTENT_TAG))
    return earlier_state(dataset, pin, run.finished_at())


def runner_up(name: str, champion: str, settings: Settings) -> str | None:
    """Return the latest rejected challenger of this champion that was shown to be no worse, if it still exists."""
    present = {version.reference for version in list_models(settings, name=name)}
    records = (record for record in _decisions(name, settings) if record.kind != "cameras")
    for record in takewhile(lambda record: not record.promoted, records):
        is_candidate = record.kind == "gate" and record.champion == champion and record.challenger in present
        if is_candidate and record.evidence and is_no_worse(record.evidence, GateRule()):
            return record.challenger
    return None


def new_share(now: DatasetSnapshot, seen_version: int | None) -> float:
    """Return the fraction of the frames that version ``seen_version`` did not have.

    All frames count as new if there is no such version or its log is gone: a redundant training is the lesser harm.
    """
    num_known = 0
    if seen_version is not None:
        with suppress(DatasetError):
            num_known = sum(known_frames(now, open_dataset(now.uri, seen_version)).values())
    return (now.num_frames - num_known) / max(now.num_frames, 1)


def _decisions(name: str, settings: Settings) -> list[DecisionRecord]:
    return [_read(run) for run in find_runs(_ledger_settings(settings), MODEL_TAG, name, "FINISHED")]


def _read(run: TrackedRun) -> DecisionRecord:
    stored = run.read_json(RECORD_FILE) or {}
    record = unstamped(stored, f"decision {run.run_id}", known=FORMAT) | {"format": stored.get("format", 1)}
    beside = {"dataset_content": run.tags().get(_CONTENT_TAG), "release": stored.get("release")}
    return DecisionRecord.model_validate(record | beside)


def promote(reference: str, reason: str, settings: Settings) -> DecisionRecord:
    """Make a registered version the champion manually. Raises InputError if it is the champion already."""
    chosen = find_version(reference, settings)
    champion = find_alias(settings, name=chosen.name, alias=CHAMPION)
    if champion == chosen:
        raise InputError(f"{chosen.reference} is the champion already: name another version")
    return apply_decision(_manual_record("by hand", chosen, champion, reason, settings), settings)


def roll_back(name: str, reason: str, settings: Settings) -> DecisionRecord:
    """Swap the champion and the previous champion, so that a second rollback undoes the first.

    Completes an interrupted rollback that moved only one alias. Raises InputError if there is no previous champion.
    """
    for run in find_runs(_ledger_settings(settings), MODEL_TAG, name, "RUNNING"):
        begun = _read(run)
        if begun.kind == "rollback":
            return apply_decision(begun, settings)
    champion, previous = (find_alias(settings, name=name, alias=alias) for alias in (CHAMPION, PREVIOUS))
    if champion is None or previous is None:
        raise InputError(
            f"{name!r} had no champion before this one: see `gwm decisions {name}`, or name a version by `gwm promote`"
        )
    return apply_decision(_manual_record("rollback", previous, champion, reason, settings), settings)


def delete_rejected_versions(name: str, settings: Settings) -> None:
    """Delete rejected versions except the newest ``REJECTED_KEPT``. Decisions and former champions are kept."""
    records = _decisions(name, settings)
    promoted = {record.challenger for record in records if record.promoted}
    refused = [record.challenger for record in records if record.kind == "gate" and record.challenger not in promoted]
    old = set(refused[REJECTED_KEPT:])
    for version in list_models(settings, name=name):
        if version.reference in old and not version.aliases:
            delete_version(settings, version)


def promote_if_first(reference: str, settings: Settings) -> None:
    """Make an imported version the champion if its name has none yet, or only the bundled weights."""
    champion = find_alias(settings, name=find_version(reference, settings).name, alias=CHAMPION)
    if champion is None or is_no_model(settings, champion):
        apply_gate(reference, champion.reference if champion else None, None, None, "first model", settings)


def _manual_record(
    kind: DecisionKind, chosen: RegisteredModel, champion: RegisteredModel | None, reason: str, settings: Settings
) -> DecisionRecord:
    from tasks.registry.registry import find_damage  # imports torch

    if damage := find_damage(chosen.reference, settings):
        raise InputError(f"{damage}: restore them from a backup, or name another version with `gwm promote`")
    return DecisionRecord(
        key=uuid.uuid4().hex,
        kind=kind,
        model=chosen.name,
        challenger=chosen.reference,
        champion=champion.reference if champion else None,
        promoted=True,
        reason=reason,
    )


def _ledger_settings(settings: Settings) -> Settings:
    return settings.model_copy(update={"mlflow_experiment": f"{settings.mlflow_experiment}-decisions"})


def _number(reference: str) -> int:
    return int(reference.rpartition("/")[2])
