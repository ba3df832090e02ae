"""Decides which tracks are events. It sees only numbers: no frames, files or clocks."""

from __future__ import annotations

import math
import uuid
from collections import deque
from collections.abc import Collection, Mapping
from statistics import median
from typing import Literal, NamedTuple

from pydantic import BaseModel, ConfigDict, Field

from model.masks.boxes import translation
from tasks.watch.records import Crossing, Event, TimeSource, file_name, local_time
from tasks.watch.regions import Line, LineCounter, Point, Regions, contains

_MAX_PATH_POINTS = 100
_MAX_CROSSINGS = 1000  # of one object, such as an animal in a cage
_MAX_SIZE = 0.1  # larger objects count as this size in distances, or they would have to cross half of the frame
_MIN_SIZE = 0.02  # smaller ones likewise, since the outline of a speck jitters by more than its size

# an object that is thin in this many sightings counts as this size
_THIN_FRACTION = 0.25
_THIN_SIZE = 0.2

_STEADY_AREA = 0.8  # the ratio between two sightings that show the same part of an object
_REMNANT = 0.1  # of an object's recent area: so little of it does not tell where it stands

# of the distance from the centroid to the ground: its window and tolerance
_DEPTH_FRAMES = 9
_STEADY_DEPTH = 0.2

_LINE_MARGIN = 0.3  # object sizes
_MIN_BRIEF_FRAMES = 3  # of an object that was seen for less than min_seconds
_MAX_UNSEEN_SECONDS = 0.5  # a longer step between two frames is a gap
_ZONE_FRAMES = 2  # consecutive ones, before an object has entered a zone


class EventRules(BaseModel):
    """When a track becomes an event. An object's size is the square root of its area."""

    model_config = ConfigDict(frozen=True, extra="forbid")

    min_seconds: float = Field(default=0.5, ge=0, le=10)
    """For which the object has been in view. The time to the analysed frames before and after counts in its favour."""
    min_confidence: float = Field(default=0.8, ge=0, le=1)
    """Of its masks, on average."""
    min_distance: float = Field(default=1.0, ge=0)
    """From where it appeared, in object sizes."""
    min_size: float = Field(default=0.0002, ge=0, le=1)
    """The fraction of the frame that it has covered."""
    require_zone: bool = False
    """Whether it must have entered a zone or crossed a line."""


class Moment(NamedTuple):
    """The time of a frame: on the camera's timeline, as Unix time, and as a position in a recording."""

    seconds: float
    clock: float
    file: str | None = None
    offset_seconds: float | None = None
    recording: str | None = None
    time_source: TimeSource | None = None


class EventSighting(NamedTuple):
    """An object in one frame, in fractions of the frame. ``box`` is left, top, width and height."""

    box: tuple[float, float, float, float]
    centre: Point
    area: float
    confidence: float
    is_thin: bool = False
    """Whether it is shaped like a thread or a stalk."""

    @property
    def edges(self) -> tuple[float, float, float, float]:
        """Left, top, right and bottom."""
        left, top, width, height = self.box
        return left, top, left + width, top + height

    @property
    def foot(self) -> Point:
        """The bottom centre of the box, where the object touches the ground; always just inside the frame."""
        left, top, width, height = self.box
        return left + width / 2, min(top + height, 0.999)

    @property
    def prominence(self) -> float:
        """How good a thumbnail this frame gives: the area, discounted if the frame's edge cuts the object."""
        left, top, width, height = self.box
        return self.area * (1.0 if min(left, top) > 0 and max(left + width, top + height) < 0.999 else 0.25)


