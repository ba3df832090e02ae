"""Track before detect: a faint change that travels steadily through many frames is an object.

A network judges one frame at a time, in which such a region looks like noise. Noise does not last, and a plant that
sways returns to its place.
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import chain
from typing import NamedTuple

import numpy as np
from numpy.lib.stride_tricks import sliding_window_view

from model.masks.regions import Region, components
from model.video.change import Change

_MIN_PIECE_PX = 4
_MAX_JUMP = 3.0  # sizes, from one frame to the next
_MEAN_FRAMES = 3  # whose mean is a position of a track


class ChangedRegion(NamedTuple):
    """A region of change in one frame."""

    frame: int
    region: Region
    peak: float
    is_brief: bool
    """Whether it is from the change that need not last. Its track may jump, and may return like a ball."""


@dataclass(frozen=True, kw_only=True)
class SteadyRegions:
    """What a track of change needs to count as an object. Changes are multiples of the local noise."""

    min_change: float = 1.0
    """The outline of a region."""
    min_peak: float = 3.0
    """Its highest change, in most frames."""
    min_area_px: float = 45.0
    """Its usual area in the map of the change, which has half the working resolution. Specks are smaller."""
    min_seconds: float = 0.5
    """The duration of the track."""
    min_travel: float = 4.4
    """The distance between the ends of the track, in sides of a square of that area."""

    def tracks(
        self, changes: Iterable[tuple[int, Sequence[Change]]], frame_rate: float
    ) -> Iterator[list[ChangedRegion]]:
        """Yield the steady tracks in ``lasting_and_brief_changes`` of the analysed frames."""
        return (track for track in _linked(changes, self.min_change) if self._is_steady(track, frame_rate))

    def _is_steady(self, track: list[ChangedRegion], frame_rate: float) -> bool:
        if len(track) < 2 * _MEAN_FRAMES or track[-1].frame + 1 - track[0].frame < self.min_seconds * frame_rate:
            return False
        area_px, peak = np.median([(each.region.area, each.peak) for each in track], 0)
        positions = sliding_window_view([each.region.centre for each in track], _MEAN_FRAMES, 0).mean(2)
        travel = np.linalg.norm(np.ptp(positions if track[0].is_brief else positions[[0, -1]], axis=0)) / area_px**0.5
        return bool(area_px >= self.min_area_px and peak >= self.min_peak and travel >= self.min_travel)


def _linked(changes: Iterable[tuple[int, Sequence[Change]]], min_change: float) -> Iterator[list[ChangedRegion]]:
    """Yield each track when it ends. Larger tracks choose their next region first."""
    tracks = defaultdict[int, list[list[ChangedRegion]]](list)
    for frame, maps in changes:
        for kind, change in enumerate(maps):
            labels, regions = components(change > min_change, _MIN_PIECE_PX)
            continued = dict[int, list[ChangedRegion]]()
            for track in sorted(tracks[kind], key=lambda each: -each[-1].region.area):
                if (
                    label := _successor(track[-1].region, labels, regions, may_jump=track[-1].is_brief)
                ) and label not in continued:
                    continued[label] = track
                else:
                    yield track
            tracks[kind] = [continued.get(label, []) for label in range(1, len(regions) + 1)]
            for track, region in zip(tracks[kind], regions, strict=True):
                track.append(ChangedRegion(frame, region, float(change[region.box][region.mask].max()), kind > 0))
    yield from chain.from_iterable(tracks.values())


def _successor(last: Region, labels: np.ndarray, regions: Sequence[Region], *, may_jump: bool) -> int:
    """Return the label of the region that it overlaps most, or else of the only similar one within a jump, or 0."""
    overlaps = np.bincount(labels[last.box][last.mask])
    overlaps[0] = 0
    if overlaps.any() or not may_jump:
        return int(overlaps.argmax())
    similar = [(label, each) for label, each in enumerate(regions, 1) if last.area / 3 < each.area < 3 * last.area]
    near = [label for label, each in similar if math.dist(each.centre, last.centre) < _MAX_JUMP * max(last.mask.shape)]
    return near[0] if len(near) == 1 else 0
