"""Verifies what background subtraction finds before a moving camera, track by track."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass
from itertools import pairwise
from typing import NamedTuple

import cv2
import numpy as np
import torch
from jaxtyping import Bool, Float
from torch import Tensor

from model.masks.regions import Region, regions_in
from model.masks.shapes import Ids, Image
from model.masks.soft import crop_mask
from model.video.batching import in_parallel, on_device
from model.video.camera import CameraMotion
from model.video.chunk import Chunk, ChunkMasks, Networks, frames_in
from model.video.cues.objectness import crop_objectness
from model.video.registration import CameraStep, Grey, Homography, Points, grid_corners, transformed
from model.video.tracking.identities import ChunkTracks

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

    A travelling camera also sees near, stationary objects slide over the background. But they stay on their epipolar
    line, and move like the scenery that they stand on. The result is the geometric mean of both distances, each
    relative to its usual value in the scene. An object whose corners cannot be tracked is left out.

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


_WINDOW_SECONDS = 0.25  # over which parallax is tested; a track needs two such windows
_CROP_TIMES = (0.25, 0.5, 0.75)  # in fractions of a track
_CROP_ENLARGEMENT = 1.6
_MIN_CROP_PX = 20
_MIN_CONFIDENCE = 0.72  # the network's mean probability; it is less sure of what parallax causes
_SURE_CONFIDENCE = 0.88  # such a track need not look like anything known, as in thermal footage
_BLUR = np.ones((9, 9), np.uint8)  # how far a coarse mask reaches beyond its object
_COPY = 0.88  # of a coarse region that must lie so near to small objects for them to replace it
_RIM = np.ones((3, 3), np.uint8)


class _Sighting(NamedTuple):
    frame: int
    region: Region
    known_fraction: float
    """How much of the region the other cues have found."""


@dataclass(frozen=True, kw_only=True)
class SmallObjects:
    """Keeps those tracks of a moving camera's background subtraction that are moving objects.

    The plate reveals distant players and runners, which optical flow and DINOv2's patches do not resolve. It also marks
    captions and whatever shows parallax. So a track must lie on the other cues' masks, or else move against the
    scene's geometry and look like an object, unless the network is sure of it.
    """

    max_area: float = 0.015
    """Tracks that usually cover more than this fraction of the frame are left to the other cues."""
    min_independence: float = 0.9
    """A track must move by this multiple of what parallax explains, for a quarter of its time."""
    min_objectness: float = 0.27
    """Its least mean objectness in three crops."""

    def select(
        self, chunk: Chunk, followed: ChunkMasks, tracks: ChunkTracks, known: ChunkMasks, networks: Networks
    ) -> Iterator[Float[Tensor, "h w"]]:
        """Yield the masks of ``followed`` without the tracks that fail. ``known`` has the masks of the other cues."""
        seen = defaultdict[int, list[_Sighting]](list)
        for frame, (ids, soft) in enumerate(zip(tracks.ids, known.masks.groups(), strict=True)):
            for number, each in regions_in(ids).items():
                seen[number].append(_Sighting(frame, each, float((soft.numpy()[each.box][each.mask] > 0.5).mean())))
        max_area_px = self.max_area * followed.camera.num_pixels
        small = {number for number in seen if np.median([each.region.area for each in seen[number]]) <= max_area_px}
        kept = {number for number in small if np.mean([each.known_fraction for each in seen[number]]) > 0.5}
        candidates = {number for number in small - kept if tracks.confidence[number] >= _MIN_CONFIDENCE}
        moving = self._moving(followed.camera, tracks, candidates, chunk.frame_rate)
        kept.update(number for number in moving if tracks.confidence[number] >= _SURE_CONFIDENCE)
        moving = [number for number in moving if number not in kept]
        scores = on_device(lambda n: _objectness(chunk, seen[n], ids.shape, networks), moving, networks.device)
        kept.update(number for number, score in zip(moving, scores, strict=True) if score >= self.min_objectness)
        is_kept = np.isin(np.arange(max(seen, default=0) + 1), list(kept)).view(np.uint8)
        for ids, soft in zip(tracks.ids, followed.masks.groups(), strict=True):
            yield soft * torch.from_numpy(cv2.dilate(is_kept[ids], _RIM))

    def _moving(self, camera: CameraMotion, tracks: ChunkTracks, candidates: set[int], frame_rate: float) -> list[int]:
        length = max(2, frames_in(_WINDOW_SECONDS, frame_rate))
        windows = (
            (
                each.images[start : start + length + 1],
                each.steps[start : start + length],
                tracks.ids[each.frames[start]],
            )
            for each in camera.stretches
            for start in range(1, len(each.steps) - length + 1, length)
        )
        scores = defaultdict[int, list[float]](list)
        for found in in_parallel(lambda window: independence(*window, candidates), windows):
            for number, score in found.items():
                scores[number].append(score)
        return [
            n
            for n, each in scores.items()
            if len(each) > 1 and sorted(each)[~max(1, len(each) // 4)] >= self.min_independence
        ]


def _objectness(chunk: Chunk, sightings: Sequence[_Sighting], size: tuple[int, ...], networks: Networks) -> float:
    scores = []
    for time in _CROP_TIMES:
        frame, region, _ = sightings[int(time * len(sightings))]
        limits = np.array(size[::-1])
        sides = np.minimum(max(_MIN_CROP_PX, _CROP_ENLARGEMENT * max(region.mask.shape)), limits)
        corner = np.clip(region.centre - sides / 2, 0, limits - sides)
        roi = torch.tensor([*(corner / limits), *((corner + sides) / limits)])
        mask = np.zeros(size, np.float32)
        mask[region.box] = region.mask
        objectness = crop_objectness(chunk.images[frame], roi, networks)
        weights = crop_mask(torch.from_numpy(mask), roi, objectness.shape)
        scores.append(float((objectness * weights).sum() / weights.sum()))
    return float(np.mean(scores))


def with_small_objects(coarse: Float[Tensor, "h w"], small: Float[Tensor, "h w"]) -> Float[Tensor, "h w"]:
    """Return the union of both masks, without the blurred copies of the small objects that the coarse one holds."""
    if not (is_small := small.numpy() > 0.5).any():
        return coarse
    labels = cv2.connectedComponents((coarse.numpy() > 0.5).view(np.uint8))[1]
    is_near = cv2.dilate(is_small.view(np.uint8), _BLUR)
    is_copy = np.bincount(labels.ravel(), is_near.ravel()) > _COPY * np.bincount(labels.ravel())
    return torch.maximum(coarse * torch.from_numpy(~is_copy[labels]), small)
