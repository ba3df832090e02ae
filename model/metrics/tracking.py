"""HOTA (Luiten et al., IJCV 2021), IDF1 (Ristani et al., 2016) and MOTA (Bernardin and Stiefelhagen, 2008).

Where the papers leave a choice, such as how ties and thresholds are treated, the scores are those of TrackEval.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, fields
from typing import NamedTuple

import numpy as np
from jaxtyping import Float, Int
from scipy.optimize import linear_sum_assignment

MIN_IOU = 0.5
"""The IoU at which two boxes match in IDF1 and MOTA."""

_HOTA_THRESHOLDS = np.arange(0.05, 0.99, 0.05)
_EPSILON = float(np.finfo(float).eps)
_CONTINUATION_BONUS = 1000.0  # in MOTA, keeping the previous frame's match outweighs any IoU


class FrameOverlaps(NamedTuple):
    """The ids of a frame's annotated and predicted boxes, each unique in the frame, and the IoU of all pairs."""

    annotated: Int[np.ndarray, " m"]
    predicted: Int[np.ndarray, " n"]
    iou: Float[np.ndarray, "m n"]


@dataclass(frozen=True, kw_only=True)
class TrackingCounts:
    """The sums from which the scores follow. Adding the counts of sequences pools them, as MOTChallenge does.

    Attributes:
        num_annotated: Annotated boxes.
        num_predicted: Predicted boxes.
        hota_matches: True positives at each of HOTA's 19 IoU thresholds.
        association: The sum of those true positives' association scores.
        identity_matches: True positives when whole tracks are matched one to one.
        clear_matches: True positives when boxes are matched frame by frame.
        id_switches: Those whose predicted id differs from the annotated object's previous match.
    """

    num_annotated: int
    num_predicted: int
    hota_matches: Float[np.ndarray, " thresholds"]
    association: Float[np.ndarray, " thresholds"]
    identity_matches: int
    clear_matches: int
    id_switches: int

    def __add__(self, other: TrackingCounts) -> TrackingCounts:
        return TrackingCounts(**{f.name: getattr(self, f.name) + getattr(other, f.name) for f in fields(self)})

    def scores(self) -> dict[str, float]:
        """Return HOTA, DetA, AssA and IDF1, from 0 to 1, and MOTA, which is at most 1 and can be negative."""
        num_boxes = self.num_annotated + self.num_predicted
        detection = self.hota_matches / np.maximum(1, num_boxes - self.hota_matches)
        association = self.association / np.maximum(1, self.hota_matches)
        false_positives = self.num_predicted - self.clear_matches
        return {
            "HOTA": float(np.sqrt(detection * association).mean()),
            "DetA": float(detection.mean()),
            "AssA": float(association.mean()),
            "IDF1": 2 * self.identity_matches / max(1, num_boxes),
            "MOTA": (self.clear_matches - false_positives - self.id_switches) / max(1, self.num_annotated),
        }


def box_iou(first: Float[np.ndarray, "m 4"], second: Float[np.ndarray, "n 4"]) -> Float[np.ndarray, "m n"]:
    """Return the IoU of all pairs of boxes, given as left, top, width and height. Empty boxes have IoU 0."""
    starts = (first[:, None, :2], second[:, :2])
    ends = [box[:, :2] + box[:, 2:] for box in (first, second)]
    shared = (np.minimum(ends[0][:, None], ends[1]) - np.maximum(*starts)).clip(0).prod(-1)
    union = (ends[0][:, None] - starts[0]).prod(-1) + (ends[1] - starts[1]).prod(-1) - shared
    return np.divide(shared, union, out=np.zeros_like(shared), where=shared > 0)


def match_boxes(
    iou: Float[np.ndarray, "m n"], bonus: Float[np.ndarray, "m n"] | float = 0.0
) -> tuple[Int[np.ndarray, " k"], Int[np.ndarray, " k"]]:
    """Return rows and columns of the one-to-one matches that reach ``MIN_IOU`` and have the most IoU plus bonus."""
    gain = np.where(iou < MIN_IOU - _EPSILON, 0.0, iou + bonus)
    rows, columns = linear_sum_assignment(-gain)
    matched = gain[rows, columns] > 0
    return rows[matched], columns[matched]


