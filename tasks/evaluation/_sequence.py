"""Scores and pictures of one annotated sequence: what a worker does.

::

    frames ------> soft segments of every frame, one label-free grouping for the clip
    annotations -> J of *every* grouping of the segments in every frame: a table [frames, groupings]
    table -------> which grouping each foreground choice takes in each frame (pure)
    frames ------> masks of the groupings that were taken, refined by a dense CRF where that is asked for
    annotations -> scores of these masks
"""

from __future__ import annotations

import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace
from itertools import chain, pairwise, repeat
from typing import get_args

import numpy as np
import torch
from numpy.typing import NDArray
from torch import Tensor
from torch.nn import functional as F

from model.foreground import (
    ClipEvidence,
    ForegroundRule,
    SegmentRoles,
    all_groupings,
    choose_grouping,
    group_mask,
    grouping_masks,
)
from model.foreground.merging import merge_segments
from model.metrics.image import f_beta_above, score_image, thresholds
from model.metrics.video import boundary_accuracy, region_similarity
from model.types import Segmentation
from tasks.evaluation._flow_pictures import flow_pictures
from tasks.evaluation._scores import (
    GROUND_TRUTH_PER_FRAME,
    LABEL_FREE,
    ONE_SEGMENT,
    ORACLE_PER_CLIP,
    ORACLE_PER_FRAME,
    FrameScores,
    SequenceScores,
)
from tasks.evaluation._stills import StillSegmenter, StillSegments, choices_in_still
from tasks.evaluation.benchmarks import BenchmarkSequence
from tasks.segmentation import ClipSegmenter, ClipSegments, MaskRefiner
from tasks.training.adaptation import AdaptationRecord
from tasks.visualisation.pictures import (
    Picture,
    jpeg_bytes,
    mask_picture,
    overlay,
    resized,
    segments_picture,
)

PICTURE_HEIGHT = 168


@dataclass(frozen=True, kw_only=True)
class PictureRow:
    """Pictures of one frame, JPEG by title, with its label-free scores by measure."""

    frame: int
    measures: Mapping[str, float]
    tiles: dict[str, bytes]


@dataclass(frozen=True, kw_only=True)
class SequenceResult:
    """What a worker hands back for one sequence; rows are worst frame first.

    adaptation: what was done to the model before; None where it was scored as it is.
    """

    scores: SequenceScores
    rows: tuple[PictureRow, ...]
    adaptation: AdaptationRecord | None = None


