"""Online tracking by detection, on motion and appearance, in the manner of Deep SORT (Wojke et al., 2017).

A Kalman filter predicts each box, and the Hungarian algorithm matches tracks to detections by log-likelihood ratios.
As in ByteTrack (Zhang et al., 2022), a weak detection can continue a track. Lengths are multiples of an object's size,
the square root of its box's area.
"""

from __future__ import annotations

import math
from dataclasses import dataclass, replace

import numpy as np
from jaxtyping import Bool, Float

from model.masks.boxes import Box, box_areas, box_iou, boxes_of, intersections, translation, union
from model.video.registration import Shift, shift_at
from model.video.tracking.detection import CROWD_OBJECTS, Detections
from model.video.tracking.identities import assign

# The filter: standard deviations, and how it adapts.
_NOISE = 0.1  # of a detection's position
_ACCELERATION = 0.3  # of the velocity after a second

# of a new track: per second, and at least per frame
_FIRST_SPEED = 2.0
_FIRST_STEP = 0.5

_MANOEUVRE = 3.0  # how much an unexpected error widens the covariance
_SURE_SCORE = 0.75  # a detection with less counts far less

# time constants
_SHAPE_SECONDS = 0.25
_COLOUR_SECONDS = 0.7
_REACH_SECONDS = 0.6

_BORDER_PX = 2
_MIN_SIZE_PX = 10.0  # the boxes of smaller objects are no more precise

# The log-likelihood ratio of a match: its value without any difference, and the weights of its terms.
_PERFECT = 9.0
_SHAPE = 3.5
_COLOUR = 25.0
_IOU = 2.0
_SCORE = 2.0
_TENTATIVE = 3.0

# its least value per IoU, for a track that was detected so recently
_OVERLAP = 3.0
_CURRENT_SECONDS = 0.21

# A track that nothing fits may jump, by so many lengths and to so similar a colour.
_MAX_JUMP = 4.0
_ALIKE = 0.4
_FAST = 10.0  # lengths per second
_JUMP_SECONDS = 0.11

_HALF_BRIGHTNESS = np.eye(3) - 0.5 / 3  # the light changes brightness more than hue

_MAX_GROWTH = 1.2  # of the box of a single object, since its last sure detection
_SAME_IOU = 0.3  # of that box with the foreground's
_UPRIGHT = 1.5  # height over width; in such a component, one pedestrian may hide another
_APART_IOU = 0.05  # of the boxes of all other tracks with it
_SPLIT_SCORE = 0.65  # with less, a track takes far longer to get a share of the component of another
_COAST_SECONDS = 0.6  # for which a track without a detection keeps its pixels

# a detection that lies this far within a track's reach counts this much
_INSIDE = 0.7
_PART_EVIDENCE = 0.4


@dataclass(frozen=True, kw_only=True)
class TrackerConfig:
    """The thresholds of the multi-object tracker."""

    min_area: float = 0.00008
    """Components below this fraction of the frame are ignored."""
    min_score: float = 0.48
    """A detection with a lower score starts no track on foreground that another track explains."""
    confirmation_seconds: float = 0.2
    """A new track takes pixels from other tracks once it has been detected for this long."""
    max_lost_seconds: float = 2.0
    """A track ends after this long without a detection, or when it leaves the frame."""


