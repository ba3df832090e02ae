"""Scores the label maps of one clip against its annotations."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace

import cv2
import numpy as np
import torch
from numpy.typing import NDArray
from scipy.optimize import linear_sum_assignment
from trackeval.metrics import HOTA, Identity

from benchmarks.scoreboard.clips import SETS_WITH_BOXES, SETS_WITH_TRACKS, SETS_WITHOUT_OBJECTS, Clip, video_rate
from model.metrics.tracking import renumbered
from model.metrics.video import boundary_accuracy, counted_scores
from model.video.tracking.steady_boxes import steady_boxes
from tasks.evaluation.davis17 import score_objects
from tasks.evaluation.mot import frame_overlaps, parse_boxes
from tasks.segmentation.objects import object_boxes

LabelMaps = Sequence[NDArray[np.integer]]
Mask = NDArray[np.bool_]
Scores = dict[str, list[float]]
"""By measure, the headline first: one value for the clip, or one per object or track. A set's score is their mean."""

FALSE_ALARMS = "frames with a mask"
_MIN_TRACK_FRAMES = 8
_MIN_TRACK_PIXELS = 40


def score(clip: Clip, found: LabelMaps) -> Scores:
    if clip.set in SETS_WITHOUT_OBJECTS:
        return {FALSE_ALARMS: [float(np.mean([ids.any() for ids in found]))]}
    if clip.set in SETS_WITH_TRACKS:
        return score_tracks(clip.annotation_files()[0].read_text(), found, video_rate(clip.files()[0]))
    if clip.set in SETS_WITH_BOXES:
        return score_detections(clip.annotation_files()[0].read_text(), found)
    if clip.set == "moving-targets":
        return score_target(clip.annotation_files()[0].read_text(), found)
    if clip.set == "moving-objects":
        return score_sparse_objects(clip.masks(), found)
    if clip.set == "long-recordings":
        return score_sparse_masks(clip.masks(), found)
    annotated = list(clip.masks().values())
    if clip.set == "davis-objects":
        return {"J per object": [each.J.mean for each in score_objects(np.stack(found), np.stack(annotated))]}
    pairs = [(ids > 0, truth > 127) for ids, truth in zip(found, annotated, strict=True)]
    scores = {"J": [_mean_by_gwm([_iou(*pair) for pair in pairs])]}
    if clip.set == "fixed-cameras":
        scores["J per track"] = score_derived_tracks([truth for _, truth in pairs], found)
    elif clip.set == "davis":
        scores["F"] = [_mean_by_gwm([float(boundary_accuracy(*map(torch.from_numpy, pair))) for pair in pairs])]
    return scores


def _iou(first: Mask, second: Mask) -> float:
    return np.count_nonzero(first & second) / max(1, np.count_nonzero(first | second))


def _mean_by_gwm(per_frame: Sequence[float]) -> float:
    return float(np.mean(counted_scores(per_frame, "gwm")))


def score_sparse_masks(annotated: Mapping[int, NDArray[np.uint8]], found: LabelMaps) -> Scores:
    """Return J over the frames that show an object, and CDnet's F-measure. Only the levels 0 and 255 are scored."""
    counts = np.array([np.bincount(truth[found[t] > 0], minlength=256)[[255, 0]] for t, truth in annotated.items()])
    right, extra = counts.T
    areas = np.array([np.count_nonzero(truth == 255) for truth in annotated.values()])
    return {
        "J": [float(np.mean(right[areas > 0] / (areas + extra)[areas > 0]))],
        "F-measure": [float(2 * right.sum() / (right + extra + areas).sum())],
    }


def score_sparse_objects(annotated: Mapping[int, NDArray[np.uint8]], found: LabelMaps) -> Scores:
    """Return J of the foreground, and the mean J of the objects, each with the one id that is matched to it."""
    truth = np.stack(list(annotated.values()))
    predicted = np.stack([found[frame] for frame in annotated])
    objects, ids = (np.unique(each[each > 0]) for each in (truth, predicted))
    table = np.reshape([_mean_iou(truth == a, predicted == b) for a in objects for b in ids], (len(objects), len(ids)))
    return {
        "J": [_mean_iou(truth > 0, predicted > 0)],
        "J per object": [float(table[linear_sum_assignment(-table)].sum() / len(objects))],
    }


def _mean_iou(first: Mask, second: Mask) -> float:
    """Average over the frames in which either mask has a pixel."""
    return float(np.mean([_iou(a, b) for a, b in zip(first, second, strict=True) if a.any() or b.any()]))


