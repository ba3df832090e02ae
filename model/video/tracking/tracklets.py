"""Corrects an online tracker in hindsight: cuts its tracks wherever objects meet or vanish, and links the pieces anew.

An online tracker decides at a crossing from one frame. A whole tracklet tells far better who is who.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import groupby, pairwise
from typing import ClassVar

import numpy as np
from jaxtyping import Float, Int

from model.masks.boxes import box_areas, intersections
from model.video.tracking.detection import Detections
from model.video.tracking.identities import assign

_MAX_OVERLAP = 0.2  # of the box of an object that is alone
_MIN_FRAMES = 3  # of a tracklet
_END_FRAMES = 8  # from which the velocity at an end is estimated
_WHOLE = 0.6  # of a track's usual area; with less, an object is partly hidden
_MAX_TRACKLETS = 4000  # more would take gigabytes; the online tracker's links then stay

# The likelihood model. Lengths are multiples of the object's size, the square root of its area.
_NOISE = 0.03  # of the logarithm of a band's colour
_APPEARANCE_WEIGHT = 0.75  # below 1, because the light also differs between two places
_PERFECT_MOTION = 6.5  # the log-likelihood ratio of an object that appears at once where it is expected

# the uncertainty of that place: at once, per second, per length moved
_JITTER = 0.3
_WANDER = 0.3
_SPEED_ERROR = 0.15


@dataclass(frozen=True, kw_only=True, eq=False)
class Sighting:
    """An object in one frame. ``box`` is left, top, right and bottom, without the camera's motion."""

    frame: int
    place: int
    """Of the frame among the analysed ones."""
    box: Float[np.ndarray, " 4"]
    area_px: float
    appearance: Float[np.ndarray, " d"]
    is_alone: bool
    is_at_border: bool


def sightings_in(
    frame: int, place: int, found: Detections, indices: list[int], camera_px: Float[np.ndarray, " 2"]
) -> Iterator[Sighting]:
    """Describe some detections of a frame, which the camera has displaced by ``camera_px`` since the first one."""
    boxes = found.boxes[indices]
    shift = np.tile(camera_px, 2)
    areas = box_areas(boxes)
    is_cut = (boxes < 2) | (boxes > np.array(found.size[::-1] * 2) - 2)
    is_alone = intersections(boxes, boxes).sum(1) < (1 + _MAX_OVERLAP) * areas
    for row, index in enumerate(indices):
        yield Sighting(
            frame=frame,
            place=place,
            box=boxes[row] - shift,
            area_px=float(areas[row]),
            appearance=found.appearances[index],
            is_alone=bool(is_alone[row]),
            is_at_border=bool(is_cut[row].any()),
        )


@dataclass(frozen=True, kw_only=True, eq=False)
class _Tracklet:
    """Consecutive sightings of a track in which the object is whole and alone."""

    track: int
    sightings: Sequence[Sighting]
    enters: bool
    """Whether it is the first of a track that came in over the frame's border."""
    leaves: bool
    span: tuple[int, int]
    """The first and the last frame of its track that get its id."""

    def end(self, side: int) -> Float[np.ndarray, " 6"]:
        """Return the frame, centre, velocity and size at its start (side 0) or at its end (-1)."""
        near = self.sightings[-_END_FRAMES:] if side else self.sightings[:_END_FRAMES]
        centres = np.array([(each.box[:2] + each.box[2:]) / 2 for each in near])
        velocity = (centres[-1] - centres[0]) / (near[-1].frame - near[0].frame)
        return np.array([near[side].frame, *centres[side], *velocity, np.mean([each.area_px for each in near]) ** 0.5])


