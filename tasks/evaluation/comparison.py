"""Renders the results of an ablation table as JSON, text and HTML, beside the published numbers.

``ablation.py`` plans the rows.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from model.metrics.video import PROTOCOLS
from tasks.base.local_paths import without_folder, without_folders
from tasks.base.release import refuse_newer
from tasks.base.text import plural
from tasks.evaluation.ablation import AblationPlan, PlannedRow
from tasks.evaluation.scores import FOREGROUND_CHOICES
from tasks.storage.location import location
from tasks.visualisation.pages import render

_FOREGROUND_PICTURE = "label-free foreground"
_ANNOTATION_PICTURE = "annotation"


def row_record(plan: AblationPlan, planned: PlannedRow, status: str, reason: str = "") -> dict[str, Any]:
    """Return the JSON record of a row, with the scores that its evaluation wrote.

    ``status`` is "done", "reused" (from an earlier run) or "failed", in which case there is a ``reason`` and no score.
    """
    printed = planned.row.paper.get(plan.request.benchmark, ())
    record = {
        "name": planned.row.name,
        "status": status,
        "reason": reason,
        "experiment": planned.experiment if planned.row.is_trained else None,
        "overrides": planned.overrides,
        "dataset": planned.dataset,
        "dataset_version": planned.version,
        "scores_file": planned.scores,
        "paper": dict(zip(("J", "oracle J"), (round(j / 100, 4) for j in printed), strict=False)),
        "J": {},
    }
    if status == "failed":
        return record
    report = read_scores(planned.scores)
    by_protocol: dict[str, dict[str, float]] = {}
    for score in report["scores"]:
        if score["measure"] == "J":
            by_protocol.setdefault(score["protocol"], {})[score["foreground"]] = score["value"]
    model = report["model"]
    return {
        **record,
        "model": model["reference"],
        "checkpoint": report["checkpoint"],
        "protocol": report["headline"]["protocol"],
        "J": by_protocol[report["headline"]["protocol"]],
        "J_by_protocol": by_protocol,
        "seconds_per_frame": report.get("seconds_per_frame"),  # this and the next two are optional
        "training_seconds": model.get("training_seconds"),
        "num_parameters": model.get("num_parameters"),
    }


def read_scores(file: str) -> dict[str, Any]:
    """Return the scores that an evaluation wrote; raises NewerReleaseError for a format that is not known yet."""
    scores: dict[str, Any] = json.loads(location(file).read_bytes())
    refuse_newer(scores.get("format", 1), 1, file, scores.get("release"))
    return scores


def table_document(plan: AblationPlan, records: Sequence[Mapping[str, Any]]) -> dict[str, Any]:
    """Return the table as plain values, with the settings of each row. Files are named without their local folders."""
    return {
        "format": 3,
        "table": plan.request.table.name,
        "title": plan.request.table.title,
        "benchmark": plan.request.benchmark,
        "root": without_folder(plan.request.root),
        "sequences": plan.sequences,
        "merged_by_features": plan.request.merging.name,
        "notes": list(_notes(plan, [record for record in records if record["status"] != "failed"])),
        "rows": [_without_local_folders(record, plan.request.root) for record in records],
    }


def _without_local_folders(record: Mapping[str, Any], root: str) -> dict[str, Any]:
    files = {key: record[key] for key in ("experiment", "dataset", "scores_file", "model") if record.get(key)}
    reason = record["reason"]
    for place in (location(root).uri, *files.values()):
        reason = without_folders(reason, place)
    overrides = (override.partition("=") for override in record["overrides"])
    return {
        **record,
        **{key: without_folder(place) for key, place in files.items()},
        "reason": reason,
        "overrides": [f"{key}={without_folder(value)}" for key, _, value in overrides],
    }


def _notes(plan: AblationPlan, done: Sequence[Mapping[str, Any]]) -> Iterator[str]:
    """Yield the footnotes of the table, one sentence each."""
    table = plan.request.table
    for protocol in dict.fromkeys(record["protocol"] for record in done):
        yield f"J: {PROTOCOLS[protocol].description}"
    if any(record["paper"] for record in done):
        yield f"our J covers {plural(len(plan.sequences), 'sequence')} of {plan.request.benchmark}, the paper's all"
    free = [choice.title for choice in FOREGROUND_CHOICES.values() if not choice.uses_annotations]
    yield f"foreground choices that use no annotations: {', '.join(free)}"
    yield f"segments merged by {plan.request.merging.name} features"
    checkpoints: dict[str, list[str]] = {}
    for record in done:
        checkpoints.setdefault(record["checkpoint"], []).append(record["name"])
    for checkpoint, names in checkpoints.items():
        yield f"checkpoint of {', '.join(names)}: {checkpoint}"
    yield "seconds a frame: decoding, the network, and optical flow for the foreground choice"
    if table.note:
        yield table.note
    if table.source:
        yield f"{table.procedure}, {table.source}"


def table_rows(records: Sequence[Mapping[str, Any]]) -> list[dict[str, Any]]:
    """Return the rows for display: J from 0 to 1, None for a missing number, and no empty columns."""
    choices = [name for name in FOREGROUND_CHOICES if any(name in record["J"] for record in records)]
    rows = [
        {
            "row": record["name"],
            **{f"J {FOREGROUND_CHOICES[name].title}": record["J"].get(name) for name in choices},
            "J paper": record["paper"].get("J"),
            "oracle paper": record["paper"].get("oracle J"),
            "seconds a frame": _text(record.get("seconds_per_frame"), "{:.3f}"),
            "training": _text(record.get("training_seconds"), "{:.1f} min", 60),
            "parameters": _text(record.get("num_parameters"), "{:.2f} M", 1e6),
            "outcome": f"failed: {record['reason']}" if record["status"] == "failed" else record["status"],
        }
        for record in records
    ]
    empty = {column for column in rows[0] if all(row[column] is None for row in rows)}
    return [{column: value for column, value in row.items() if column not in empty} for row in rows]


def table_page(document: Mapping[str, Any], pictures: Mapping[str, Mapping[str, Mapping[str, str]]]) -> str:
    """Return the table as HTML, with J under every protocol and the middle frame of each sequence side by side.

    ``pictures`` holds data URIs by row name, sequence and title.
    """
    done = [record for record in document["rows"] if record["J"]]
    drawn = [set(pictures.get(record["name"], ())) for record in done]
    frames = {}
    for sequence in document["sequences"]:
        if done and all(sequence in names for names in drawn):
            tiles = {record["name"]: pictures[record["name"]][sequence] for record in done}
            annotation = next(iter(tiles.values()))[_ANNOTATION_PICTURE]
            frames[sequence] = [annotation, *(found[_FOREGROUND_PICTURE] for found in tiles.values())]
    return render(
        "comparison.html",
        **document,
        shown=table_rows(document["rows"]),
        done=done,
        choices=[choice for name, choice in FOREGROUND_CHOICES.items() if any(name in record["J"] for record in done)],
        protocols={
            name: PROTOCOLS[name].description for name in PROTOCOLS if done and name in done[0]["J_by_protocol"]
        },
        frames=frames,
    )


def _text(value: float | None, form: str, unit: float = 1) -> str | None:
    return None if value is None else form.format(value / unit)
