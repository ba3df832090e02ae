"""Appearance proposes objects, and motion verifies them.

A head on DINOv2 marks whatever looks like an object in whole keyframes. Each such region is linked to the other
keyframes by the nearest neighbours of its patches, and kept if it moves there or here. A parked car matches itself in
the other keyframes, and not the similar car that drives, so it stays out.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from typing import NamedTuple, TypeVar

import cv2
import numpy as np
import torch
from jaxtyping import Bool, Float
from torch import Tensor
from torch.nn import functional as F

from model.masks.regions import components
from model.masks.resize import resize_area, resize_linear, resize_nearest
from model.masks.shapes import Image, Mask
from model.video.camera import CameraMotion
from model.video.change import OBJECT_CHANGE
from model.video.chunk import Chunk, Reference, frames_in
from model.video.flow import ChunkFlow
from model.video.registration import travels

_Item = TypeVar("_Item")

_MIN_KEYFRAMES = 6
_MAX_KEYFRAMES = 300
_MAX_REFERENCES = 24  # per keyframe
_MIN_CANDIDATE = 0.1  # a patch of a lower probability is not matched
_MIN_CHANGED = 0.25  # of a patch, for it to move
_MIN_FOLLOWED_AREA = 0.03  # of the frame
_ALWAYS = 0.85  # of a region's patches have a match, on average over the keyframes
# In patches:
_ROUND_TRIP = 2  # how far from a patch the match of its match may lie
_RIM = 0.75  # a region within this radius is merely the blurred rim of a mask


@dataclass(frozen=True, kw_only=True, eq=False)
class Proposal:
    """What the head sees in one keyframe, and what is known about the motion there."""

    logits: Float[np.ndarray, "h w"]
    is_known: Bool[np.ndarray, "h w"]
    """What the other cues have found."""
    is_sharp: bool = False
    """Whether they are the plate's, whose outlines are final."""
    is_close_up: bool = False
    """Whether an object fills the frame, and the other cues have taken it for the background."""
    is_candidate: Bool[np.ndarray, "rows columns"]
    patches: Reference
    """The candidates."""
    weak_motion: Float[np.ndarray, " n"]
    """Of each candidate; see ``weak_motion``."""

    @classmethod
    def of(
        cls,
        features: Float[Tensor, "c rows columns"],
        probability: Float[Tensor, "_h _w"],
        is_known: Bool[np.ndarray, "h w"],
        is_changed: Bool[np.ndarray, "_ _"],
        weak_motion: Float[np.ndarray, "h w"],
        logit_offset: float,
    ) -> Proposal:
        """Keep the features of the patches that may show an object.

        Change does not count in a region that touches a known object, where it is mostly smoke, spray or shadow.
        """
        grid = features.shape[1:]
        logits = resize_linear(probability.logit(1e-3).numpy() + logit_offset, is_known.shape)
        is_changed = resize_nearest(is_changed, is_known.shape) & _apart(logits > 0, is_known)
        known, changed = (resize_area(each.astype(np.float32), grid) for each in (is_known, is_changed))
        objectness = resize_area(1 / (1 + np.exp(-logits)), grid)
        is_candidate = (objectness > _MIN_CANDIDATE) | (known > 0.5)
        is_moving = (known > 0.5) | (changed > _MIN_CHANGED)
        own = F.normalize(features[:, torch.from_numpy(is_candidate)] - features.mean((1, 2))[:, None], dim=0).half()
        return cls(
            logits=logits,
            is_known=is_known,
            is_candidate=is_candidate,
            patches=Reference(own, is_moving[is_candidate]),
            weak_motion=resize_area(weak_motion, grid)[is_candidate],
        )

    def probability_on(self, regions: Mask) -> Float[Tensor, "h w"]:
        """Return the head's probability on and around some regions, and 0 elsewhere."""
        return torch.from_numpy(self.logits).sigmoid() * torch.from_numpy(_dilated(regions, _RIM * self.patch_px))

    def with_moving(self, verified: Mask) -> Proposal:
        """Return a copy in which the patches of verified regions count as moving."""
        is_verified = resize_area(verified.astype(np.float32), self.is_candidate.shape)[self.is_candidate] > 0.5
        return replace(self, patches=self.patches._replace(is_moving=self.patches.is_moving | is_verified))

    @property
    def patch_px(self) -> float:
        """The side of a patch."""
        return len(self.is_known) / len(self.is_candidate)

    @cached_property
    def regions(self) -> np.ndarray:
        """The labels of the connected regions that the head marks and the other cues lack."""
        missing = _missing(self.logits > 0, self.is_known, None if self.is_sharp else _RIM * self.patch_px)
        return cv2.connectedComponents(missing.view(np.uint8))[1]