def score_target(annotations: str, found: LabelMaps) -> Scores:
    """Return the fraction of the frames in which a box has an IoU of 0.5 with that of the one annotated object."""
    frames = frame_overlaps(parse_boxes(annotations, "gt.txt"), map(object_boxes, found))
    return {"frames with the target": [float(np.mean([(iou >= 0.5).any() for _, _, iou in frames if len(iou)]))]}


def score_detections(annotations: str, found: LabelMaps, min_iou: float = 0.3) -> Scores:
    """Return F1, precision and recall of the objects' boxes, which are matched in each frame regardless of ids.

    A row whose mark is 0 is not missed, and the box that matches it is no false detection.
    """
    truth = parse_boxes(annotations, "gt.txt")
    matched = predicted = 0
    boxes = map(object_boxes, found)
    for frame, (_, _, iou) in enumerate(frame_overlaps(replace(truth, is_scored=truth.frames >= 0), boxes)):
        rows, columns = linear_sum_assignment(-iou)
        is_scored = truth.is_scored[truth.frames == frame][rows[iou[rows, columns] >= min_iou]]
        matched += np.count_nonzero(is_scored)
        predicted += iou.shape[1] - np.count_nonzero(~is_scored)
    annotated = np.count_nonzero(truth.is_scored)
    return {
        "F1": [float(2 * matched / (annotated + predicted))],
        "precision": [float(matched / max(1, predicted))],
        "recall": [float(matched / annotated)],
    }


def score_tracks(annotations: str, found: LabelMaps, frame_rate: float) -> Scores:
    """Return TrackEval's scores of the boxes of ``mot.txt``, given the text of ``gt.txt``."""
    boxes = steady_boxes(map(object_boxes, found), [frame / frame_rate for frame in range(len(found))])
    frames, annotated, predicted = renumbered(list(frame_overlaps(parse_boxes(annotations, "gt.txt"), boxes)))
    sequence = dict(zip(("gt_ids", "tracker_ids", "similarity_scores"), zip(*frames, strict=True), strict=True))
    sequence |= {"num_gt_ids": len(annotated), "num_gt_dets": annotated.sum()}
    sequence |= {"num_tracker_ids": len(predicted), "num_tracker_dets": predicted.sum()}
    results = HOTA().eval_sequence(sequence) | Identity({"PRINT_CONFIG": False}).eval_sequence(sequence)
    return {measure: [float(np.mean(results[measure]))] for measure in ("HOTA", "DetA", "AssA", "IDF1")}


@dataclass(eq=False)
class _Track:
    """Masks by frame index. A track that begins with a merge or ends with a split holds several objects."""

    is_group: bool
    masks: dict[int, Mask] = field(default_factory=dict)


def score_derived_tracks(annotated: Sequence[Mask], found: LabelMaps) -> list[float]:
    """Return the mean IoU of each track in binary annotations with the predicted id that is matched to it."""
    tracks = [t for t in _follow_components(annotated) if not t.is_group and len(t.masks) >= _MIN_TRACK_FRAMES]
    num_ids = max(len(tracks), *(int(ids.max()) for ids in found)) + 1
    areas = [np.bincount(ids.ravel(), minlength=num_ids) for ids in found]
    iou = np.zeros((len(tracks), num_ids))
    for row, track in zip(iou, tracks, strict=True):
        for frame, mask in track.masks.items():
            shared = np.bincount(found[frame][mask], minlength=num_ids)
            row += shared / (areas[frame] + shared.sum() - shared) / len(track.masks)
    return iou[:, 1:][linear_sum_assignment(-iou[:, 1:])].tolist()


def _follow_components(masks: Sequence[Mask]) -> list[_Track]:
    """Follow each connected component for as long as it and one component of the next frame overlap only each other."""
    tracks = list[_Track]()
    active = list[_Track]()
    for frame, mask in enumerate(masks):
        closed = cv2.morphologyEx(mask.astype(np.uint8), cv2.MORPH_CLOSE, np.ones((3, 3), np.uint8))
        labels = cv2.connectedComponents(closed)[1] * mask
        large = np.flatnonzero(np.bincount(labels.ravel())[1:] >= _MIN_TRACK_PIXELS) + 1
        children = {track: set(large) & set(np.unique(labels[track.masks[frame - 1]])) for track in active}
        for track, labels_below in children.items():
            track.is_group |= len(labels_below) > 1
        active = []
        for label in large:
            parents = [track for track, labels_below in children.items() if label in labels_below]
            if len(parents) != 1 or len(children[parents[0]]) != 1:
                tracks.append(_Track(is_group=len(parents) > 1))
                parents = tracks[-1:]
            parents[0].masks[frame] = labels == label
            active.append(parents[0])
    return tracks
