"""Pictures of a sequence's worst, middle and best frames for the evaluation report."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from itertools import chain, pairwise

import numpy as np
import torch
from numpy.typing import NDArray

from model.images import resize_flow
from model.masks.shapes import Image
from model.methods.base import FlowExplainer
from model.video.predictor import VideoPredictor
from model.video.spool import ProbabilitySpool
from tasks.evaluation.benchmarks.types import BenchmarkSequence
from tasks.evaluation.scores import LABEL_FREE, SequenceScores
from tasks.visualisation.pictures import flow_picture, jpeg_bytes, mask_picture, overlay, resized, segments_picture

PICTURE_HEIGHT = 168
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
    estimator = predictor.networks.flow_estimator
    if estimator is None:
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
