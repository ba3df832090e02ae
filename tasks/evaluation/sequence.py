"""Scores one annotated sequence or still image.

The label-free scores are those of the predictor's masks, exactly as ``gwm segment`` writes them. For comparison with
the papers, other sets of segments ("groupings") are scored as the foreground too::

    pass 1  predictions + annotations -> label-free scores, and a table of J for every frame and grouping
            table -> the grouping that each other foreground choice takes in each frame
    pass 2  frames + annotations -> scores of those groupings, refined like the predictor's masks
"""

from __future__ import annotations

import time
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import groupby, repeat
from typing import get_args

import numpy as np
import torch
from numpy.typing import NDArray
from torch import Tensor
from torch.nn import functional as F

from model.foreground.choose import ForegroundRule, SegmentRoles, choose_grouping, foreground_of_two, group_mask
from model.foreground.evidence import ClipEvidence, all_groupings, grouping_masks
from model.foreground.merging import FeatureSource, merge_segments
from model.metrics.image import f_beta_above, score_image, thresholds
from model.metrics.video import boundary_accuracy, region_similarity
from model.threads import mapped
from model.types import Segmentation
from model.video.chunk import ChunkResult
from model.video.flow import FrameBatch
from model.video.predictor import VideoPredictor
from model.video.refinement import View, with_neighbours
from model.video.spool import ProbabilitySpool
from tasks.evaluation.benchmarks.types import BenchmarkSequence
from tasks.evaluation.page import PictureRow, draw_frames
from tasks.evaluation.scores import (
    BORDER_RULE,
    GROUND_TRUTH_PER_FRAME,
    GROUND_TRUTH_PER_IMAGE,
    LABEL_FREE,
    ONE_SEGMENT,
    ORACLE_PER_CLIP,
    ORACLE_PER_FRAME,
    ORACLE_PER_IMAGE,
    FrameScores,
    SequenceScores,
)
from tasks.prediction.clips import footage_clip, predict_clip, segment_chunks
from tasks.training.adaptation import AdaptationRecord


@dataclass(frozen=True, kw_only=True)
class SequenceResult:
    """A worker's result for one sequence: scores, pictures (worst frame first) and the test-time adaptation, if any."""

    scores: SequenceScores
    rows: tuple[PictureRow, ...]
    adaptation: AdaptationRecord | None = None


def evaluate_sequence(
    predictor: VideoPredictor,
    sequence: BenchmarkSequence,
    *,
    features: FeatureSource | None = None,
    num_pictured: int = 4,
) -> SequenceResult:
    """Score a sequence, whose annotations have passed ``check_annotations``, under every foreground choice.

    Args:
        predictor: makes the masks.
        sequence: a video or a still image.
        features: by which segments are merged into two groups for the papers' protocol; None takes the network's own.
        num_pictured: number of frames to draw for the report, besides the middle one; 0 draws none.
    """
    started = time.monotonic()
    first = _FirstPass(predictor, sequence, features)
    seconds = time.monotonic() - started
    roles = predictor.networks.roles
    table = np.stack(first.table)
    groupings = all_groupings(first.segments.frame_shape[0])
    label_free = np.array([groupings.index(chunk.grouping.segments) for chunk in first.chunks])
    merged = first.merged_groups()
    chosen = choose_groupings(table, label_free, merged)
    if roles is not None and roles.object_segment is not None:
        chosen[ONE_SEGMENT] = np.full(len(table), groupings.index((roles.object_segment,)))
    if first.is_still:
        chosen = choices_in_still(chosen, merged, _upsample(first.segments[0], first.size))
    scores = SequenceScores(
        name=sequence.name,
        num_frames=first.num_frames,
        size=first.size,
        frames=tuple(first.frames),
        foreground=first.chunks[0].grouping.segments,
        rule=first.chunks[0].grouping.rule,
        choices=_score_choices(predictor, sequence, first, chosen),
        rules=_score_rules_by_chunk(first.chunks, table, roles),
        seconds=seconds,
        category=sequence.category,
    )
    rows = draw_frames(predictor, sequence, scores, first.segments, first.mask, num_pictured) if num_pictured else ()
    return SequenceResult(scores=scores, rows=rows)


