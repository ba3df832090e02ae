"""A file of JSON lines that survives ``kill -9`` and a full disk, and an index of the events in such a file.

The index serves the page's filters and counts. It is in memory, and rebuilt at every start.
"""

from __future__ import annotations

import json
import os
import sqlite3
from collections import deque
from collections.abc import Iterator, Mapping
from datetime import datetime
from pathlib import Path
from typing import Any, NamedTuple

from tasks.base.errors import InputError, NewerReleaseError
from tasks.storage.location import temporary_beside
from tasks.watch.records import FORMAT

_SCHEMA = """
create table marks (time real, offset integer, camera text, kind text, name text,
    primary key (time, offset, kind, name)) without rowid;
create table counts (hour text, camera text, kind text, name text, time real, count integer,
    primary key (hour, camera, kind, name)) without rowid;
"""


def parse_record(line: bytes | str, name: str) -> dict[str, Any]:
    """Return a stored record. Raises InputError if it is none, and NewerReleaseError for a later format."""
    try:
        record = json.loads(line)
        is_newer = record["format"] > FORMAT
    except (ValueError, KeyError, TypeError, RecursionError) as error:
        raise InputError(f"{name} is not a record of gwm watch: remove it, or choose another --out") from error
    if is_newer:
        raise NewerReleaseError(
            f"{name} has format {record['format']}; this release reads format {FORMAT}: upgrade gwm"
        )
    return record


class Journal:
    """Appends whole lines. Lines that do not fit on the disk wait in memory for the next ``flush``."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.num_bytes = 0
        self._unwritten: deque[bytes] = deque()
        path.touch()

    def load(self) -> Iterator[tuple[int, dict[str, Any]]]:
        """Yield each record with its offset, and cut off a last line that a crash has left incomplete."""
        self.num_bytes = 0
        with self.path.open("rb") as file:
            for number, line in enumerate(file, 1):
                if not line.endswith(b"\n"):
                    os.truncate(self.path, self.num_bytes)
                    return
                if line.strip():
                    yield self.num_bytes, parse_record(line, f"line {number} of {self.path}")
                self.num_bytes += len(line)

    def read(self, offsets: list[int]) -> list[dict[str, Any]]:
        """Return the records at these offsets."""
        with self.path.open("rb") as file:
            return [json.loads(file.readline()) for offset in offsets if file.seek(offset) == offset]

    def append(self, line: str) -> None:
        """Queue a line for ``flush``."""
        self._unwritten.append(f"{line}\n".encode())

    @property
    def num_unwritten(self) -> int:
        """The number of lines that wait for ``flush``."""
        return len(self._unwritten)

    def flush(self) -> Iterator[tuple[int, dict[str, Any]]]:
        """Write the waiting lines, and yield each like ``load``. Raises OSError, and then leaves no part of a line."""
        while self._unwritten:
            with self.path.open("ab", buffering=0) as file:
                offset = file.seek(0, os.SEEK_END)
                rest = self._unwritten[0]
                try:
                    while rest:
                        rest = rest[file.write(rest) :]
                    os.fsync(file.fileno())
                except OSError:
                    file.truncate(offset)
                    raise
                self.num_bytes = file.tell()
            yield offset, json.loads(self._unwritten.popleft())

    def records(self) -> Iterator[dict[str, Any]]:
        """Yield the records that have been written."""
        with self.path.open("rb") as file:
            yield from (json.loads(line) for line in file if line.strip())

    def rewrite(self, changes: Mapping[str, str | None]) -> list[dict[str, Any]]:
        """Atomically replace or remove records by their id.

        Returns the records that ``changes`` applied to. New lines go to the end.
        """
        changed = []
        with temporary_beside(self.path) as temporary:
            with self.path.open("rb") as old, temporary.open("wb") as new:
                for line in old:
                    if line.strip() and (record := json.loads(line))["id"] in changes:
                        changed.append(record)
                    elif line.strip():
                        new.write(line)
                new.writelines(f"{each}\n".encode() for each in changes.values() if each)
                new.flush()
                os.fsync(new.fileno())
            temporary.replace(self.path)
        return changed


class Count(NamedTuple):
    """How often something happened in one hour, which is in ISO 8601 and in the time zone of the events.

    ``kind`` is ``event``, ``zone``, ``in`` or ``out``; ``name`` is that of the zone or the line.
    """

    hour: str
    camera: str
    kind: str
    name: str
    number: int


class EventIndex:
    """Finds events by time, camera, zone and line. Callers must not use it concurrently."""

    def __init__(self) -> None:
        self._database = sqlite3.connect(":memory:", check_same_thread=False, isolation_level=None)
        self._database.executescript(_SCHEMA)

    def close(self) -> None:
        """Release the memory."""
        self._database.close()

    def add(self, offset: int, record: Mapping[str, Any]) -> None:
        """Index the event at an offset of the file. A crossing counts in its own hour, all else at the start."""
        camera = record["camera"]
        start = datetime.fromisoformat(record["start"])
        marks = [("event", "", start), *(("zone", zone, start) for zone in record["zones"])]
        marks += [
            (each["direction"], each["line"], datetime.fromisoformat(each["time"])) for each in record["crossings"]
        ]
        for kind, name, time in marks:
            hour = time.replace(minute=0, second=0, microsecond=0)
            self._database.execute(
                "insert or ignore into marks values (?, ?, ?, ?, ?)", (start.timestamp(), offset, camera, kind, name)
            )
            self._database.execute(
                "insert into counts values (?, ?, ?, ?, ?, 1) on conflict do update set count = count + 1",
                (hour.isoformat(timespec="minutes"), camera, kind, name, hour.timestamp()),
            )

    def find(self, *, camera: str | None, kind: str, name: str, start: float, end: float, limit: int) -> list[int]:
        """Return the offsets of the latest matching events that start in a span of Unix time, the latest first."""
        rows = self._database.execute(
            "select offset from marks where time >= ? and time < ? and kind = ? and name = ? "
            "and camera = coalesce(?, camera) order by time desc, offset desc limit ?",
            (start, end, kind, name, camera, limit),
        )
        return [offset for (offset,) in rows]

    def counts(self, start: float, end: float) -> list[Count]:
        """Return the counts of the hours that start in a span of Unix time, in order."""
        rows = self._database.execute(
            "select hour, camera, kind, name, count from counts where time >= ? and time < ? order by time, 2, 4, 3",
            (start, end),
        )
        return [Count(*row) for row in rows]

    def latest_hour(self, end: float) -> float | None:
        """Return the start of the last hour before ``end`` that has an event, as Unix time."""
        return self._database.execute("select max(time) from counts where time < ?", (end,)).fetchone()[0]
