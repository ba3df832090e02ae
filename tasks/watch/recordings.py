"""Which files belong to one camera, what identifies each, and when it was recorded."""

from __future__ import annotations

import hashlib
import os
import time
from collections import defaultdict
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from datetime import datetime
from itertools import pairwise
from typing import BinaryIO, NamedTuple

from tasks.base.errors import GwmError
from tasks.base.limits import DecodeLimits
from tasks.footage.files import base_name, natural_key, open_footage, seekable, stream_uri, whole_uri
from tasks.footage.frames import further_streams
from tasks.footage.search import FootageItem
from tasks.storage.location import location
from tasks.watch.layouts import PathFacts
from tasks.watch.records import TimeSource

_MAX_SEAM_SECONDS = 5.0  # between consecutive files; names give whole seconds, and recorders cut at I-frames
_MAX_COPY_SECONDS = 600.0  # between the modification times of files that were copied together, in any order
_SAMPLE_BYTES = 1 << 20


class Recording(NamedTuple):
    """A video file, and what its path states. ``within`` is that of its ``FootageItem``."""

    uri: str
    facts: PathFacts
    within: str | None = None

    @property
    def stream(self) -> int | None:
        """The index of its video stream in the file; None is the one that players show."""
        return None if self.uri == whole_uri(self.uri) else int(self.uri.rpartition("=")[2])

    def further_streams(self, limits: DecodeLimits) -> list[Recording]:
        """Return a recording for each other video stream of the file, such as that of a dashcam's rear camera."""
        item = FootageItem(uri=self.uri, kind="video", clip=base_name(self.uri), within=self.within)
        with suppress(GwmError):  # the scan reports it
            return [self._replace(uri=stream_uri(self.uri, index)) for index in further_streams(item, limits)]
        return []

    @contextmanager
    def open(self, limits: DecodeLimits) -> Iterator[BinaryIO]:
        """Yield the seekable file. Raises FootageError."""
        with seekable(open_footage(self.uri, self.within), limits, base_name(self.uri)) as file:
            yield file

    def identify(self, limits: DecodeLimits) -> str | None:
        """Return the fingerprint; None if the file cannot be read."""
        with suppress(GwmError, OSError), self.open(limits) as file:
            return fingerprint(file, self.stream)
        return None

    def modified(self) -> float:
        """Return the modification time, or the present if a web server does not tell."""
        with suppress(GwmError, NotImplementedError):
            return location(whole_uri(self.uri)).modified().timestamp()
        return time.time()


class Span(NamedTuple):
    """When a file was recorded, in Unix time.

    Attributes:
        stated: The start according to the file alone.
        continues: Whether it follows the previous file without a break.
        overlaps: Whether it covers the same time as the previous file, beyond a seam.
    """

    start: float
    end: float
    source: TimeSource
    stated: float
    continues: bool = False
    overlaps: bool = False


def in_order(recordings: Iterable[Recording]) -> tuple[Recording, ...]:
    """Sort by the time in the path, then by name."""
    return tuple(sorted(recordings, key=lambda each: (each.facts.start or 0.0, natural_key(each.uri))))


def group_by_camera(recordings: Iterable[Recording]) -> dict[tuple[tuple[str, ...], str], tuple[Recording, ...]]:
    """Return the files of each camera by its folders and its label.

    A number is a running number, unless many files that differ in it start together: then it is a channel.
    """
    groups = defaultdict(list)
    cameras = defaultdict(list)
    for each in recordings:
        groups[each.facts.folders, each.facts.label].append(each)
    for (folders, label), files in groups.items():
        starts = sorted((f.start, f.number) for _, f, _ in files if f.start is not None and not f.is_part)
        num_together = sum(b[0] - a[0] <= 1 and a[1] != b[1] for a, b in pairwise(starts))
        for each in files:
            channel = each.facts.number if 4 * num_together >= len(files) else ""
            cameras[folders, "_".join(filter(None, (label, channel)))].append(each)
    return {key: in_order(files) for key, files in cameras.items()}


def fingerprint(file: BinaryIO, stream: int | None = None) -> str:
    """Return a hash of a file's length and of its first, middle and last mebibyte, so that it is not read twice."""
    size = file.seek(0, os.SEEK_END)
    digest = hashlib.sha256((str(size) if stream is None else f"{size} {stream}").encode())
    for offset in sorted({max(0, size - _SAMPLE_BYTES) * half // 2 for half in range(3)}):
        file.seek(offset)
        digest.update(file.read(_SAMPLE_BYTES))
    file.seek(0)
    return digest.hexdigest()[:32]


def recording_span(facts: PathFacts, *, created: str, modified: float, duration: float, previous: Span | None) -> Span:
    """Return when a file was recorded: by its path, or else its container's creation time, or its modification time.

    A file follows the previous one if both are parts with one time, or were evidently split or copied together.
    """
    source: TimeSource = "modified"
    stated = modified - duration
    with suppress(ValueError, OverflowError):
        if 1990 < (declared := datetime.fromisoformat(created)).year < 2200:  # else the clock was never set
            stated = declared.timestamp()
            source = "metadata"
    if facts.start is not None:
        stated = facts.start
        source = "path"
    if previous is None:
        return Span(stated, stated + duration, source, stated)
    earliest = previous.end - min(_MAX_SEAM_SECONDS, (previous.end - previous.start) / 2)
    latest = previous.end + _MAX_SEAM_SECONDS
    is_seam = earliest <= stated <= latest
    follows = {
        "path": facts.is_part and stated == previous.stated,
        "metadata": previous.stated <= stated <= latest,
        "modified": previous.stated - duration - _MAX_COPY_SECONDS <= stated <= latest,
    }
    if follows[source]:
        source = source if is_seam or source == "modified" else "sequence"
        return Span(previous.end, previous.end + duration, source, stated, continues=True)
    return Span(stated, stated + duration, source, stated, is_seam, previous.start <= stated < earliest)