@dataclass(frozen=True, kw_only=True)
class Proposals:
    """Where the head runs, and how much evidence one of its regions needs."""

    keyframe_seconds: float = 0.5
    """Time between the whole frames on which DINOv2 runs. Every frame of a burst or a time lapse is one."""
    num_patches: int = 576
    """Patches that it spends on each."""
    logit_offset: float = 0.4
    """Raises the head's logits, because small objects and thin parts score low in a whole frame."""
    min_peak_logit: float = 1.5
    """Before that, the head must exceed this logit somewhere in a region."""
    min_change: float = OBJECT_CHANGE
    """A patch moves if it differs from the plate by this multiple of the local noise."""
    min_similarity: float = 0.65
    """Least cosine similarity of a match. Another object of the same kind usually has less."""
    min_matched: float = 0.2
    """Fraction of a region's patches that must match moving ones, in its two best keyframes."""
    min_weak_motion: float = 0.09
    """Weak motion could be parallax, so a region needs this much in most keyframes."""
    trusts_camera: bool = False
    """Whether half of that is enough for a large region that the camera keeps in view throughout."""

    def keyframes(self, chunk: Chunk) -> list[int]:
        """Return the indices of the keyframes, from the first frame to about the last."""
        count = round(len(chunk) / chunk.frame_rate / self.keyframe_seconds) + 1
        count = len(chunk) if chunk.is_stills else max(count, _MIN_KEYFRAMES)
        times = np.linspace(0, len(chunk) - 1, min(count, _MAX_KEYFRAMES))
        return chunk.flow.nearest_computed(map(round, times))

    def verified(self, own: Proposal, chunk: Sequence[Proposal], earlier: Sequence[Reference] = ()) -> Mask:
        """Return the regions of a keyframe that move in some of a chunk's keyframes, or in ``earlier`` chunks."""
        labels = own.regions
        is_kept = np.zeros(labels.max() + 1, bool)
        if len(is_kept) == 1:
            return is_kept[labels]
        others = [own, *spread([each for each in chunk if each is not own], _MAX_REFERENCES)]
        references = [*(each.patches for each in others), *earlier]
        matches = [self._matches(own, each) for each in references]
        moving = np.array([np.append(each.is_moving, False)[at] for each, at in zip(references, matches, strict=True)])
        weak = np.array([np.append(each.weak_motion, 0)[at] for each, at in zip(others, matches, strict=False)])
        for label in range(1, len(is_kept)):
            region = labels == label
            weights = resize_area(region.astype(np.float32), own.is_candidate.shape)[own.is_candidate]
            weights /= weights.sum() + 1e-6
            moves_at_times = np.sort(moving @ weights)[-2:].min() > self.min_matched
            is_subject = self.trusts_camera and region.mean() > _MIN_FOLLOWED_AREA
            is_followed = is_subject and np.mean([(at >= 0) @ weights for at in matches]) > _ALWAYS
            is_kept[label] = moves_at_times or np.median(weak @ weights) > self.min_weak_motion / (1 + is_followed)
            is_kept[label] &= own.logits[region].max() > self.min_peak_logit + self.logit_offset
        return is_kept[labels]

    def _matches(self, own: Proposal, other: Reference) -> np.ndarray:
        """Return each candidate's nearest neighbour, or -1 if that is not similar or leads back to another place."""
        if not (len(other.is_moving) and len(own.weak_motion)):
            return np.full(len(own.weak_motion), -1)
        similarity = (own.patches.features.float().T @ other.features.float()).numpy()
        matches = similarity.argmax(1)
        places = np.argwhere(own.is_candidate)
        is_consistent = np.abs(places[similarity.argmax(0)[matches]] - places).max(1) <= _ROUND_TRIP
        return np.where(is_consistent & (similarity.max(1) > self.min_similarity), matches, -1)


def added_to(
    mask: Float[Tensor, "H W"], objects: Float[Tensor, "h w"], patch_px: float, *, is_sharp: bool = False
) -> Float[Tensor, "h w"]:
    """Return what ``objects`` have beyond the rim of a mask; if that ``is_sharp``, only separate objects."""
    is_known = resize_nearest(mask.numpy() > 0.5, objects.shape)
    missing = _missing(objects.numpy() > 0.5, is_known, None if is_sharp else patch_px)
    return objects * torch.from_numpy(_dilated(missing, 2 * _RIM * patch_px))


