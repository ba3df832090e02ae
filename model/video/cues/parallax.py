"""Tells objects that move from near, stationary ones, which a travelling camera also sees slide over the background.

A stationary point stays on its epipolar line, and moves like the scenery that it stands on or is attached to.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from itertools import pairwise

import cv2
import numpy as np
from jaxtyping import Bool

from model.masks.regions import regions_in
from model.masks.shapes import Ids, Image
from model.video.registration import CameraStep, Grey, Homography, Points, grid_corners, transformed

_NUM_SCENE_POINTS = 300
_NUM_OBJECT_POINTS = 16
_NUM_NEIGHBOURS = 16
_NUM_ATTACHED = 3  # neighbours that must move like a point for it to belong to the scenery
_TOLERANCE = 0.05  # of an object's size: large objects have more parallax within them, and false corners on their edges
_ROUND_TRIP_PX = 1.0


def independence(
    images: Sequence[Image], steps: Sequence[CameraStep], ids: Ids, wanted: Collection[int]
) -> dict[int, float]:
    """Return how far some objects of the first image move until the last, in multiples of what parallax explains.

    This is the geometric mean of two distances, each relative to its usual value in the scene: from the epipolar line,
    and from the motion of the neighbouring scenery. An object whose corners cannot be tracked is left out.

    Args:
        images: consecutive frames.
        steps: the camera's motion between them.
        ids: all objects of the first frame.
        wanted: the ids of those to test.
    """
    if not (objects := {number: region for number, region in regions_in(ids).items() if number in wanted}):
        return {}
    greys = [cv2.cvtColor(image, cv2.COLOR_RGB2GRAY) for image in images]
    scene = grid_corners(greys[0], _NUM_SCENE_POINTS)
    columns, rows = scene.astype(int).T
    points = {0: scene[cv2.dilate(ids, np.ones((9, 9), np.uint8))[rows, columns] == 0]}
    for number, region in objects.items():
        inside = region.mask.view(np.uint8)
        corners = cv2.goodFeaturesToTrack(greys[0][region.box], _NUM_OBJECT_POINTS, 0.05, 2, mask=inside)
        if corners is not None:
            points[number] = corners[:, 0] + (region.left, region.top)
    if len(points) == 1:
        return {}
    starts = np.concatenate(list(points.values()), dtype=np.float32)
    ends, residuals, is_tracked = _trajectories(greys, steps, starts)
    owners = np.where(is_tracked, np.repeat(list(points), [len(each) for each in points.values()]), -1)
    is_scene = owners == 0
    if is_scene.sum() < _NUM_NEIGHBOURS:
        return {}
    off_plane_px = np.linalg.norm(residuals, axis=1)
    off_line_px = off_plane_px  # a flat scene may have no fundamental matrix
    if (fundamental := cv2.findFundamentalMat(starts[is_scene], ends[is_scene], cv2.FM_LMEDS)[0]) is not None:
        lines = cv2.computeCorrespondEpilines(starts[:, None], 1, fundamental)[:, 0]
        off_line_px = np.abs((lines[:, :2] * ends).sum(1) + lines[:, 2])
    usual_px = np.quantile([off_line_px[is_scene], off_plane_px[is_scene]], 0.75, axis=1)
    scores = {}
    for number in np.unique(owners[owners > 0]).tolist():
        is_own = owners == number
        nearest = np.linalg.norm(starts[is_scene, None] - starts[is_own], axis=2).min(1).argsort()[:_NUM_NEIGHBOURS]
        differences_px = np.linalg.norm(residuals[is_scene][nearest, None] - residuals[is_own], axis=2)
        own_px = np.median([off_line_px[is_own], np.sort(differences_px, 0)[_NUM_ATTACHED - 1]], 1)
        scores[number] = float(np.prod(own_px / (usual_px + _TOLERANCE * objects[number].area ** 0.5)) ** 0.5)
    return scores


def _trajectories(
    greys: Sequence[Grey], steps: Sequence[CameraStep], starts: Points
) -> tuple[Points, Points, Bool[np.ndarray, " n"]]:
    """Return where points end, how far that is from where the homographies take them, and which were never lost."""
    ends = expected = starts
    is_tracked = np.ones(len(starts), bool)
    for (before, after), step in zip(pairwise(greys), steps, strict=True):
        moved, is_found = _tracked(before, after, ends, step.homography)
        back, has_returned = _tracked(after, before, moved, np.linalg.inv(step.homography))
        is_tracked &= is_found & has_returned & (np.linalg.norm(back - ends, axis=1) < _ROUND_TRIP_PX)
        ends = moved
        expected = transformed(expected, step.homography)
    return ends, ends - expected, is_tracked


def _tracked(before: Grey, after: Grey, points: Points, guess: Homography) -> tuple[Points, Bool[np.ndarray, " n"]]:
    moved, is_found, _ = cv2.calcOpticalFlowPyrLK(
        before,
        after,
        points,
        transformed(points, guess).astype(np.float32),
        winSize=(9, 9),
        maxLevel=2,
        criteria=(cv2.TERM_CRITERIA_COUNT | cv2.TERM_CRITERIA_EPS, 10, 0.02),
        flags=cv2.OPTFLOW_USE_INITIAL_FLOW,
    )
    return moved, is_found[:, 0] > 0
