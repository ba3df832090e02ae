"""Scores instance networks on crowds that are pasted from a camera's objects."""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np

from model.masks.boxes import box_areas, box_iou
from model.networks.instance_network import InstanceNetwork
from model.video import TrackerConfig
from model.video.tracking.detection import detect
from model.video.tracking.identities import assign
from tasks._legacy.student.camera_crowds import camera_crowd
from tasks.footage.rendering.cameras import CameraObjects, Crowd

_NUM_SCORED = 150
_MIN_VISIBLE = 0.15  # of its box, for an object to count as missed


def detection_quality(networks: Sequence[InstanceNetwork], camera: CameraObjects) -> list[float]:
    """Score folded networks on the same pasted crowds, from 0 to 1.

    A crowd's score is the panoptic quality (Kirillov et al., 2019) of the boxes: their F1 at an IoU of 0.5, in which a
    match counts as its IoU. All crowds weigh the same, so a network cannot win by splitting single objects.
    """
    rng = np.random.default_rng(0)
    crowds = (camera_crowd(rng, camera) for _ in range(_NUM_SCORED))
    return [float(mean) for mean in np.mean([[_quality(each, crowd) for each in networks] for crowd in crowds], 0)]


def _quality(network: InstanceNetwork, crowd: Crowd) -> float:
    config = TrackerConfig()
    areas = np.bincount(crowd.ids[crowd.mask], minlength=len(crowd.boxes))[1:]
    found = detect(crowd.image, crowd.mask, network, config.min_area)
    iou = box_iou(crowd.boxes[1:], found.boxes[found.scores >= config.min_score])
    matches = assign(iou * (iou > 0.5))
    counts = areas > _MIN_VISIBLE * box_areas(crowd.boxes[1:])
    counts[list(matches)] = True
    return float(2 * sum(iou[pair] for pair in matches.items()) / max(1, counts.sum() + iou.shape[1]))