@dataclass(frozen=True, kw_only=True)
class TrackletLinking:
    """Links the end of each tracklet to a later one, by the Hungarian algorithm on log-likelihood ratios."""

    max_gap_seconds: float = 8.0
    """The longest time for which an object may be hidden, or be part of a group."""
    online_bonus: float = 3.0
    """Added to the log-likelihood ratio of the links that the online tracker has made."""
    max_shared_seconds: ClassVar[float] = np.inf
    """Two tracks that are both detected for longer are not linked."""

    def link(
        self, tracks: dict[int, list[Sighting]], frame_rate: float
    ) -> dict[int, tuple[Int[np.ndarray, " n"], Int[np.ndarray, " n"]]]:
        """Return for each track the frames at which its pieces begin, and the new number of each piece."""
        tracklets = [each for number, sightings in tracks.items() for each in _cut(number, sightings)]
        pieces = {number: (np.zeros(1, int), np.array([number])) for number in tracks}
        if not 1 < len(tracklets) <= _MAX_TRACKLETS:
            return pieces
        successors = assign(self._scores(tracklets, frame_rate))
        numbers = np.zeros(len(tracklets), int)
        count = max(tracks, default=0)
        for index in sorted(range(len(tracklets)), key=lambda index: tracklets[index].sightings[0].frame):
            if not numbers[index]:
                numbers[index] = count = count + 1
            if index in successors:
                numbers[successors[index]] = numbers[index]
        for number, group in groupby(range(len(tracklets)), lambda index: tracklets[index].track):
            indices = list(group)
            starts = [0, *(tracklets[index].span[0] for index in indices[1:])]
            pieces[number] = np.array(starts), numbers[indices]
        return pieces

    def _scores(self, tracklets: Sequence[_Tracklet], frame_rate: float) -> Float[np.ndarray, "n n"]:
        """Return for each pair the log-likelihood ratio that the second continues the first; 0 if it does not."""
        ends, starts = (np.array([each.end(side) for each in tracklets]) for side in (-1, 0))
        gaps = starts[:, 0] - ends[:, :1]
        leaves, enters = np.array([[each.leaves, each.enters] for each in tracklets]).T
        firsts, lasts = np.array([each.span for each in tracklets]).T
        follows = (gaps > 0) & (lasts[:, None] - firsts < self.max_shared_seconds * frame_rate)
        rows, columns = np.nonzero(follows & (gaps <= self.max_gap_seconds * frame_rate) & ~leaves[:, None] & ~enters)
        first = ends[rows]
        second = starts[columns]
        gap = gaps[rows, columns]
        size = (first[:, 5] + second[:, 5]) / 2
        velocity = (first[:, 3:5] + second[:, 3:5]) / 2
        error = np.linalg.norm(second[:, 1:3] - first[:, 1:3] - gap[:, None] * velocity, axis=1)
        speed, turn = (np.linalg.norm(each, axis=1) for each in (velocity, first[:, 3:5] - second[:, 3:5]))
        sigma = _JITTER + (_WANDER / frame_rate + _SPEED_ERROR * speed / size) * gap
        squares = (np.square(error) + np.square(0.3 * turn * gap)) / np.square(sigma * size)
        ratios = (
            _PERFECT_MOTION
            - 2 * np.log(sigma / _JITTER)
            - 3 * np.log1p(squares / 4)
            - 3 * np.abs(np.log(first[:, 5] / second[:, 5]))
        )
        ratios += _APPEARANCE_WEIGHT * _appearance_ratios(tracklets, rows, columns)
        scores = np.zeros_like(gaps)
        scores[rows, columns] = ratios
        for index, (before, after) in enumerate(pairwise(tracklets)):
            if before.track == after.track:
                scores[index, index + 1] = max(scores[index, index + 1], 0) + self.online_bonus
        return np.maximum(scores, 0)


class TrustingLinking(TrackletLinking):
    """For a detector that has learned from people's boxes, and so rarely finds one object twice.

    A link between two tracks that exist at the same time would leave only one of their boxes.
    """

    max_shared_seconds = 1.0


def _cut(track: int, sightings: Sequence[Sighting]) -> list[_Tracklet]:
    areas = np.array([each.area_px for each in sightings])
    runs = list[list[Sighting]]()
    for index, each in enumerate(sightings):
        if each.is_alone and each.area_px > _WHOLE * np.median(areas[max(0, index - 15) : index + 16]):
            if not runs or runs[-1][-1].place < each.place - 1:
                runs.append([])
            runs[-1].append(each)
    runs = [run for run in runs if len(run) >= _MIN_FRAMES]
    cuts = ((before[-1].frame + after[0].frame + 1) // 2 for before, after in pairwise(runs))
    bounds = [sightings[0].frame, *cuts, sightings[-1].frame + 1]
    return [
        _Tracklet(
            track=track,
            sightings=run,
            enters=run is runs[0] and sightings[0].is_at_border,
            leaves=run is runs[-1] and sightings[-1].is_at_border,
            span=(bounds[number], bounds[number + 1] - 1),
        )
        for number, run in enumerate(runs)
    ]


def _appearance_ratios(
    tracklets: Sequence[_Tracklet], rows: Int[np.ndarray, " m"], columns: Int[np.ndarray, " m"]
) -> Float[np.ndarray, " m"]:
    """Return the log-likelihood ratio that two tracklets show the same object (KISSME, Koestinger et al., 2012).

    The clip itself tells how one object varies, between the halves of a tracklet, and how objects differ. For animals
    that all look alike, the ratio is therefore near 0.
    """
    looks = [np.array([each.appearance for each in tracklet.sightings]) for tracklet in tracklets]
    means = np.array([each.mean(0) for each in looks])
    changes = np.array([each[: len(each) // 2].mean(0) - each[len(each) // 2 :].mean(0) for each in looks])
    same = changes.T @ changes / len(changes) + _NOISE**2 * np.eye(means.shape[1])
    other = same + 2 * np.cov(means.T)
    differences = means[rows] - means[columns]
    squares = [(differences @ np.linalg.inv(each) * differences).sum(1) for each in (same, other)]
    return np.clip((squares[1] - squares[0] + np.linalg.slogdet(other)[1] - np.linalg.slogdet(same)[1]) / 2, -12, 8)
