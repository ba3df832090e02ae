"""Decides which stored events a scan replaces. No I/O.

A new event replaces the earlier one of the same object in the same recording. The earlier events that are left go only
when their camera has scanned the whole file. So a scan that stops at any point leaves each object in the log once.
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping, Sequence
from datetime import datetime
from functools import cache
from typing import Any, NamedTuple

import numpy as np

from tasks.watch.layouts import read_path
from tasks.watch.recordings import Recording
from tasks.watch.records import Event, FileReport
from tasks.watch.sources import Camera

_SAME_SECONDS = 2.0
_GROWN_SECONDS = 60.0  # by which the estimated start of a file may change while a recorder writes it
_NUM_POINTS = 16
_SAME_PLACE = 0.02  # of the frame


class _Stored(NamedTuple):
    id: str
    camera: str
    recording: str | None  # None if the event was stored without a fingerprint
    start: float
    offset: float
    points: tuple[tuple[float, ...], ...]


class Rescans:
    """Matches the events of ``cameras`` with the stored ``records`` of earlier scans.

    ``identify`` returns the present fingerprint of a file, or None if it cannot be read.
    """

    def __init__(
        self,
        records: Iterable[Mapping[str, Any]],
        cameras: Sequence[Camera],
        identify: Callable[[Recording], str | None],
    ) -> None:
        self._scanned = {(camera.name, each.uri) for camera in cameras for each in camera.recordings}
        self._stored: dict[str, list[_Stored]] = defaultdict(list)  # by file
        self._files: dict[str | None, set[str]] = defaultdict(set)  # by fingerprint
        self._earlier: dict[tuple[str, str], list[_Stored]] = {}  # by camera and file, while that is scanned
        self._recordings = {each.uri: each for camera in cameras for each in camera.recordings}
        self._identify = cache(identify)
        for each in records if self._scanned else ():
            start = datetime.fromisoformat(each["start"]).timestamp()
            recording = each.get("recording")
            points = tuple(map(tuple, each["path"][:_NUM_POINTS]))
            stored = _Stored(each["id"], each["camera"], recording, start, each["offset_seconds"], points)
            self._stored[each["file"]].append(stored)
            self._files[recording].add(each["file"])

    def update(self, file: FileReport) -> list[str]:
        """Note that the scan of a file starts or is complete. Returns the ids of the events that are now obsolete."""
        if file.is_complete:
            return [each.id for each in self._earlier.pop((file.camera, file.uri)) if each.camera == file.camera]
        stated = read_path(file.uri).start
        found = [
            each
            for each in self._available(file.camera, file.uri)
            if each.recording == file.recording
            or (each.recording is None and (stated or abs(each.start - each.offset - file.start) < _SAME_SECONDS))
        ]
        place = file.uri
        for other in sorted(self._files[file.recording] - {file.uri}):  # it was moved, renamed or copied
            if not found and (not stated or read_path(other).start in (None, stated)) and self._is_free(other, file):
                place = other
                found = [each for each in self._stored[other] if each.recording == file.recording]
        self._earlier[file.camera, file.uri] = found
        ids = {each.id for each in found}
        self._stored[place] = [each for each in self._stored[place] if each.id not in ids]
        return []

    def take_earlier(self, event: Event) -> str | None:
        """Return the id of the stored event of the same object, which no other event can then replace."""
        if event.file is None or event.end is None or (offset := event.offset_seconds) is None:
            return None
        earlier = self._earlier[event.camera, event.file]
        if near := [each for each in earlier if abs(each.offset - offset) < _SAME_SECONDS]:
            best = min(near, key=lambda each: abs(each.offset - offset) + math.dist(each.points[0], event.path[0]))
            earlier.remove(best)
            return best.id
        for each in self._available(event.camera, event.file):  # the file has grown, or its fingerprint is unknown
            is_same_time = abs(each.start - event.start.timestamp()) < _GROWN_SECONDS
            may_be_same = is_same_time or (each.recording is None and event.time_source != "metadata")
            if may_be_same and _is_same_passage(each, offset, event.path):
                self._stored[event.file].remove(each)
                return each.id
        return None

    def _available(self, camera: str, uri: str) -> list[_Stored]:
        """Return a file's events, except those of another camera that also scans it."""
        return [each for each in self._stored[uri] if each.camera == camera or (each.camera, uri) not in self._scanned]

    def _is_free(self, uri: str, file: FileReport) -> bool:
        """Return whether this run does not also scan the same recording at ``uri``."""
        return uri not in self._recordings or self._identify(self._recordings[uri]) != file.recording


def _is_same_passage(stored: _Stored, offset: float, path: Sequence[Sequence[float]]) -> bool:
    """Return whether two paths are at the same places at the same times. Another model may find an object later."""
    old = np.reshape(stored.points, (-1, 3)) + np.array([stored.offset, 0, 0])
    new = np.reshape(path[:_NUM_POINTS], (-1, 3)) + np.array([offset, 0, 0])
    if not (len(old) and len(new)):
        return len(old) == len(new) and stored.offset == offset
    shared = new[(new[:, 0] >= old[0, 0]) & (new[:, 0] <= old[-1, 0])]
    x, y = (np.interp(shared[:, 0], old[:, 0], old[:, axis]) - shared[:, axis] for axis in (1, 2))
    return len(shared) >= min(3, len(new)) and bool(np.median(np.hypot(x, y)) < _SAME_PLACE)
