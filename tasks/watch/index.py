"""An in-memory index of ``events.jsonl`` for the page's filters and counts. It is rebuilt at every start."""

from __future__ import annotations

import sqlite3
from collections.abc import Mapping
from datetime import datetime
from typing import Any, NamedTuple

_SCHEMA = """
create table marks (time real, offset integer, camera text, kind text, name text,
    primary key (time, offset, kind, name)) without rowid;
create table counts (hour text, camera text, kind text, name text, time real, count integer,
    primary key (hour, camera, kind, name)) without rowid;
"""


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
