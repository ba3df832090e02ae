"""Events and gaps as they are stored, and the reports that a camera sends to the watcher."""

from __future__ import annotations

import hashlib
import json
import re
from dataclasses import asdict, dataclass
from datetime import datetime
from typing import Literal, NamedTuple

from tasks.base.errors import RejectionReason

FORMAT = 1
"""Of every record in the output folder."""

TimeSource = Literal["path", "metadata", "sequence", "modified"]


@dataclass(frozen=True, kw_only=True)
class Crossing:
    """An object's passage over a counting line.

    Attributes:
        line: The line's name.
        direction: ``in`` is downwards over a line that was drawn from left to right; ``out`` is the opposite.
        time: When the object was on the line.
    """

    line: str
    direction: Literal["in", "out"]
    time: datetime


@dataclass(frozen=True, kw_only=True)
class Event:
    """One moving object, as yielded by `gwm.watch`. Positions are fractions of the frame, from its top left corner.

    Attributes:
        id: Unique, and the same when the event starts and when it ends.
        camera: The camera's name.
        start: When the object was first seen, with the time zone.
        end: When it was last seen; None in the event that announces the start.
        path: Up to 100 points ``(seconds since the start, x, y)`` of the bottom centre of its box.
        box: ``(left, top, width, height)`` in the frame of the thumbnail.
        size: The largest fraction of the frame that it covered.
        confidence: The mean foreground probability of its masks, from 0.5 to 1.
        zones: The zones that it entered, in order.
        crossings: Its passages over counting lines, in order.
        model: The model that was in use.
        file: For a recording, the file in which the event starts.
        offset_seconds: For a recording, the position of the start in that file.
        thumbnail: A JPEG file, relative to the output folder; None without such a folder, or if the disk is full.
        clip: An MP4 file, likewise; also None in the event that announces the start.
        recording: For a recording, a fingerprint of that file's content.
        time_source: For a recording, where its time comes from: ``path``, ``metadata`` (the creation time),
            ``sequence`` (the end of the previous file) or ``modified`` (the modification time, which is a guess).
        kind: The class of the object or ``unknown``; None unless the model knows kinds. It may change by the end.
        kind_confidence: From 0 to 1, likewise.
    """

    id: str
    camera: str
    start: datetime
    end: datetime | None
    path: tuple[tuple[float, float, float], ...]
    box: tuple[float, float, float, float]
    size: float
    confidence: float
    zones: tuple[str, ...]
    crossings: tuple[Crossing, ...]
    model: str
    file: str | None = None
    offset_seconds: float | None = None
    thumbnail: str | None = None
    clip: str | None = None
    recording: str | None = None
    time_source: TimeSource | None = None
    kind: str | None = None
    kind_confidence: float | None = None

    def to_json(self) -> str:
        """Return the event as a line of ``events.jsonl``, without the line break."""
        return record_line(self)


@dataclass(frozen=True, kw_only=True)
class Gap:
    """A time in which a live camera was not analysed."""

    camera: str
    start: datetime
    end: datetime
    reason: str


CameraState = Literal["starting", "live", "offline", "refused", "scanning", "done", "failed"]


@dataclass(frozen=True, kw_only=True)
class CameraStatus:
    """The state of a camera. The counts are totals since its start.

    Attributes:
        detail: Why it is offline, or the file that is being scanned.
        reason: Of the error that the watcher raises if all cameras are refused or have failed.
        clock: Unix time of the last analysed frame.
        delay_seconds: From that frame's arrival to the end of its analysis.
        progress: The fraction of its recordings that has been scanned.
    """

    camera: str
    state: CameraState = "starting"
    detail: str = ""
    reason: RejectionReason = "corrupt"
    clock: float | None = None
    delay_seconds: float | None = None
    fps: float = 0.0
    progress: float | None = None
    num_analysed: int = 0
    num_dropped: int = 0
    num_damaged: int = 0
    is_camera_moving: bool = False
    model: str = ""


class StatusReport(NamedTuple):
    """A status, and the last frame with its masks as JPEG if one is due."""

    status: CameraStatus
    preview: bytes | None = None


class EventReport(NamedTuple):
    """An event that has started or ended, and the contents of its files. An interruption ends a partial one."""

    event: Event
    thumbnail: bytes | None
    clip: bytes | None
    is_partial: bool = False


class FileReport(NamedTuple):
    """Precedes the events of a recording, and follows them with ``is_complete`` if all of it was scanned."""

    camera: str
    uri: str
    recording: str
    start: float
    time_source: TimeSource
    is_complete: bool = False


class SampleReport(NamedTuple):
    """A clip for training, and its path in the footage folder."""

    path: str
    clip: bytes


Report = StatusReport | EventReport | FileReport | SampleReport | str
"""A string is a warning."""


def record_line(record: Event | Gap) -> str:
    """Return a record as JSON with its format, and with times in ISO 8601."""
    values = {"format": FORMAT, **asdict(record)}
    values = {key: value for key, value in values.items() if values.get("kind") or not key.startswith("kind")}
    return json.dumps(values, separators=(",", ":"), default=lambda time: time.isoformat(timespec="milliseconds"))


def local_time(clock: float) -> datetime:
    """Return a Unix time in this machine's time zone, rounded to milliseconds."""
    return datetime.fromtimestamp(round(clock, 3)).astimezone()


def file_name(name: str) -> str:
    """Return a name that is safe as one part of a path. Different names stay different."""
    if re.fullmatch(r"[a-z0-9][a-z0-9_-]{0,39}", name):
        return name
    words = "-".join(re.findall(r"[a-z0-9]+", name.lower()))[:40] or "camera"
    return f"{words}-{hashlib.sha256(name.encode(errors='replace')).hexdigest()[:6]}"