class EventTrack:
    """What is known about one object. Its memory is bounded, however long the object stays."""

    def __init__(self, number: int, moment: Moment, sighting: EventSighting, unseen_seconds: float = 0.0) -> None:
        self._unseen_seconds = unseen_seconds
        self.number = number
        self.first = moment
        self.last_seconds = moment.seconds
        self.best = sighting
        self.confirmed_seconds: float | None = None
        """When it became an event."""
        self._origin = sighting.centre
        self._area = 0.0
        self._confidence_sum = 0.0
        self._num_frames = 0
        self._num_thin = 0
        self._glide = (0.0, 0.0)
        self._recent_area = 0.0
        self._depths = deque[float](maxlen=_DEPTH_FRAMES)
        self._ground_point = sighting.foot
        self._path: list[tuple[float, float, float]] = []
        self._path_step = 0.01
        self._last = sighting
        self._suffix = uuid.uuid4().hex[:8]
        self._zones: list[str] = []
        self._frames_in_zone: dict[str, int] = {}
        self._counters: dict[tuple[str, Line], LineCounter] = {}
        self._crossings: list[tuple[str, Literal["in", "out"], float]] = []

    @property
    def _size(self) -> float:
        return min(_MAX_SIZE, max(_MIN_SIZE, math.sqrt(self._area)))

    @property
    def _distance(self) -> float:
        """How far it has moved, in its sizes.

        A swaying thread is found in ever different pieces, so its centre wanders. A thin object must move whole.
        """
        if self._num_thin > _THIN_FRACTION * self._num_frames:
            return math.hypot(*self._glide) / _THIN_SIZE
        return math.dist(self._origin, self._last.centre) / self._size

    def observe(self, seconds: float, sighting: EventSighting, regions: Regions) -> None:
        """Add a sighting, including the first."""
        self._num_thin += sighting.is_thin
        if min(sighting.area, self._last.area) > _STEADY_AREA * max(sighting.area, self._last.area):
            x, y = translation(self._last.edges, sighting.edges)
            self._glide = self._glide[0] + x, self._glide[1] + y
        self.last_seconds = seconds
        self._last = sighting
        self._area = max(self._area, sighting.area)
        self._confidence_sum += sighting.confidence
        self._num_frames += 1
        self.best = max(self.best, sighting, key=lambda each: each.prominence)
        self._recent_area = max(sighting.area, _STEADY_AREA * self._recent_area)
        if sighting.area < _REMNANT * self._recent_area:
            return
        if not self._path or math.dist(self._path[-1][1:], sighting.foot) >= self._path_step:
            self._path.append((seconds, *sighting.foot))
        if len(self._path) >= _MAX_PATH_POINTS:
            self._path = self._path[::2]
            self._path_step = min(0.2, 2 * self._path_step)
        inside = [name for name, polygon in regions.zones.items() if contains(polygon, sighting.foot)]
        self._frames_in_zone = {name: self._frames_in_zone.get(name, 0) + 1 for name in inside}
        self._zones += [n for n in inside if self._frames_in_zone[n] >= _ZONE_FRAMES and n not in self._zones]
        self._counters = {key: self._counters.get(key) or LineCounter(key[1]) for key in regions.lines.items()}
        self._ground_point = ground = self._ground(sighting)
        for (name, _), counter in self._counters.items():
            self._note(name, counter.update(seconds, ground, _LINE_MARGIN * self._size))

    def _ground(self, sighting: EventSighting) -> Point:
        """Return the point that crosses lines. It keeps its row if a small object's height jumps, as behind a sign.

        The point lies below the centroid, which a trailing arm does not hold back as it does the box.
        """
        _, top, _, bottom = sighting.edges
        x, y = sighting.centre
        if top <= 0 or bottom >= 0.999:
            self._depths.clear()
            return x, sighting.foot[1]
        self._depths.append(depth := bottom - y)
        usual = median(self._depths)
        is_steady = math.isclose(depth, usual, rel_tol=_STEADY_DEPTH)
        return x, min(y + usual, 0.999) if is_steady or sighting.area > _MAX_SIZE**2 else self._ground_point[1]

    def end(self) -> None:
        """Count the lines that the object had crossed by less than the margin when it was last seen."""
        for (name, _), counter in self._counters.items():
            self._note(name, counter.settle())

    def _note(self, line: str, passage: tuple[Literal["in", "out"], float] | None) -> None:
        if passage and len(self._crossings) < _MAX_CROSSINGS:
            self._crossings.append((line, *passage))

    def satisfies(self, rules: EventRules) -> bool:
        """Return whether the object has lasted, moved and convinced the network enough to be an event."""
        seconds = self.last_seconds - self.first.seconds
        if self._num_frames >= _MIN_BRIEF_FRAMES:  # it came after the frame before, and may stay until the next
            seconds += self._unseen_seconds + 0.9 * seconds / (self._num_frames - 1)
        return (
            seconds >= rules.min_seconds - 1e-3
            and self._confidence_sum >= rules.min_confidence * self._num_frames
            and self._distance >= rules.min_distance
            and self._area >= rules.min_size
            and bool(self._zones or self._crossings or not rules.require_zone)
        )

    def event(self, camera: str, model: str, *, has_ended: bool) -> Event:
        """Return the event as it stands."""
        first = self.first
        start = local_time(self.first.clock)
        origin = first.clock - first.seconds
        path = dict.fromkeys([*self._path, (self.last_seconds, *self._last.foot)])
        left, top, width, height = (round(value, 4) for value in self.best.box)
        return Event(
            id=f"{start:%Y%m%dT%H%M%S}-{file_name(camera)}-{self._suffix}",
            camera=camera,
            start=start,
            end=local_time(origin + self.last_seconds) if has_ended else None,
            path=tuple((round(seconds - first.seconds, 2), round(x, 3), round(y, 3)) for seconds, x, y in path),
            box=(left, top, width, height),
            size=round(self._area, 5),
            confidence=round(self._confidence_sum / self._num_frames, 3),
            zones=tuple(self._zones),
            crossings=tuple(
                Crossing(line=line, direction=direction, time=local_time(origin + seconds))
                for line, direction, seconds in sorted(self._crossings, key=lambda each: each[2])
            ),
            model=model,
            file=first.file,
            recording=first.recording,
            time_source=first.time_source,
            offset_seconds=None if first.offset_seconds is None else round(first.offset_seconds, 3),
        )