@dataclass(kw_only=True, eq=False)
class Track:
    """One object. Both axes of its filter share the ``covariance``: of position, position by velocity, and velocity."""

    number: int
    box: Box
    reach: Box
    """Contains its box, and shrinks slowly. What is detected inside is at first taken for a part of it."""
    origin: Box
    appearance: Float[np.ndarray, " d"]
    velocity: Float[np.ndarray, " 4"]
    covariance: tuple[float, float, float]
    detection: int | None
    """Its detection in the current frame."""
    num_detections: int = 1
    evidence_seconds: float = 0.0
    lost_seconds: float = 0.0
    is_confirmed: bool = False
    is_cut: bool = False
    single_area_px: float = 0.0
    """The area of its last sure detection."""

    @property
    def travel_px(self) -> float:
        """How far its box has moved as a whole. One that only grows or shrinks has not."""
        return math.hypot(*translation(self.origin.tolist(), self.box.tolist()))

    @property
    def may_jump(self) -> bool:
        """Whether it was just seen, and its speed is unknown or high for its size."""
        is_fast = math.hypot(*self.velocity[:2]) > _FAST * float(max(self.box[2:] - self.box[:2]))
        return self.lost_seconds < _JUMP_SECONDS and (self.num_detections <= 2 or is_fast)

    def landing(self, found: Detections) -> int | None:
        """Return the only detection within a jump of its last place, if that has about its size and colour."""
        own = max(self.box[2:] - self.box[:2])
        lengths = (found.boxes[:, 2:] - found.boxes[:, :2]).max(1)
        steps_px = (found.boxes - self.box + self.lost_seconds * self.velocity).reshape(-1, 2, 2).mean(1)
        near = np.flatnonzero(np.hypot(*steps_px.T) < _MAX_JUMP * np.maximum(own, lengths)).tolist()
        if len(near) != 1:
            return None
        colour = np.abs((self.appearance - found.appearances[near[0]]).reshape(-1, 3).mean(0) @ _HALF_BRIGHTNESS)
        return int(near[0]) if own / 2 < lengths[near[0]] < 2 * own and colour.mean() < _ALIKE else None

    def jump(self, found: Detections, index: int) -> None:
        """Take a detection as it is, and the velocity that has led there."""
        error = np.tile((found.boxes[index] - self.box).reshape(2, 2).mean(0), 2)
        velocity = self.velocity + error / self.lost_seconds
        self.correct(found, index, error, is_cut=False)
        self.box = self.reach = found.boxes[index]
        self.velocity = velocity

    def predict(self, shift: Float[np.ndarray, " 4"], seconds: float) -> None:
        """Move on to the next frame."""
        position, mixed, speed = self.covariance
        speed = speed or max(_FIRST_SPEED, _FIRST_STEP / seconds) ** 2
        noise = _ACCELERATION**2 * seconds
        position += seconds * (2 * mixed + seconds * (speed + noise / 3))
        self.covariance = position, mixed + seconds * (speed + noise / 2), speed + noise
        self.box = self.box + shift + seconds * self.velocity
        self.detection = None
        self.reach = self.reach + (shift if self.is_cut else shift + seconds * self.velocity)
        self.origin = self.origin + shift
        self.lost_seconds = self.lost_seconds + seconds

    def correct(self, found: Detections, index: int, error: Float[np.ndarray, " 4"], *, is_cut: bool) -> None:
        """Take a detection that lies ``error`` from the prediction. The frame's border may cut it."""
        position, mixed, speed = self.covariance
        seconds = self.lost_seconds
        self.detection = index
        self.lost_seconds = 0.0
        self.num_detections = self.num_detections + 1
        score = float(found.scores[index])
        left, top, right, bottom = found.boxes[index].tolist()
        surprise = float(error @ error) / 2 / ((right - left) * (bottom - top) + _MIN_SIZE_PX**2)
        turn = _MANOEUVRE * score**2 * max(0.0, surprise - 2 * (position + _NOISE**2))  # as when a fly darts off
        position = position + turn
        mixed = mixed + 2 * turn
        speed = speed + 16 * turn
        trust = min(1.0, score / _SURE_SCORE) ** 4
        gain, speed_gain = (each / (position + _NOISE**2 / trust) for each in (position, mixed))
        self.covariance = (1 - gain) * position, (1 - gain) * mixed, speed - speed_gain * mixed
        shape, colour = (
            max(1 / self.num_detections, trust * min(0.5, seconds / each)) for each in (_SHAPE_SECONDS, _COLOUR_SECONDS)
        )
        box = found.boxes[index]
        self.box = box if is_cut else self.box + gain * error + shape * (box - self.box - error)
        self.reach = union(box, self.reach + min(1.0, seconds / _REACH_SECONDS) * (box - self.reach))
        self.is_cut = is_cut
        if score > _SURE_SCORE:
            self.single_area_px = (right - left) * (bottom - top)
        self.velocity = self.velocity + speed_gain * error
        self.appearance = self.appearance + colour * (found.appearances[index] - self.appearance)


def _is_cut(box: Box, size: tuple[int, ...]) -> Bool[np.ndarray, " 2"]:
    """Return whether the frame's border cuts the width and the height of a box."""
    return np.asarray((box[:2] < _BORDER_PX) | (box[2:] > np.array(size[::-1]) - _BORDER_PX))


