"""An online multi-object tracker on foreground masks, in the manner of SORT: predict, associate, update.

Each frame takes four steps: the masks of all tracks are propagated by Lucas-Kanade optical flow, or by their velocity
where that fits better; connected components are assigned to visible tracks, and the remaining ones to lost tracks
(Hungarian algorithm); a component that several tracks have entered is split among them; and components without a
track start new ones.
"""

from __future__ import annotations

from dataclasses import dataclass, field

import cv2
import numpy as np
from numpy.typing import NDArray

from model.masks import Ids, Image, Region, components, regions_in
from model.video._chunk import frames_in
from model.video.tracking._boxes import BoxVoting
from model.video.tracking.identities import assign

_FLOW_POINTS = 16  # per track
_MAX_FLOW_ERROR = 25.0  # mean grey level difference of a tracked window
_GOOD_FIT, _FLOW_PREFERENCE = 0.7, 0.1  # IoU of a propagated mask with a component, and the bonus for optical flow
_MIN_RELATIVE_OVERLAP = 0.1  # of a track's largest overlap; with less, a component is a speck at its edge
_AREA_DECAY = 0.6  # per second
_MOMENTUM = 0.7  # of velocity and appearance


@dataclass(frozen=True, kw_only=True)
class TrackerConfig:
    """The thresholds of the multi-object tracker. Sizes are the square root of an area."""

    min_area: float = 0.00008
    """Components below this fraction of the frame are ignored."""
    max_distance: float = 1.0
    """Without overlap, a component matches a track within this many object sizes of its predicted centre."""
    min_coverage: float = 0.4
    """A track shares a component, or is its parent, if their overlap is this fraction of the smaller one."""
    confirmation_seconds: float = 0.25
    """A track that was separate for less time is a fragment: it is merged into the track that it joins."""
    max_lost_seconds: float = 1.25
    """A track ends after this long without a component, or when it leaves the frame."""
    min_similarity: float = 0.7
    """Bhattacharyya coefficient of colour histograms above which a lost track is re-identified."""
    voting: BoxVoting = field(default_factory=BoxVoting)
    """Separates the objects of a connected component."""


@dataclass(kw_only=True, eq=False)
class Track:
    """One object. ``region`` is its last observed mask, and ``offset`` its estimated displacement since then."""

    number: int
    region: Region
    appearance: NDArray[np.float64]
    parent: int | None = None
    """The track from which it split."""
    velocity: NDArray[np.float64] = field(default_factory=lambda: np.zeros(2))
    offset: NDArray[np.float64] = field(default_factory=lambda: np.zeros(2))
    flow: NDArray[np.float64] | None = None
    """Its optical flow into the current frame, if the foreground confirms it."""
    separate_frames: int = 1
    lost_frames: int = 0
    duplicate_frames: int = 0
    """For how many frames in a row its pixels have voted for the box of a larger track in the same component."""
    full_area: float = 0.0
    """Its recent maximum area. With much less it is partly hidden, and its flow is unreliable."""


