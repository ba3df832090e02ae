"""The page of an evaluation, with pictures of each sequence's worst, middle and best frames, and published results.

The label-free headline comes first, and every number that needed annotations is marked as such.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cache
from itertools import chain, pairwise
from pathlib import Path
from typing import Any

import numpy as np
import torch
import yaml
from markupsafe import Markup
from numpy.typing import NDArray

from model.images import resize_flow
from model.masks.shapes import Image
from model.methods.base import FlowExplainer
from model.metrics.video import PROTOCOLS, average, statistics
from model.video.predictor import VideoPredictor
from model.video.spool import ProbabilitySpool
from tasks.evaluation.benchmarks.types import BenchmarkSequence
from tasks.evaluation.report import EvaluationReport
from tasks.evaluation.scores import FOREGROUND_CHOICES, LABEL_FREE, SequenceScores
from tasks.visualisation.pages import curve, jpeg_data_uri, render
from tasks.visualisation.pictures import (
    flow_picture,
    flow_wheel,
    jpeg_bytes,
    mask_picture,
    overlay,
    resized,
    segments_picture,
)

PICTURE_HEIGHT = 168
_WHEEL_SIDE = 96
_SATURATED_PERCENTILE = 99  # of the flow's magnitude; scaling by the maximum would let one outlier wash out the rest


@dataclass(frozen=True, kw_only=True)
class PictureRow:
    """JPEG pictures of one frame by title, with its label-free scores by measure."""

    frame: int
    measures: Mapping[str, float]
    tiles: dict[str, bytes]


def draw_frames(
    predictor: VideoPredictor,
    sequence: BenchmarkSequence,
    scores: SequenceScores,
    segments: ProbabilitySpool,
    mask_at: Callable[[int], NDArray[np.bool_]],
    count: int,
) -> tuple[PictureRow, ...]:
    """Draw the worst frames, the middle one and the best. ``segments`` and ``mask_at`` index the annotated frames."""
    order = worst_frames(scores.values("J", LABEL_FREE), count)
    if scores.middle not in order:
        order.insert(-1, scores.middle)
    wanted = {scores.frames[row]: row for row in order}
    rows = dict[int, PictureRow]()
    crf = predictor.config.crf
    for index, (frame, following) in enumerate(pairwise(chain(sequence.frames(), [None]))):
        annotation = sequence.annotation(index) if index in wanted else None
        if frame is None or annotation is None:
            continue
        row = wanted[index]
        tiles = {"frame": frame}
        if following is not None:
            tiles |= _flow_pictures(predictor, frame, following)
        tiles["segments"] = segments_picture(segments[row].numpy(), frame=frame)
        title = "label-free foreground" + (f", CRF {crf}" if crf else "")
        tiles |= {title: overlay(frame, mask_at(row)), "annotation": mask_picture(annotation)}
        rows[row] = PictureRow(
            frame=index,
            measures=scores.choices[LABEL_FREE][row].measures,
            tiles={title: jpeg_bytes(resized(tile, height=PICTURE_HEIGHT)) for title, tile in tiles.items()},
        )
    return tuple(rows[row] for row in order)


def worst_frames(scores: Sequence[float], count: int) -> list[int]:
    """Return the positions of the lowest scores, worst first, followed by the position of the best one.

    Neighbouring frames fail in the same way, so the positions are at least an eighth of the sequence apart.
    """
    distance = max(1, len(scores) // 8)
    picked: list[int] = []
    for position in np.argsort(scores, kind="stable").tolist():
        if len(picked) < count - 1 and all(abs(position - other) >= distance for other in picked):
            picked.append(position)
    best = int(np.argmax(scores))
    return picked if best in picked else [*picked, best]


def _flow_pictures(predictor: VideoPredictor, frame: Image, following: Image) -> dict[str, Image]:
    """Draw the optical flow and the method's reconstruction of it on one scale; nothing without an estimator."""
    networks = predictor.networks
    if (estimator := networks.flow_estimator) is None:
        return {}
    first, second = (estimator.encode(predictor.config.flow.resize(image)) for image in (frame, following))
    flow = estimator.flow([(first, second)])[0].float().cpu().nan_to_num(0.0, 0.0, 0.0)
    flows = {"optical flow": flow}
    if isinstance(networks.segmenter, FlowExplainer):
        images = [torch.tensor(image, device=networks.device).permute(2, 0, 1)[None] for image in (frame, following)]
        explained = networks.segmenter.explained_flow(images[0], images[1], flow[None].to(networks.device))
        size = (int(flow.shape[-2]), int(flow.shape[-1]))
        flows |= {title: resize_flow(part[0].cpu(), size, "nearest") for title, part in explained.items()}
    longest = float(np.percentile(flow.norm(dim=0), _SATURATED_PERCENTILE))
    return {title: flow_picture(part.numpy(), max_px=longest) for title, part in flows.items()}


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
        j_of_all=curve([report.headline_of(sequence) for sequence in ordered], label="J, worst first"),
        sequences=[(sequence, pictures.get(sequence.name, ())) for sequence in shown],
        curve_of=_curve_of,
        columns_of=lambda rows: max((row.tiles for row in rows), key=len),  # a clip's last frame has no optical flow
        statistics=statistics,
        wheel=jpeg_data_uri(flow_wheel(_WHEEL_SIDE), height=_WHEEL_SIDE),
    )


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