def spread(items: Sequence[_Item], count: int) -> list[_Item]:
    """Return at most ``count`` evenly spaced items."""
    return [items[round(place)] for place in np.linspace(0, len(items) - 1, min(count, len(items)))]


def _missing(found: Mask, is_known: Mask, rim_px: float | None) -> Mask:
    """Return the regions that touch no known object, and the parts of the others that are thicker than a rim."""
    if rim_px is None:
        return _apart(found, is_known)
    is_thick = cv2.morphologyEx((found & ~is_known).view(np.uint8), cv2.MORPH_OPEN, _disc(rim_px)) > 0
    return _apart(found, is_known) | is_thick


def _apart(found: Mask, is_known: Mask) -> Mask:
    labels = cv2.connectedComponents(found.view(np.uint8))[1]
    return np.asarray(found & (np.bincount(labels.ravel(), is_known.ravel()) == 0)[labels])


def _disc(radius_px: float) -> np.ndarray:
    return cv2.getStructuringElement(cv2.MORPH_ELLIPSE, [2 * round(radius_px) + 1] * 2)


def _dilated(mask: Mask, radius_px: float) -> Mask:
    return cv2.dilate(mask.view(np.uint8), _disc(radius_px)) > 0


_TRACKED_SECONDS = 1 / 6
_PERSISTENCE_WEIGHT = 0.5
_WINDOW_PX = (15, 15)


def weak_motion(
    chunk: Chunk, camera: CameraMotion, motion: Float[Tensor, "t h w"], frame: int
) -> Float[np.ndarray, "h w"]:
    """Return by how much each pixel of a frame moves or persists more than the scene. ``camera`` must be registered.

    Before a travelling camera, this reveals an object whose motion is too weak for a mask. On water or in smoke,
    optical flow has no background to measure motion against, but an object keeps its texture while the scene does not.
    """
    (stretch,) = (each for each in camera.stretches if frame in each.frames)
    position = stretch.frames.index(frame)
    reach = frames_in(0.5, chunk.frame_rate)
    steps = stretch.steps[max(0, position - reach) : position + reach]
    if not travels(steps, stretch.images[0].shape, chunk.frame_rate):  # then change is the better evidence
        return np.zeros(motion.shape[1:], np.float32)
    moving = motion[frame].numpy()
    return np.maximum(moving - moving.mean(), _PERSISTENCE_WEIGHT * _persistence(chunk, frame, moving.shape))