class Tracker:
    """Tracks the masks of one chunk. Its memory is proportional to the number of objects in view."""

    def __init__(self, config: TrackerConfig, frame_rate: float) -> None:
        self.confirmation_frames = 1 + frames_in(config.confirmation_seconds - 1 / frame_rate, frame_rate)
        self.max_lost_frames = frames_in(config.max_lost_seconds, frame_rate)
        self._area_decay = _AREA_DECAY ** (1 / frame_rate)
        self._config, self._previous = config, np.zeros((0, 0), np.uint8)
        self._steps = 1.0
        self.tracks: list[Track] = []
        self.num_tracks = 0
        self.merged_into: dict[int, int] = {}
        """The tracks that turned out in the last frame to be fragments, with the track that each belongs to."""

    @property
    def numbers(self) -> set[int]:
        """Of the tracks that have not ended."""
        return {track.number for track in self.tracks}

    def confirmed(self, shown: dict[int, Region]) -> dict[int, Region]:
        """Return the result of ``update`` with each new part of a track still counted as that track."""
        shown = dict(shown)
        for track in reversed(self.tracks):
            if track.separate_frames < self.confirmation_frames and {track.number, track.parent} <= shown.keys():
                assert track.parent is not None
                shown[track.parent] = shown[track.parent].joined(shown.pop(track.number))
        return shown

    def update(
        self,
        image: Image,
        mask: NDArray[np.bool_] | Ids,
        shift: NDArray[np.float64],
        distances_px: NDArray[np.float32] | None = None,
        steps: float = 1.0,
    ) -> dict[int, Region]:
        """Return the pixels of each track in the next frame, by its number.

        Args:
            image: RGB.
            mask: its foreground, or the ids of another tracker, which then separate the objects of a component.
            shift: how far the camera has moved the image.
            distances_px: the boxes of ``Detection``; with None, each connected component is one object.
            steps: the number of frame periods since the last frame.
        """
        grey, self.merged_into = np.asarray(cv2.cvtColor(image, cv2.COLOR_RGB2GRAY), np.uint8), {}
        for track in self.tracks:
            track.velocity = track.velocity * (steps / self._steps)
        self._steps = steps
        flows, self._previous = self._flows(grey, shift), grey
        labels, found = self._detect(mask, distances_px)
        looks, areas = [region.histogram(image) for region in found], np.array([region.area for region in found])
        predicted, overlap = list[Region](), np.zeros((len(self.tracks), len(found)))
        for row, track in enumerate(self.tracks):
            track.offset = track.offset + shift
            region, overlap[row] = _advance(track, flows.get(track.number), labels, areas)
            predicted.append(region)
        owners = self._associate(predicted, found, looks, overlap)
        shown, born = dict[int, Region](), []
        for track in self.tracks:
            track.lost_frames += max(1, round(steps)) if track.lost_frames else 1
        for column, region in enumerate(found):
            if not owners[column]:
                born.append(self._start(region, looks[column], overlap[:, column]))
                shown[born[-1].number] = region
                continue
            parts = self._share(region, {self.tracks[row]: predicted[row] for row in owners[column]}, distances_px)
            for track, part in parts.items():
                shown[track.number] = part
                self._observe(track, part, looks[column] if len(parts) == 1 else None, shift)
        self.tracks = [track for track, seen in zip(self.tracks, predicted, strict=True) if self._lives(track, seen)]
        self.tracks += born
        return shown

    def _detect(
        self, mask: NDArray[np.bool_] | Ids, distances_px: NDArray[np.float32] | None
    ) -> tuple[NDArray[np.int32], list[Region]]:
        """Return the objects of a frame, as a label map and as regions."""
        labels, found = components(mask.astype(bool, copy=False), round(self._config.min_area * mask.size))
        if mask.dtype != bool:
            pieces = ((whole, part) for whole in found for part in regions_in(mask[whole.box] * whole.mask).values())
            found = [Region(whole.left + part.left, whole.top + part.top, part.mask) for whole, part in pieces]
        elif distances_px is not None:
            found = [part for region in found for part in self._config.voting.split(region, distances_px)]
        for label, region in enumerate(found, 1):
            labels[region.box][region.mask] = label
        return labels, found

    def _share(
        self, region: Region, seeds: dict[Track, Region], distances_px: NDArray[np.float32] | None
    ) -> dict[Track, Region]:
        """Divide a component among its tracks. A track that keeps duplicating a larger one gets nothing."""
        parts = dict(zip(seeds, region.split(list(seeds.values())), strict=True))
        by_size = sorted(parts, key=lambda track: -track.full_area)
        duplicates = self._config.voting.duplicates([parts[track] for track in by_size], distances_px)
        for index, track in enumerate(by_size):
            track.duplicate_frames = track.duplicate_frames + 1 if index in duplicates else 0
        kept = {track: seed for track, seed in seeds.items() if track.duplicate_frames < self.confirmation_frames}
        return parts if len(kept) == len(parts) else dict(zip(kept, region.split(list(kept.values())), strict=True))

    def _observe(
        self, track: Track, region: Region, appearance: NDArray[np.float64] | None, shift: NDArray[np.float64]
    ) -> None:
        """Update a track with its pixels. ``appearance`` is None if it shares a component, and may be occluded."""
        step = track.flow
        if step is None and appearance is not None and track.lost_frames == 1:
            step = track.region.displacement(region, self._previous.shape) - shift
        if step is not None and 2 * min(region.area, track.region.area) >= track.full_area:
            momentum = min(_MOMENTUM, 1 - 1 / track.separate_frames)
            track.velocity = momentum * track.velocity + (1 - momentum) * step
        if appearance is not None:
            mixed = _MOMENTUM * track.appearance + (1 - _MOMENTUM) * appearance
            track.appearance, track.separate_frames = mixed / np.linalg.norm(mixed), track.separate_frames + 1
            track.full_area = max(region.area, self._area_decay * track.full_area)
        if appearance is not None or 2 * region.area >= track.region.area:
            track.region, track.offset, track.lost_frames = region, np.zeros(2), 0

    def _flows(self, grey: NDArray[np.uint8], shift: NDArray[np.float64]) -> dict[int, NDArray[np.float64]]:
        """Return the median optical flow, without the camera's, of each visible track with enough traceable points."""
        visible = [track for track in self.tracks if not track.lost_frames]
        if not visible:
            return {}
        starts = np.array([track.region.points(_FLOW_POINTS) + track.offset for track in visible])
        guesses = starts + shift + np.array([track.velocity for track in visible])[:, None]
        ends, found, errors = cv2.calcOpticalFlowPyrLK(
            self._previous,
            grey,
            starts.reshape(-1, 1, 2).astype(np.float32),
            guesses.reshape(-1, 1, 2).astype(np.float32),
            winSize=(9, 9),
            maxLevel=2,
            flags=cv2.OPTFLOW_USE_INITIAL_FLOW,
        )
        is_good = ((found > 0) & (errors < _MAX_FLOW_ERROR)).reshape(len(visible), _FLOW_POINTS)
        medians = {}
        for track, flow, good in zip(visible, ends.reshape(starts.shape) - starts - shift, is_good, strict=True):
            ordered = np.sort(flow[good], 0)  # np.median takes ten times as long for so few values
            if len(ordered) >= _FLOW_POINTS / 4:
                medians[track.number] = (ordered[len(ordered) // 2] + ordered[~(len(ordered) // 2)]) / 2
        return medians

    def _associate(
        self, predicted: list[Region], found: list[Region], looks: list[NDArray[np.float64]], overlap: np.ndarray
    ) -> list[list[int]]:
        """Return the tracks, by position in ``tracks``, that own each component."""
        config, owners = self._config, [list[int]() for _ in found]
        if not self.tracks or not found:
            return owners
        areas, track_areas = np.array([c.area for c in found]), np.array([[t.region.area] for t in self.tracks])
        centres = np.array([track.region.centre + track.offset for track in self.tracks])
        distance = np.linalg.norm(centres[:, None] - np.array([region.centre for region in found]), axis=2)
        lost = np.array([[track.lost_frames] for track in self.tracks])
        full_areas = np.array([[max(track.full_area, track.region.area)] for track in self.tracks])
        distance /= np.sqrt(np.maximum(areas, full_areas)) * (1 + lost / self.max_lost_frames)
        distance[[track.separate_frames == 1 for track in self.tracks]] /= max(1, self._steps)  # no velocity yet
        similarity = np.array([track.appearance for track in self.tracks]) @ np.array(looks).T
        ratio = np.minimum(areas, track_areas) / np.maximum(areas, track_areas)
        scores = overlap / (areas + track_areas - overlap) + 0.2 * similarity * ratio / (1 + distance)
        is_near = (distance < config.max_distance) & (similarity > config.min_similarity)
        is_covered = overlap >= config.min_coverage * np.minimum(areas, track_areas)
        is_main = overlap >= _MIN_RELATIVE_OVERLAP * overlap.max(1, keepdims=True)
        matches = assign(scores * (lost == 0) * is_main * (is_covered | (is_near & (ratio > 0.3))))
        is_free = np.array([column not in matches.values() for column in range(len(found))])
        matches |= assign(scores * (lost > 0) * is_free * is_near)
        for row, column in matches.items():
            owners[column].append(row)
        for row, column in enumerate(overlap.argmax(1).tolist()):
            is_inside = overlap[row, column] >= config.min_coverage * max(1, predicted[row].area)
            if row not in matches and not lost[row] and is_inside and owners[column]:
                owners[column].append(row)
        return [self._without_fragments(rows) for rows in owners]

    def _without_fragments(self, rows: list[int]) -> list[int]:
        """Merge the fragments among the owners of a component into its main owner."""
        if len(rows) < 2:
            return rows
        tracks = self.tracks
        main = max(
            rows, key=lambda row: (tracks[row].separate_frames >= self.confirmation_frames, tracks[row].region.area)
        )
        for track in (tracks[row] for row in rows if row != main):
            if track.separate_frames < self.confirmation_frames:
                self.merged_into[track.number] = tracks[main].number
        return [row for row in rows if tracks[row].number not in self.merged_into]

    def _start(self, region: Region, appearance: NDArray[np.float64], overlap: np.ndarray) -> Track:
        self.num_tracks += 1
        track = Track(number=self.num_tracks, region=region, appearance=appearance)
        if len(overlap) and overlap.max() >= self._config.min_coverage * region.area:
            parent = self.tracks[int(overlap.argmax())]
            track.parent, track.velocity = parent.number, parent.velocity
        return track

    def _lives(self, track: Track, predicted: Region) -> bool:
        if not track.lost_frames:
            return True
        if track.number in self.merged_into:
            return False
        if track.separate_frames < self.confirmation_frames and track.parent is not None:
            self.merged_into[track.number] = track.parent
            return False
        patience = min(self.max_lost_frames, 2 * track.separate_frames)
        return track.lost_frames <= patience and 2 * predicted.area > track.region.area


def _advance(
    track: Track, flow: NDArray[np.float64] | None, labels: NDArray[np.int32], areas: np.ndarray
) -> tuple[Region, np.ndarray]:
    """Move a track by its optical flow, or by its velocity if that fits a component clearly better.

    Returns the propagated mask, and its overlap with each component. Flow fails on fast objects without texture.
    """
    trials = []
    for step in (track.velocity,) if flow is None else (flow, track.velocity):
        region = track.region.moved(track.offset + step, labels.shape)
        overlap = np.bincount(labels[region.box][region.mask], minlength=len(areas) + 1)[1:]
        fit = (overlap / (areas + region.area - overlap)).max(initial=0)
        trials.append((fit + _FLOW_PREFERENCE * (step is flow), step, region, overlap))
        if trials[-1][0] >= _GOOD_FIT:
            break
    fit, step, region, overlap = max(trials, key=lambda trial: trial[0])
    track.offset, track.flow = track.offset + step, step if step is flow and fit >= _GOOD_FIT else None
    return region, overlap
