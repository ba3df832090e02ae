"""Track before detect: a faint change that travels steadily through many frames is an object.

A network judges one frame at a time, in which such a region looks like noise. Noise does not last, and a plant that
sways returns to its place.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import NamedTuple

import numpy as np

from model.masks.regions import Region, components
from model.video.change import Change

_MIN_PIECE_PX = 4
_END_FRAMES = 3  # whose mean is the position at each end of a track


class ChangedRegion(NamedTuple):
    """A region of change in one frame."""

    frame: int
    region: Region
    peak: float


@dataclass(frozen=True, kw_only=True)
class SteadyRegions:
    """What a track of change needs to count as an object. Changes are multiples of the local noise."""

    min_change: float = 1.3
    """The outline of a region."""
    min_peak: float = 3.0
    """Its highest change, in most frames."""
    min_area_px: float = 45.0
    """Its usual area in the map of the change, which has half the working resolution. Specks are smaller."""
    min_seconds: float = 0.5
    """The duration of the track."""
    min_travel: float = 5.0
    """The distance between the ends of the track, in sides of a square of that area."""

    def tracks(self, changes: Iterable[tuple[int, Change]], frame_rate: float) -> Iterator[list[ChangedRegion]]:
        """Yield the steady tracks in the changes of consecutive frames."""
        return (track for track in _linked(changes, self.min_change) if self._is_steady(track, frame_rate))

    def _is_steady(self, track: list[ChangedRegion], frame_rate: float) -> bool:
        if len(track) < max(2 * _END_FRAMES, self.min_seconds * frame_rate):
            return False
        area_px, peak = np.median([(each.region.area, each.peak) for each in track], 0)
        ends = (track[:_END_FRAMES], track[-_END_FRAMES:])
        start, stop = (np.mean([each.region.centre for each in end], 0) for end in ends)
        travel = np.linalg.norm(stop - start) / area_px**0.5
        return bool(area_px >= self.min_area_px and peak >= self.min_peak and travel >= self.min_travel)


def _linked(changes: Iterable[tuple[int, Change]], min_change: float) -> Iterator[list[ChangedRegion]]:
    """Yield each track when it ends. It continues in the region that it overlaps most; larger tracks choose first."""
    tracks = list[list[ChangedRegion]]()
    for frame, change in changes:
        labels, regions = components(change > min_change, _MIN_PIECE_PX)
        continued = dict[int, list[ChangedRegion]]()
        for track in sorted(tracks, key=lambda each: -each[-1].region.area):
            last = track[-1].region
            overlaps = np.bincount(labels[last.box][last.mask])
            overlaps[0] = 0
            if (label := int(overlaps.argmax())) and label not in continued:
                continued[label] = track
            else:
                yield track
        tracks = [continued.get(label, []) for label in range(1, len(regions) + 1)]
        for track, region in zip(tracks, regions, strict=True):
            track.append(ChangedRegion(frame, region, float(change[region.box][region.mask].max())))
    yield from tracks
