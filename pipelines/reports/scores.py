"""The tables of an evaluation."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from prefect import task

from pipelines.runtime.progress import publish_table
from pipelines.runtime.retries import retried
from tasks.evaluation.report import EvaluationReport, with_nulls
from tasks.evaluation.scores import LABEL_FREE

_IMAGES_LISTED = 20  # the worst ones; the JSON has all


@task(**retried(2, 10))
def publish_scores(result: dict[str, Any]) -> None:
    """Attach the scores to the flow run as tables."""
    publish_table(result["averages"], key="averages", description="Average scores by foreground choice and protocol")
    if result.get("categories"):
        publish_table(result["categories"], key="categories", description="CDnet's F-measure by category")
    publish_table(result["sequences"], key="sequences", description=f"Per sequence, {result['coverage']}")


def score_tables(report: EvaluationReport) -> dict[str, list[dict[str, Any]]]:
    """Return the rows of each table."""
    return {
        "sequences": _sequence_rows(report),
        "averages": _average_rows(report),
        "categories": _category_rows(report),
    }


def _sequence_rows(report: EvaluationReport) -> list[dict[str, Any]]:
    listed = report.worst_first()[:_IMAGES_LISTED] if report.of_images else report.sequences
    rows = []
    cdnet = report.f_measures
    for sequence in listed:
        row: dict[str, Any] = {"image, worst first" if report.of_images else "sequence": sequence.name}
        if not report.of_images:
            row["frames"] = len(sequence.frames)
        for choice in report.choices:
            row[f"J {report.title(choice)}"] = sequence.mean("J", report.headline_protocol, choice)
        other = "accuracy" if report.of_images else "F"
        row[f"{other} {report.title(LABEL_FREE)}"] = sequence.mean(other, report.headline_protocol, LABEL_FREE)
        if cdnet:
            row["CDnet F-measure"] = cdnet.videos[sequence.name]
        rows.append(row)
    return with_nulls(rows)


def _category_rows(report: EvaluationReport) -> list[dict[str, Any]]:
    cdnet = report.f_measures
    scores = [*cdnet.categories.items(), ("overall", cdnet.overall)] if cdnet else []
    return [{"category": name, f"F-measure {report.title(LABEL_FREE)}": value} for name, value in scores]


def _average_rows(report: EvaluationReport) -> list[dict[str, Any]]:
    rows: dict[tuple[str, str], dict[str, Any]] = {}
    for score in report.scores():
        row = rows.setdefault(
            (score.foreground, score.protocol),
            {
                "foreground": report.title(score.foreground),
                "labels used": "yes"
                if score.uses_annotations
                else "in pretraining"
                if score.supervised_model
                else "no",
                "protocol": score.protocol,
            },
        )
        row[score.measure] = score.value
    return with_nulls(list(rows.values()))


def join_adapted(result: dict[str, Any], adapted: dict[str, Any]) -> dict[str, Any]:
    """Put the scores after adaptation beside those before it."""
    sequences = beside_adapted(result["sequences"], adapted["sequences"])
    for row in sequences:
        skipped = adapted["adaptations"][row["sequence"]]["skipped"]
        row["adaptation"] = f"none: {skipped}" if skipped else "done"
    return {
        **result,
        "sequences": sequences,
        "averages": beside_adapted(result["averages"], adapted["averages"]),
        "categories": beside_adapted(result.get("categories", ()), adapted.get("categories", ())),
        "adapted_headline": adapted["headline"],
        "adapted_page": adapted["page"],
        "adaptations": adapted["adaptations"],
    }


def beside_adapted(before: Sequence[Mapping[str, Any]], after: Sequence[Mapping[str, Any]]) -> list[dict[str, Any]]:
    """Return rows in which every score, a float or None, is followed by the one after adaptation."""
    rows = []
    for first, second in zip(before, after, strict=True):
        row: dict[str, Any] = {}
        for column, value in first.items():
            row[column] = value
            if value is None or isinstance(value, float):
                row[f"{column}, adapted"] = second[column]
        rows.append(row)
    return rows