def evaluate_sequence(
    segmenter: ClipSegmenter | StillSegmenter,
    sequence: BenchmarkSequence,
    *,
    num_pictured: int = 4,
    refiner: MaskRefiner | None = None,
) -> SequenceResult:
    """Score one sequence or still image under every foreground choice, at the size of its annotations.

    refiner: refines the masks of all choices before they are scored; choices are made from masks as they are.
    The annotations must have passed ``check_annotations``.
    """
    merged: list[tuple[int, int]] = []

    def merge(_: int, segmentation: Segmentation) -> None:
        merged.extend(_merged_groupings(segmentation))

    started = time.monotonic()
    with segmenter.segment_clip(sequence.frames(), on_batch=merge) as segments:
        seconds = time.monotonic() - started
        frames = [index for index, files in enumerate(sequence.annotations[: segments.num_frames]) if files is not None]
        table = []
        for soft, annotation, _ in _annotated(sequence, segments):
            masks = grouping_masks(soft[None])[0]
            table.append(region_similarity(masks, annotation.expand(masks.shape)).numpy())
        looked_at = [frame * len(merged) // segments.num_frames for frame in frames]  # or the one before it
        groups = np.array(merged)[looked_at] if merged else None
        label_free = all_groupings(segments.evidence.num_segments).index(segments.grouping.segments)
        chosen = choose_groupings(np.stack(table), label_free, groups)
        if segmenter.roles is not None and (known := segmenter.roles.object_segment) is not None:
            chosen[ONE_SEGMENT] = np.full(len(frames), all_groupings(segments.evidence.num_segments).index((known,)))
        if isinstance(segmenter, StillSegmenter):
            chosen = choices_in_still(chosen, groups, soft)
        scores = SequenceScores(
            name=sequence.name,
            num_frames=segments.num_frames,
            size=(int(soft.shape[-2]), int(soft.shape[-1])),
            frames=tuple(frames),
            foreground=segments.grouping.segments,
            rule=segments.grouping.rule,
            choices=_score_choices(sequence, segments, chosen, refiner),
            rules=score_rules(segments.evidence, np.stack(table), segmenter.roles),
            seconds=seconds,
        )
        rows = _draw_worst(segmenter, sequence, segments, scores, num_pictured, refiner)
    return SequenceResult(scores=scores, rows=rows)


def choose_groupings(
    table: NDArray[np.float64], label_free: int, merged: NDArray[np.int64] | None
) -> dict[str, NDArray[np.int64]]:
    """Return which grouping each foreground choice takes in each frame.

    table: J [t, g] of each grouping in each frame; NaN is not allowed.
    label_free: the grouping that the clip's label-free rule chose.
    merged: the two groups [t, 2] that spectral merging made in each frame; None when there are no features.
    """
    num_frames = len(table)
    chosen = {LABEL_FREE: np.full(num_frames, label_free, dtype=np.int64)}
    if merged is not None:
        scores = np.take_along_axis(table, merged, axis=1)
        chosen[GROUND_TRUTH_PER_FRAME] = merged[np.arange(num_frames), scores.argmax(1)]
    chosen[ORACLE_PER_CLIP] = np.full(num_frames, int(table.mean(0).argmax()), dtype=np.int64)
    chosen[ORACLE_PER_FRAME] = table.argmax(1).astype(np.int64)
    return chosen


def score_rules(
    evidence: ClipEvidence, table: NDArray[np.float64], roles: SegmentRoles | None = None
) -> dict[str, tuple[float, ...]]:
    """Return J of each frame under every label-free rule that the evidence suffices for, whichever decided.

    Rules decide without annotations; comparing them needs annotations, so these numbers decide nothing.
    table: J [t, g] of every grouping in every annotated frame. roles: what the segments are for, if known.
    """
    if not evidence.num_frames:
        return {}  # the method defines its foreground
    groupings, roles = all_groupings(evidence.num_segments), roles and replace(roles, rule=None)
    chosen = {rule: choose_grouping(evidence, rule, roles) for rule in get_args(ForegroundRule)}
    return {
        rule: tuple(table[:, groupings.index(grouping.segments)].tolist())
        for rule, grouping in chosen.items()
        if grouping.rule == rule  # else it fell back to another rule, which has its own line
    }


def worst_frames(scores: Sequence[float], count: int) -> list[int]:
    """Return positions of low scores, worst first, at least an eighth of the sequence apart; then the best one.

    Neighbouring frames fail alike: the distance makes the pictures tell different things.
    """
    distance = max(1, len(scores) // 8)
    picked: list[int] = []
    for position in np.argsort(scores, kind="stable").tolist():
        if len(picked) < count - 1 and all(abs(position - other) >= distance for other in picked):
            picked.append(position)
    best = int(np.argmax(scores))
    return picked if best in picked else [*picked, best]


def _merged_groupings(segmentation: Segmentation) -> Iterator[tuple[int, int]]:
    """Yield the two merged groups of each frame as indices into ``all_groupings``; more than two need features."""
    features = segmentation.features
    if features is None and segmentation.num_segments > 2:
        return
    groupings, soft = all_groupings(segmentation.num_segments), segmentation.probabilities
    for labels in merge_segments(soft, soft if features is None else features).tolist():
        groups = (tuple(index for index, label in enumerate(labels) if label is side) for side in (True, False))
        first, second = (groupings.index(group) for group in groups)
        yield first, second


def _annotated(
    sequence: BenchmarkSequence,
    segments: ClipSegments | StillSegments,
    pictures: Iterable[Picture | None] = repeat(None),
) -> Iterator[tuple[Tensor, Tensor, Picture | None]]:
    """Yield soft segments [k, H, W], annotation [H, W] and picture of each annotated frame."""
    for index, picture in zip(range(segments.num_frames), pictures, strict=False):
        annotation = sequence.annotation(index)
        if annotation is not None:
            small = segments.probabilities(index)[None]
            soft = F.interpolate(small, size=annotation.shape, mode="bilinear", align_corners=False)[0]
            yield soft, torch.from_numpy(annotation).to(soft.device), picture


def _soft_masks(
    soft: Tensor, groups: Iterable[tuple[int, ...]], picture: Picture | None, refiner: MaskRefiner | None
) -> list[Tensor]:
    """Return how likely each pixel belongs to each group of segments, refined where there is a refiner."""
    masks = [group_mask(soft, group) for group in groups]
    if refiner is None or picture is None:
        return masks
    with ThreadPoolExecutor(refiner.num_threads) as pool:
        return [refined.to(soft.device) for refined in pool.map(refiner.soft_mask, repeat(picture), masks)]


def _score_choices(
    sequence: BenchmarkSequence,
    segments: ClipSegments | StillSegments,
    chosen: Mapping[str, NDArray[np.int64]],
    refiner: MaskRefiner | None,
) -> dict[str, tuple[FrameScores, ...]]:
    """Score the masks of the groupings that were chosen, frame by frame."""
    groupings = all_groupings(segments.evidence.num_segments)
    score = _score_still if isinstance(segments, StillSegments) else _score_frame
    scored: dict[str, list[FrameScores]] = {choice: [] for choice in chosen}
    pictures = sequence.frames() if refiner else repeat(None)
    for row, (soft, annotation, picture) in enumerate(_annotated(sequence, segments, pictures)):
        wanted = {groupings[by_frame[row]] for by_frame in chosen.values()}
        masks = _soft_masks(soft, wanted, picture, refiner)
        found = {group: score(group, mask, annotation) for group, mask in zip(wanted, masks, strict=True)}
        for choice, by_frame in chosen.items():
            scored[choice].append(found[groupings[by_frame[row]]])
    return {choice: tuple(frames) for choice, frames in scored.items()}


def _score_frame(group: tuple[int, ...], soft: Tensor, annotation: Tensor) -> FrameScores:
    mask = soft > 0.5
    return FrameScores(
        segments=group,
        measures={
            "J": float(region_similarity(mask, annotation)),
            "F": float(boundary_accuracy(mask, annotation)),
        },
        both_empty=not bool((mask | annotation).any()),
    )


def _score_still(group: tuple[int, ...], soft: Tensor, annotation: Tensor) -> FrameScores:
    return FrameScores(
        segments=group,
        measures=score_image(soft, annotation),
        both_empty=not bool(((soft > 0.5) | annotation).any()),
        f_curve=f_beta_above(soft, annotation, thresholds(soft.dtype, soft.device)).cpu().numpy(),
    )


def _draw_worst(
    segmenter: ClipSegmenter | StillSegmenter,
    sequence: BenchmarkSequence,
    segments: ClipSegments | StillSegments,
    scores: SequenceScores,
    count: int,
    refiner: MaskRefiner | None,
) -> tuple[PictureRow, ...]:
    """Draw the worst frames, the middle one and the best, holding a pair of frames at a time."""
    if count == 0:
        return ()
    order = worst_frames(scores.values("J", LABEL_FREE), count)
    if scores.middle not in order:
        order.insert(-1, scores.middle)
    wanted = {scores.frames[position]: position for position in order}
    rows: dict[int, PictureRow] = {}
    for index, (frame, following) in enumerate(pairwise(chain(sequence.frames(), [None]))):
        annotation = sequence.annotation(index) if index in wanted else None
        if frame is None or annotation is None:
            continue
        soft = F.interpolate(segments.probabilities(index)[None], size=frame.shape[:2], mode="bilinear")[0]
        (mask,) = _soft_masks(soft, [scores.foreground], frame, refiner)
        tiles = {"frame": frame}
        if isinstance(segmenter, ClipSegmenter) and following is not None:
            tiles |= flow_pictures(segmenter, frame, following)
        tiles["segments"] = segments_picture(segments.probabilities(index).cpu().numpy(), frame=frame)
        title = "label-free foreground" + (f", CRF {refiner.name}" if refiner else "")
        tiles[title] = overlay(frame, (mask > 0.5).cpu().numpy())
        tiles["annotation"] = mask_picture(annotation)
        rows[wanted[index]] = PictureRow(
            frame=index,
            measures=scores.choices[LABEL_FREE][wanted[index]].measures,
            tiles={title: jpeg_bytes(resized(tile, height=PICTURE_HEIGHT)) for title, tile in tiles.items()},
        )
    return tuple(rows[position] for position in order)
