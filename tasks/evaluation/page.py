"""The page of an evaluation: the label-free headline first, every number that needed annotations marked as such."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from functools import cache
from pathlib import Path
from typing import Any

import yaml
from markupsafe import Markup

from model.metrics.video import PROTOCOLS, average, statistics
from tasks.evaluation.pictures import PictureRow
from tasks.evaluation.report import EvaluationReport
from tasks.evaluation.scores import FOREGROUND_CHOICES, LABEL_FREE, SequenceScores
from tasks.visualisation.pages import curve, jpeg_data_uri, render
from tasks.visualisation.pictures import flow_wheel

_WHEEL_SIDE = 96


@dataclass(frozen=True, kw_only=True)
class PublishedScores:
    """A paper's results for one model on one benchmark, from 0 to 1.

    Attributes:
        foreground: How the paper chose the foreground, in words; likewise ``checkpoint`` and ``protocol``.
        label_free: Whether foreground and checkpoint were both chosen without labels; None if unknown.
        scores: Averages by metric.
        sequences: J by sequence; empty if the paper has no such table.
    """

    model: str
    source: str
    foreground: str
    checkpoint: str
    label_free: bool | None
    scores: Mapping[str, float]
    sequences: Mapping[str, float] = field(default_factory=dict)
    protocol: str = ""
    note: str = ""


@cache
def published_scores(benchmark: str) -> tuple[PublishedScores, ...]:
    """Return the published results on a benchmark from ``published.yaml``, if there are any."""
    document = yaml.safe_load(Path(__file__).with_name("published.yaml").read_text(encoding="utf-8"))
    return tuple(_from_percent(entry) for entry in document.get(benchmark, ()))


def _from_percent(entry: dict[str, Any]) -> PublishedScores:
    scaled = {key: {name: value / 100 for name, value in entry.get(key, {}).items()} for key in ("scores", "sequences")}
    return PublishedScores(**{**entry, **scaled})


def render_report(report: EvaluationReport, pictures: Mapping[str, Sequence[PictureRow]]) -> str:
    """Return the page of an evaluation, worst sequences and worst frames first.

    pictures: by sequence. A video without any is shown by its numbers alone; a still image is left out then.
    """
    published = published_scores(report.benchmark.name)
    ordered = report.worst_first()
    shown = [sequence for sequence in ordered if sequence.name in pictures or not report.of_images]
    same = [
        name
        for name in report.choices
        if name != LABEL_FREE and all(each.choices[name] == each.choices[LABEL_FREE] for each in report.sequences)
    ]
    return render(
        "report.html",
        title=f"{report.benchmark.name}: {report.model.experiment}",
        report=report,
        headline=report.headline,
        choices=[FOREGROUND_CHOICES[name] for name in report.choices if name not in same],
        same_choices=[FOREGROUND_CHOICES[name] for name in same],
        protocols={name: PROTOCOLS[name].description for name in report.protocols},
        averages={(score.measure, score.protocol, score.foreground): score for score in report.scores()},
        published=[(entry, _on_the_same_sequences(report, entry)) for entry in published],
        printed=[name for name in report.measures if any(name in entry.scores for entry in published)],
        j_of_all=curve([_j(report, sequence) for sequence in ordered], label="J, worst first"),
        sequences=[(sequence, pictures.get(sequence.name, ())) for sequence in shown],
        curve_of=_curve_of,
        columns_of=lambda rows: max((row.tiles for row in rows), key=len),  # a clip's last frame has no optical flow
        statistics=statistics,
        wheel=jpeg_data_uri(flow_wheel(_WHEEL_SIDE), height=_WHEEL_SIDE),
    )


def _j(report: EvaluationReport, sequence: SequenceScores) -> float:
    return sequence.mean("J", report.headline_protocol, LABEL_FREE)


def _on_the_same_sequences(report: EvaluationReport, entry: PublishedScores) -> float:
    """Average published J over the sequences scored here, as our headline is averaged; NaN where one is unpublished.

    A published average of 20 sequences says nothing beside ours of 10.
    """
    j = {
        sequence.name: [entry.sequences.get(sequence.name, math.nan)] * len(sequence.frames)
        for sequence in report.sequences
    }
    return average(j, report.headline_protocol, {sequence.name: sequence.scored for sequence in report.sequences})


def _curve_of(sequence: SequenceScores, rows: Sequence[PictureRow]) -> Markup:
    marks = [sequence.frames.index(row.frame) for row in rows]
    return curve(sequence.values("J", LABEL_FREE), label=f"J of each frame of {sequence.name}", marks=marks)
