"""Runs a trained detector on frames, and turns its boxes and its foreground into the masks of objects."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import NamedTuple

import cv2
import numpy as np
import torch
from jaxtyping import Float

from model.masks.boxes import Box, Boxes, box_areas, box_iou, intersections
from model.masks.regions import Region
from model.masks.shapes import Ids, Image, Mask
from model.methods.detector import FrameDetector
from model.networks.foreground_network import CELL_PX, instances_in
from model.video.tracking.detection import Detections, appearances_of, decode_boxes, find_peaks

MIN_SCORE = 0.18
"""A weaker detection continues no track. The model's own threshold applies to the mean of a track."""

_MAX_DETECTIONS = 400
_SURE_SCORE = 0.3
_PART = 0.8  # a box that lies this far within a better one, or around it, shows the same object
_TRACKER_POWER = 0.55  # the tracker expects the higher scores of the instance network
_SAME_IOU = 0.3  # of a track's box with its detection
_PRIOR_SECONDS = 0.07  # a track's mean score counts this time as missed, which weakens brief ones
_PAD = 0.1  # of its sides, by which a mask may exceed its box
_NEIGHBOURS = np.ones((3, 3), np.uint8)


class DetectorOutput(NamedTuple):
    """The output of a detector for one frame. The boxes are sorted by their scores."""

    probability: Float[np.ndarray, "H W"]
    boxes: Boxes
    scores: Float[np.ndarray, " n"]

    @property
    def foreground(self) -> Mask:
        """The pixels of the objects that are sure enough to be reported."""
        return painted(self.probability, dict(enumerate(self.boxes[self.scores > _SURE_SCORE], 1))) > 0


@torch.inference_mode()
def find_objects(network: FrameDetector, pairs: Sequence[tuple[Image, Image]]) -> list[DetectorOutput]:
    """Run the network once on frames of one size, each with its plate."""
    device = network.detector_head.weight.device
    found = network.find(*(torch.from_numpy(np.stack(each)).to(device) for each in zip(*pairs, strict=True)))
    return list(map(read_output, found.logits.sigmoid().cpu(), found.cells.cpu()))


def read_output(probability: Float[torch.Tensor, "H W"], cells: Float[torch.Tensor, "6 h w"]) -> DetectorOutput:
    """Decode the boxes of a frame, without those that are weak or show a part of another."""
    heat, votes = decode_boxes(instances_in(cells))
    heat = np.sqrt(heat)
    peaks = heat[heat == cv2.dilate(heat, _NEIGHBOURS)]
    min_score = max(MIN_SCORE, float(np.sort(peaks)[-_MAX_DETECTIONS:][0]) if len(peaks) > _MAX_DETECTIONS else 0)
    boxes, scores = find_peaks(heat, CELL_PX * votes, min_score)
    boxes = boxes.clip(0, tuple(probability.shape)[::-1] * 2)
    areas = box_areas(boxes)
    is_part = np.triu(intersections(boxes, boxes) > _PART * np.minimum(areas[:, None], areas), 1).any(0)
    is_kept = ~is_part & (boxes[:, 2:] - boxes[:, :2] >= 1).all(1)
    return DetectorOutput(probability.numpy(), boxes[is_kept].astype(float), scores[is_kept].astype(float))


def as_detections(image: Image, found: DetectorOutput) -> Detections:
    """Return the input of the tracker. Each box is a part of its own, whatever the foreground there."""
    corners = np.hstack([np.floor(found.boxes[:, :2]), np.ceil(found.boxes[:, 2:])]).astype(int).tolist()
    return Detections(
        size=found.probability.shape,
        boxes=found.boxes,
        scores=found.scores**_TRACKER_POWER,
        appearances=appearances_of(image, found.probability > 0.5, found.boxes),
        parts=[Region(left, top, np.ones((bottom - top, right - left), bool)) for left, top, right, bottom in corners],
        votes={},
    )


def scores_of(boxes: Mapping[int, Box], detections: Detections) -> dict[int, float]:
    """Return the network's score for the box of each track: that of the detection which fits it best, or 0."""
    if not (boxes and len(detections.boxes)):
        return dict.fromkeys(boxes, 0.0)
    iou = box_iou(np.array([*boxes.values()]), detections.boxes)
    scores = detections.scores[iou.argmax(1)] ** (1 / _TRACKER_POWER) * (iou.max(1) > _SAME_IOU)
    return dict(zip(boxes, scores.tolist(), strict=True))


def track_score(total: float, seconds: float) -> float:
    """Return the score of a track, given the integral of ``scores_of`` over its duration."""
    return total / (seconds + _PRIOR_SECONDS)


def painted(probability: Float[np.ndarray, "H W"], boxes: Mapping[int, Box]) -> Ids:
    """Give the foreground in each box to its object, and a pixel in several boxes to the nearest centre.

    A box in which the foreground is weak gets the stronger half of it.
    """
    ids = np.zeros(probability.shape, np.uint16)
    nearest = np.full(probability.shape, np.inf, np.float32)
    rows, columns = (np.arange(0.5, side, dtype=np.float32) for side in probability.shape)
    for number, box in boxes.items():
        left, top, right, bottom = box.tolist()
        width = max(right - left, 1)
        height = max(bottom - top, 1)
        window = _span(top - _PAD * height, bottom + _PAD * height), _span(left - _PAD * width, right + _PAD * width)
        if not (values := probability[window]).size:
            continue
        across = (columns[window[1]] - (left + right) / 2) / width
        down = (rows[window[0], None] - (top + bottom) / 2) / height
        distance = np.square(across) + np.square(down)
        is_own = (values > 0.5 * values.max()) & (distance < nearest[window])
        ids[window][is_own] = number
        nearest[window][is_own] = distance[is_own]
    return ids


def within(probability: Float[np.ndarray, "H W"], ids: Ids) -> Float[np.ndarray, "H W"]:
    """Return a probability that exceeds 0.5 exactly on the objects, and keeps their soft edges."""
    is_object = ids > 0
    around = np.minimum(probability, 0.49) * cv2.dilate(is_object.view(np.uint8), _NEIGHBOURS)
    return np.where(is_object, np.maximum(probability, 0.6), around)


def _span(start: float, stop: float) -> slice:
    return slice(max(0, round(start)), max(0, round(stop)))