def _persistence(chunk: Chunk, frame: int, size: tuple[int, ...]) -> Float[np.ndarray, "h w"]:
    """Return the local correlation of a frame with a nearby one that is warped to it, minus that of the whole frame."""
    direction = 1 if 2 * frame > len(chunk) else -1
    count = min(frames_in(_TRACKED_SECONDS, chunk.frame_rate), (len(chunk) - 1) // 2)
    start = frame - direction * count
    warped = torch.from_numpy(_texture(chunk.images[start], size))
    for each in range(start, frame, direction):
        warped = chunk.flow.propagate(warped, each, direction)
    own = _texture(chunk.images[frame], size)
    products = 2 * own * warped.numpy()
    energies = np.square(own) + np.square(warped.numpy()) + 1e-3
    local = cv2.blur(products, _WINDOW_PX) / cv2.blur(energies, _WINDOW_PX)
    return np.asarray(local - products.sum() / energies.sum(), np.float32)


def _texture(image: Image, size: tuple[int, ...]) -> Float[np.ndarray, "h w"]:
    grey = resize_area(cv2.cvtColor(image, cv2.COLOR_RGB2GRAY).astype(np.float32), size)
    return np.asarray(cv2.GaussianBlur(grey, (0, 0), 1) - cv2.blur(grey, (9, 9)), np.float32)


_CHAINED_SECONDS = 1 / 3  # over which the optical flow is chained
_MIN_POINTS = 12  # for an affine fit
_NOISE_PX = 0.03
_NUM_REWEIGHTINGS = 5
_NEIGHBOURS = np.ones((3, 3), np.uint8)

_LARGE_AREA = 0.3  # of the frame
_MIN_DEVIATION = 3.5  # from the scenery's motion, in multiples of the scenery's own

_MIN_EXPANSION = 0.1  # per second
_MAX_LAG = 0.8  # an object that keeps its place and size has at most this much of the scenery's speed and expansion


class Layers(NamedTuple):
    """The objects of a keyframe that move against its scenery, at the size of the stored optical flow."""

    is_large: Bool[np.ndarray, "h w"]
    """Those that cover so much of the frame that the motion network may take them for the background."""
    keeps_size: Bool[np.ndarray, "h w"]
    """Those that keep their place and size while the scenery expands."""


class _Affine(NamedTuple):
    matrix: Float[np.ndarray, "3 2"]

    @classmethod
    def fitted(cls, points: Float[np.ndarray, "n 3"], displacements_px: Float[np.ndarray, "n 2"]) -> _Affine:
        """Fit by iteratively reweighted least squares. The points are homogeneous."""
        weights = np.ones((len(points), 1))
        for _ in range(_NUM_REWEIGHTINGS):
            motion = cls(np.linalg.lstsq(weights * points, weights * displacements_px)[0])
            errors_px = motion.errors_px(points, displacements_px)[:, None]
            weights = 1 / (1 + np.square(errors_px / (2 * np.median(errors_px) + _NOISE_PX)))
        return motion

    def errors_px(
        self, points: Float[np.ndarray, "n 3"], displacements_px: Float[np.ndarray, "n 2"]
    ) -> Float[np.ndarray, " n"]:
        return np.asarray(np.linalg.norm(points @ self.matrix - displacements_px, axis=1))

    @property
    def expansion(self) -> float:
        return float(self.matrix.trace()) / 2


def moving_layers(flow: ChunkFlow, frame: int, frame_rate: float, objectness: Float[np.ndarray, "_h _w"]) -> Layers:
    """Return which regions of a keyframe's objectness move against the rest of the frame.

    The motion network takes the largest layer for the background, and misses what moves along the camera's own path.
    Measuring the camera's motion on the scenery that appearance names covers both cases.
    """
    found = Layers(*np.zeros((2, *flow.size), bool))
    direction = 1 if 2 * frame < len(flow) else -1
    count = min(frames_in(_CHAINED_SECONDS, frame_rate), (len(flow) - 1) // 2)
    points, displacements_px, is_tracked = _trajectories(flow, range(frame, frame + direction * count, direction))
    is_object = resize_linear(objectness, flow.size) > 0.5
    is_scenery = is_tracked & (cv2.dilate(is_object.view(np.uint8), _NEIGHBOURS) == 0)
    if not count or is_scenery.sum() < _MIN_POINTS:
        return found
    scenery = _Affine.fitted(points[is_scenery], displacements_px[is_scenery])
    usual_px = np.median(scenery.errors_px(points[is_scenery], displacements_px[is_scenery])) + _NOISE_PX
    expands = direction * scenery.expansion > _MIN_EXPANSION * count / frame_rate
    for region in components(is_object, _MIN_POINTS)[1]:
        is_own = region.mask & is_tracked[region.box]
        own = points[region.box][is_own], displacements_px[region.box][is_own]
        if is_own.sum() < _MIN_POINTS:
            continue
        if region.area > _LARGE_AREA * is_object.size:
            found.is_large[region.box][region.mask] = np.median(scenery.errors_px(*own)) > _MIN_DEVIATION * usual_px
        elif expands:
            growth = _Affine.fitted(*own).expansion / scenery.expansion
            speed = _median_length(own[1]) / _median_length(displacements_px[is_scenery])
            found.keeps_size[region.box][region.mask] = max(growth, speed) < _MAX_LAG
    return found


def _median_length(vectors: Float[np.ndarray, "n 2"]) -> float:
    return float(np.median(np.linalg.norm(vectors, axis=1)))


def _trajectories(
    flow: ChunkFlow, frames: range
) -> tuple[Float[np.ndarray, "h w 3"], Float[np.ndarray, "h w 2"], Mask]:
    """Return the pixels as homogeneous points, how far the flow of the frames takes them, and which stay in view."""
    starts = np.dstack(list(np.indices(flow.size, np.float32)[::-1]))
    ends = starts.copy()
    is_tracked = np.ones(flow.size, bool)
    for field in (flow.by_gap[frames.step][frame] for frame in frames):
        if field is not None:
            vectors = np.dstack(list(field.float().nan_to_num(0.0, 0.0, 0.0).numpy()))
            ends += cv2.remap(vectors, ends, None, cv2.INTER_LINEAR, borderMode=cv2.BORDER_REPLICATE)
            is_tracked &= ((ends > -1) & (ends < flow.size[::-1])).all(2)
    return np.dstack([starts, np.ones(flow.size)]), ends - starts, is_tracked