def _joined(found: Detections, box: Box) -> Detections:
    """Replace the detections within a box by the box itself, unless two of them are sure, or they are a crowd."""
    is_part = intersections(found.boxes, box[None])[:, 0] > _INSIDE * box_areas(found.boxes)
    scores = found.scores[is_part]
    if not 2 <= len(scores) < CROWD_OBJECTS or np.count_nonzero(scores > _SURE_SCORE) > 1:
        return found
    return replace(
        found,
        boxes=np.vstack([found.boxes[~is_part], box]),
        scores=np.append(found.scores[~is_part], min(_SURE_SCORE, scores.max())),
        appearances=np.vstack([found.appearances[~is_part], found.appearances[is_part].mean(0)]),
    )


class Tracker:
    """Tracks the detections of one camera. Its memory is proportional to the number of objects in view."""

    def __init__(self, config: TrackerConfig) -> None:
        self._config = config
        self._num_tracks = 0
        self.tracks: list[Track] = []

    def without_splits(self, found: Detections) -> Detections:
        """Join the unsure detections on an object that is alone and was surely one. Call it before ``update``.

        A second object can only come out from behind it if their foreground grows. That of an object which enters the
        frame grows too, but only away from the border.
        """
        tracks = [track for track in self.tracks if track.is_confirmed or _is_cut(track.box, found.size).any()]
        if len(found.boxes) < 2 or not tracks:
            return found
        groups = dict.fromkeys(group for group, _ in found.votes.values() if group not in found.votes)
        wholes = boxes_of([*groups, *(part for part in found.votes if len(part.mask) < _UPRIGHT * part.mask.shape[1])])
        for box, overlaps in zip(wholes, box_iou(wholes, np.array([track.box for track in tracks])), strict=True):
            track = tracks[overlaps.argmax()]
            sides_px = box[2:] - box[:2]
            is_cut = _is_cut(box, found.size)
            enters = is_cut.any() and (is_cut | (sides_px < _MAX_GROWTH * (track.box[2:] - track.box[:2]))).all()
            is_same = track.is_confirmed and overlaps.max() > _SAME_IOU
            stays = is_same and sides_px.prod() < _MAX_GROWTH * track.single_area_px
            if np.count_nonzero(overlaps > _APART_IOU) == 1 and (enters or stays):
                found = _joined(found, box)
        return found

    def update(self, found: Detections, shift_px: Shift, seconds: float, *, jumps: bool = True) -> dict[int, Box]:
        """Return the boxes of the objects in the next frame, by track number.

        The frame comes ``seconds`` after the last one, and the camera has moved it by ``shift_px``. Pass
        ``jumps=False`` where parallax causes specks, which a jumping track would link into objects.
        """
        for track in self.tracks:
            track.predict(np.tile(shift_at((track.box[:2] + track.box[2:]) / 2, shift_px), 2), seconds)
        if self.tracks and len(found.boxes):
            ratios, errors, is_cut = self._likelihoods(found)
            for row, column in assign(ratios).items():
                self.tracks[row].correct(found, column, errors[row, column], is_cut=bool(is_cut[row, column]))
            if jumps:
                self._follow_jumps(found)
        self.tracks = [track for track in self.tracks if self._lives(track, found.size, seconds)]
        return self._explain(found, seconds) if found.parts else {}

    def _likelihoods(self, found: Detections) -> tuple[np.ndarray, np.ndarray, np.ndarray]:
        """Return for each track and detection their log-likelihood ratio, their offset, and whether either is cut."""
        tracks = self.tracks
        limits = np.array(found.size[::-1] * 2)
        own = np.array([track.box for track in tracks])[:, None]
        other = found.boxes
        sides = [np.maximum(each[..., 2:] - each[..., :2], 1) for each in (own, other)]
        is_free = (np.minimum(own, other) > _BORDER_PX) & (np.maximum(own, other) < limits - _BORDER_PX)
        is_free |= ~(is_free | is_free[..., [2, 3, 0, 1]])
        edges = (other - own) * is_free
        num_free = 1.0 * is_free[..., :2] + is_free[..., 2:]
        errors = (edges[..., :2] + edges[..., 2:]) / num_free  # an edge on the frame's border tells nothing
        extent = np.maximum(*sides)
        areas = (
            np.where(num_free < 2, extent.max(2, keepdims=True), np.sqrt(sides[0] * sides[1])).prod(2) + _MIN_SIZE_PX**2
        )
        variance = np.array([[track.covariance[0] + _NOISE**2] for track in tracks])
        change = np.abs(np.log((sides[0] + 3) / (sides[1] + 3))) * np.where(num_free < 2, 0.3, 1) @ (0.5, 1)
        colour = np.array([track.appearance for track in tracks])[:, None] - found.appearances
        colour = np.abs(colour.reshape(-1, 3) @ _HALF_BRIGHTNESS).reshape(colour.shape)
        is_cut = (num_free < 2).any(2)
        iou = box_iou(own[:, 0], other)
        ratios = (
            _PERFECT
            - np.log(variance / _NOISE**2)
            - 4 * np.log1p(np.square(errors).sum(2) / (6 * variance * areas))
            - (_SHAPE * change + _COLOUR * np.minimum(colour, 0.35).mean(2)) * np.where(is_cut, 0.5, 1)
            + _IOU * iou
            + _SCORE * found.scores
            - np.array([[_TENTATIVE * (not track.is_confirmed)] for track in tracks])
        )
        # An animal that darts or turns fits nothing, but it has not vanished where another one has appeared.
        weights = np.array([[(t.lost_seconds <= _CURRENT_SECONDS) * (1 if t.is_confirmed else 0.2)] for t in tracks])
        return (
            np.maximum(ratios, _OVERLAP * np.maximum(iou - 0.05, 0) * weights),
            np.concatenate([errors, errors], 2),
            is_cut,
        )

    def _follow_jumps(self, found: Detections) -> None:
        """Give a new or fast track that fits nothing the only detection near it, as for a ball that bounces."""
        taken = {track.detection for track in self.tracks}
        lost = [track for track in self.tracks if track.detection is None and track.may_jump]
        for track in sorted(lost, key=lambda each: each.lost_seconds):
            if (index := track.landing(found)) is not None and index not in taken:
                taken.add(index)
                track.jump(found, index)

    def _lives(self, track: Track, size: tuple[int, ...], seconds: float) -> bool:
        left, top, right, bottom = track.box.tolist()
        is_in_view = 0 < left + right < 2 * size[1] and 0 < top + bottom < 2 * size[0]
        patience = (
            min(self._config.max_lost_seconds, 2 * seconds * track.num_detections)
            if track.is_confirmed
            else 1.5 * seconds
        )
        return track.lost_seconds <= (patience if is_in_view else min(patience, _COAST_SECONDS))

    def _explain(self, found: Detections, seconds: float) -> dict[int, Box]:
        """Return the confirmed tracks, and as many others as it takes to cover the foreground. Start the new ones."""
        config = self._config
        matched = {track.detection: track for track in self.tracks if track.detection is not None}
        known = [index for index, track in matched.items() if track.is_confirmed]
        shown = [track for track in self.tracks if track.is_confirmed and track.lost_seconds <= _COAST_SECONDS]
        boxes = {t.number: t.box if t.detection is None else (found.boxes[t.detection] + t.box) / 2 for t in shown}
        if len(known) == len(found.boxes):
            return boxes
        claims = found.claims(found.boxes)
        is_explained = found.claims(np.reshape([*boxes.values()], (-1, 4))).any(0)
        inside = (
            intersections(found.boxes, np.reshape([t.reach for t in shown], (-1, 4))) / box_areas(found.boxes)[:, None]
        )
        for index in sorted(set(range(len(claims))) - set(known), key=lambda n: (n not in matched, -found.scores[n])):
            is_needed = (claims[index] & ~is_explained).any()
            box = found.boxes[index]
            if not is_needed and found.scores[index] < config.min_score:
                continue
            track = matched.get(index) or self._start(found, index)
            whole = shown[inside[index].argmax()] if inside[index].max(initial=0) > _INSIDE else None
            weight = 1.0 if is_needed else min(1.5, (float(found.scores[index]) / _SPLIT_SCORE) ** 4)
            track.evidence_seconds += seconds * weight * (_PART_EVIDENCE if inside[index].sum() > _INSIDE else 1)
            track.is_confirmed = track.evidence_seconds > config.confirmation_seconds
            if is_needed or track.is_confirmed:
                number = whole.number if whole and not track.is_confirmed else track.number
                boxes[number] = union(box, boxes.get(number, box))
                is_explained = is_explained | claims[index]
        return boxes

    def _start(self, found: Detections, index: int) -> Track:
        self._num_tracks += 1
        track = Track(
            number=self._num_tracks,
            box=found.boxes[index],
            reach=found.boxes[index],
            origin=found.boxes[index],
            appearance=found.appearances[index],
            velocity=np.zeros(4),
            covariance=(_NOISE**2, 0.0, 0.0),  # that of the velocity depends on the time until the next frame
            detection=index,
        )
        self.tracks.append(track)
        return track