class EventDetector:
    """Follows the tracks of one camera, and reports those that become events and the events that end."""

    def __init__(self, rules: EventRules) -> None:
        self._rules = rules
        self._seconds = math.inf
        self.tracks: dict[int, EventTrack] = {}

    def update(
        self, moment: Moment, sightings: Mapping[int, EventSighting], alive: Collection[int], regions: Regions
    ) -> tuple[list[EventTrack], list[EventTrack]]:
        """Return the events that start with this frame, and those that have ended.

        Args:
            moment: The frame's time.
            sightings: The visible objects by id. One whose centre is in an ignored area counts as hidden.
            alive: The ids that the tracker may still show again.
            regions: They may change from frame to frame.
        """
        started = []
        step = min(_MAX_UNSEEN_SECONDS, max(0.0, moment.seconds - self._seconds))
        self._seconds = moment.seconds
        for number, sighting in sightings.items():
            if any(contains(polygon, sighting.centre) for polygon in regions.ignore.values()):
                continue
            track = self.tracks[number] = self.tracks.get(number) or EventTrack(number, moment, sighting, step)
            track.observe(moment.seconds, sighting, regions)
            if track.confirmed_seconds is None and track.satisfies(self._rules):
                track.confirmed_seconds = moment.seconds
                started.append(track)
        return started, self.end(self.tracks.keys() - set(alive))

    def end(self, numbers: Collection[int]) -> list[EventTrack]:
        """Forget tracks, and return those that were events."""
        ended = [self.tracks.pop(number) for number in sorted(numbers)]
        for track in ended:
            track.end()
        return [track for track in ended if track.confirmed_seconds is not None]