class _FirstPass:
    """Runs the predictor. ``frames``, ``chunks``, ``segments``, ``scores`` and ``table`` cover the annotated frames."""

    def __init__(self, predictor: VideoPredictor, sequence: BenchmarkSequence, features: FeatureSource | None) -> None:
        self._features = features
        self._device = predictor.networks.device
        self.is_still = sequence.footage.kind == "image"
        self.num_frames = 0
        self.size = (0, 0)
        self.frames = list[int]()
        self.chunks = list[ChunkResult]()
        self.segments = ProbabilitySpool()
        self.scores = list[FrameScores]()
        self.table = list[NDArray[np.float64]]()
        self._masks = list[NDArray[np.uint8]]()
        self._merged = list[tuple[int, int]]()
        if self.is_still:  # decoded in this process: a confined process per image would take longer than the network
            images = list(sequence.frames())
            predictions = predictor.render([predictor.segment_chunk(images, on_batch=self._merge)], images)
        else:
            clip = footage_clip(sequence.footage)
            pairs = predict_clip(predictor, clip, segment_chunks(predictor, clip, on_batch=self._merge))
            predictions = (prediction for _, prediction in pairs)
        for index, prediction in enumerate(predictions):
            self.num_frames = index + 1
            self.size = (prediction.mask.shape[0], prediction.mask.shape[1])
            if (annotation := _read_annotation(sequence, index)) is None:
                continue
            truth, valid = annotation
            foreground = prediction.chunk.grouping.segments
            masks = grouping_masks(_upsample(prediction.segments, self.size)[None])[0]
            if predictor.config.refinement is None:  # differs only by the tracks that the predictor removed
                masks[all_groupings(len(prediction.segments)).index(foreground)] = torch.from_numpy(prediction.mask)
            self.table.append(region_similarity(masks & valid, truth.expand(masks.shape)).numpy())
            self.scores.append(self.score(foreground, prediction.soft_mask, truth, valid))
            self.frames.append(index)
            self.chunks.append(prediction.chunk)
            self.segments.extend([prediction.segments])
            self._masks.append(np.packbits(prediction.mask, axis=1))

    def mask(self, row: int) -> NDArray[np.bool_]:
        """Return the predictor's mask of an annotated frame."""
        return np.unpackbits(self._masks[row], axis=1, count=self.size[1]).astype(bool)

    def merged_groups(self) -> NDArray[np.int64] | None:
        """Return the two merged groups [t, 2] of each annotated frame, or of the segmented frame before it."""
        rows = [frame * len(self._merged) // self.num_frames for frame in self.frames]
        return np.array(self._merged)[rows] if self._merged else None

    def score(self, group: tuple[int, ...], soft: Tensor, annotation: Tensor, valid: Tensor) -> FrameScores:
        """Score the ``valid`` pixels of a soft mask by the measures of videos or of still images."""
        mask = (soft > 0.5) & valid
        curve = None
        if self.is_still:
            measures = score_image(soft, annotation)
            curve = f_beta_above(soft, annotation, thresholds(soft.dtype, soft.device)).cpu().numpy()
        else:
            measures = {
                "J": float(region_similarity(mask, annotation)),
                "F": float(boundary_accuracy(mask, annotation)),
            }
        counts = (int((mask & annotation).count_nonzero()), int((mask ^ annotation).count_nonzero()))
        return FrameScores(segments=group, measures=measures, both_empty=not any(counts), f_curve=curve, counts=counts)

    @torch.no_grad()
    def _merge(self, batch: FrameBatch, segmentation: Segmentation) -> None:
        """Merge the segments of each frame into two groups by spectral clustering; more than two need features."""
        soft = segmentation.probabilities
        features = segmentation.features
        if self._features is not None and segmentation.num_segments > 2:
            images = batch.image_tensor(self._device).float()
            features = self._features(images, segmentation, batch.flow_tensor(self._device))
        if features is None and segmentation.num_segments > 2:
            return
        groupings = all_groupings(segmentation.num_segments)
        for labels in merge_segments(soft, soft if features is None else features).tolist():
            groups = (tuple(index for index, label in enumerate(labels) if label is side) for side in (True, False))
            first, second = (groupings.index(group) for group in groups)
            self._merged.append((first, second))


def choose_groupings(
    table: NDArray[np.float64], label_free: NDArray[np.int64] | int, merged: NDArray[np.int64] | None
) -> dict[str, NDArray[np.int64]]:
    """Return the grouping that each foreground choice takes in each frame.

    Args:
        table: J [t, g] of each grouping in each frame, without NaN.
        label_free: the predictor's grouping, for all frames or for each.
        merged: the two groups [t, 2] from spectral merging; None without features.
    """
    num_frames = len(table)
    chosen = {LABEL_FREE: np.full(num_frames, label_free, dtype=np.int64)}
    if merged is not None:
        scores = np.take_along_axis(table, merged, axis=1)
        chosen[GROUND_TRUTH_PER_FRAME] = merged[np.arange(num_frames), scores.argmax(1)]
    chosen[ORACLE_PER_CLIP] = np.full(num_frames, int(table.mean(0).argmax()), dtype=np.int64)
    chosen[ORACLE_PER_FRAME] = table.argmax(1).astype(np.int64)
    return chosen


def choices_in_still(
    chosen: Mapping[str, NDArray[np.int64]], merged: NDArray[np.int64] | None, soft: Tensor
) -> dict[str, NDArray[np.int64]]:
    """Convert the foreground choices of a clip into those of a still image, and add GWM's border rule.

    ``merged`` holds the two merged groups, or None without features. ``soft`` holds the segments [k, H, W].
    """
    found = {choice: chosen[choice] for choice in (LABEL_FREE, ONE_SEGMENT) if choice in chosen}
    if merged is not None:
        masks = [group_mask(soft, all_groupings(len(soft))[group]) for group in merged[0]]
        found[BORDER_RULE] = merged[:, foreground_of_two(torch.stack(masks))]
        found[GROUND_TRUTH_PER_IMAGE] = chosen[GROUND_TRUTH_PER_FRAME]
    return {**found, ORACLE_PER_IMAGE: chosen[ORACLE_PER_FRAME]}


def score_rules(
    evidence: ClipEvidence, table: NDArray[np.float64], roles: SegmentRoles | None = None
) -> dict[str, tuple[float, ...]]:
    """Return J of each frame under every label-free selection rule for which there is evidence.

    ``table`` holds J [t, g] of every grouping. These numbers only compare the rules; they decide nothing.
    """
    if not evidence.num_frames:
        return {}  # the method defines its foreground
    groupings = all_groupings(evidence.num_segments)
    roles = roles and replace(roles, rule=None)
    chosen = {rule: choose_grouping(evidence, rule, roles) for rule in get_args(ForegroundRule)}
    return {
        rule: tuple(table[:, groupings.index(grouping.segments)].tolist())
        for rule, grouping in chosen.items()
        if grouping.rule == rule  # otherwise it fell back to another rule, which has its own entry
    }


def _score_rules_by_chunk(
    chunks: Sequence[ChunkResult], table: NDArray[np.float64], roles: SegmentRoles | None
) -> dict[str, tuple[float, ...]]:
    rows_by_chunk = groupby(range(len(chunks)), chunks.__getitem__)
    parts = [score_rules(chunk.evidence, table[list(rows)], roles) for chunk, rows in rows_by_chunk]
    common = [rule for rule in parts[0] if all(rule in part for part in parts)]
    return {rule: tuple(j for part in parts for j in part[rule]) for rule in common}


def _score_choices(
    predictor: VideoPredictor, sequence: BenchmarkSequence, first: _FirstPass, chosen: Mapping[str, NDArray[np.int64]]
) -> dict[str, tuple[FrameScores, ...]]:
    """Score the chosen groupings. Where a choice takes the predictor's grouping, it gets the predictor's score."""
    groupings = all_groupings(first.segments.frame_shape[0])
    refinement = predictor.config.refinement
    scored = [{scores.segments: scores} for scores in first.scores]
    missing = [{groupings[each[row]] for each in chosen.values()} - set(known) for row, known in enumerate(scored)]
    rows = {frame: row for row, frame in enumerate(first.frames) if missing[row]}

    def work() -> Iterator[tuple[int, tuple[int, ...], Tensor, View | None]]:
        views = with_neighbours(sequence.frames()) if refinement and rows else repeat(None)
        for frame, view in zip(range(max(rows, default=-1) + 1), views, strict=False):
            if frame in rows:
                soft = _upsample(first.segments[rows[frame]], first.size)
                yield from ((frame, group, group_mask(soft, group), view) for group in missing[rows[frame]])

    def score(item: tuple[int, tuple[int, ...], Tensor, View | None]) -> tuple[int, FrameScores]:
        frame, group, soft, view = item
        soft = soft if view is None else predictor.refine(view, soft)
        annotation = _read_annotation(sequence, frame)
        assert annotation is not None  # the first pass scored this frame
        return rows[frame], first.score(group, soft, *annotation)

    for row, scores in mapped(score, work(), torch.get_num_threads()):
        scored[row][scores.segments] = scores
    return {
        choice: tuple(known[groupings[grouping]] for known, grouping in zip(scored, by_frame, strict=True))
        for choice, by_frame in chosen.items()
    }


def _read_annotation(sequence: BenchmarkSequence, frame: int) -> tuple[Tensor, Tensor] | None:
    """Return the true mask of a frame and the pixels that are scored; None if no pixel is."""
    if (annotation := sequence.annotation(frame)) is None:
        return None
    ignored = sequence.ignored(frame)
    valid = np.ones_like(annotation) if ignored is None else ~ignored
    return (torch.from_numpy(annotation & valid), torch.from_numpy(valid)) if valid.any() else None


def _upsample(segments: Tensor, size: tuple[int, int]) -> Tensor:
    return F.interpolate(segments[None], size=size, mode="bilinear", align_corners=False)[0]
