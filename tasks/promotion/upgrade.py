"""Legacy decisions: the first release stored them as a tag on the challenger's training run."""

from __future__ import annotations

from tasks.base.settings import Settings
from tasks.promotion.record import DecisionRecord
from tasks.registry.runs import TrackedRun, find_runs
from tasks.storage.location import location

_DECISION_TAG = "gwm.promotion"
"""``promoted: why`` or ``champion kept: why``."""


def former_decisions(name: str, settings: Settings) -> list[DecisionRecord]:
    """Return the legacy decisions on a model, newest first."""
    found = [_record(run) for run in find_runs(settings, _DECISION_TAG, "%", "FINISHED")]
    return [record for record in found if record.model == name]


def _record(run: TrackedRun) -> DecisionRecord:
    tags = run.tags()
    outcome, _, reason = tags[_DECISION_TAG].partition(": ")
    champion = tags.get("gwm.initial_model")  # that release always fine-tuned the champion, if there was one
    return DecisionRecord(
        format=1,
        key=run.run_id,
        kind="gate" if champion else "first model",
        model=tags["gwm.registered_as"].removeprefix("models:/").rpartition("/")[0],
        challenger=tags["gwm.registered_as"],
        champion=champion,
        promoted=outcome == "promoted",
        reason=reason,
        time=run.finished_at(),
        dataset=location(tags["gwm.dataset_uri"]).uri,
        dataset_version=int(tags["gwm.dataset_version"]),
    )