def count_tracking(frames: Sequence[FrameOverlaps]) -> TrackingCounts:
    """Match the predicted to the annotated tracks of one sequence, which has at least one frame."""
    frames, annotated_lengths, predicted_lengths = renumbered(frames)
    lengths = np.add.outer(annotated_lengths, predicted_lengths).astype(float)
    frames = [frame for frame in frames if frame.iou.size]
    hota_matches, association = _hota(frames, lengths)
    clear_matches, id_switches = _clear(frames, len(annotated_lengths))
    overlapping = np.zeros(lengths.shape, int)
    for annotated, predicted, iou in frames:
        overlapping[np.ix_(annotated, predicted)] += iou >= MIN_IOU
    return TrackingCounts(
        num_annotated=int(annotated_lengths.sum()),
        num_predicted=int(predicted_lengths.sum()),
        hota_matches=hota_matches,
        association=association,
        identity_matches=int(overlapping[linear_sum_assignment(-overlapping)].sum()),
        clear_matches=clear_matches,
        id_switches=id_switches,
    )


def renumbered(
    frames: Sequence[FrameOverlaps],
) -> tuple[list[FrameOverlaps], Int[np.ndarray, " tracks"], Int[np.ndarray, " predictions"]]:
    """Number the tracks from 0; also return the number of boxes of each annotated and each predicted track."""
    annotated, annotated_lengths = np.unique(np.concatenate([f.annotated for f in frames]), return_counts=True)
    predicted, predicted_lengths = np.unique(np.concatenate([f.predicted for f in frames]), return_counts=True)
    numbered = [
        FrameOverlaps(annotated.searchsorted(f.annotated), predicted.searchsorted(f.predicted), f.iou) for f in frames
    ]
    return numbered, annotated_lengths, predicted_lengths


def _hota(
    frames: Sequence[FrameOverlaps], lengths: Float[np.ndarray, "tracks predictions"]
) -> tuple[Float[np.ndarray, " thresholds"], Float[np.ndarray, " thresholds"]]:
    """Return true positives and summed association scores; ``lengths`` has the boxes of each pair of tracks."""
    soft_matches = np.zeros_like(lengths)
    for annotated, predicted, iou in frames:
        competing = iou.sum(0) + iou.sum(1, keepdims=True) - iou
        soft_matches[np.ix_(annotated, predicted)] += iou / np.where(competing > _EPSILON, competing, np.inf)
    alignment = soft_matches / (lengths - soft_matches)
    matches = np.zeros((len(_HOTA_THRESHOLDS), *lengths.shape))
    for annotated, predicted, iou in frames:
        rows, columns = linear_sum_assignment(-alignment[np.ix_(annotated, predicted)] * iou)
        matches[:, annotated[rows], predicted[columns]] += iou[rows, columns] >= _HOTA_THRESHOLDS[:, None] - _EPSILON
    return matches.sum((1, 2)), (matches**2 / (lengths - matches)).sum((1, 2))


def _clear(frames: Sequence[FrameOverlaps], num_tracks: int) -> tuple[int, int]:
    """Return the true positives and id switches of CLEAR MOT."""
    latest, in_previous_frame = np.full((2, num_tracks), -1)  # the predicted id that each annotated track matched
    num_matches = num_switches = 0
    for annotated, predicted, iou in frames:
        rows, columns = match_boxes(iou, _CONTINUATION_BONUS * (in_previous_frame[annotated, None] == predicted))
        tracks = annotated[rows]
        ids = predicted[columns]
        num_matches += len(tracks)
        num_switches += int(np.count_nonzero((latest[tracks] >= 0) & (latest[tracks] != ids)))
        in_previous_frame[:] = -1
        latest[tracks] = in_previous_frame[tracks] = ids
    return num_matches, num_switches
