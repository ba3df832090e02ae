"""A file of JSON lines that survives ``kill -9`` and a full disk."""

from __future__ import annotations

import json
import os
from collections import deque
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

from tasks.base.errors import InputError, NewerReleaseError
from tasks.storage.links import TEMPORARY_SUFFIX
from tasks.watch.records import FORMAT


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
        temporary = self.path.with_name(f".{self.path.name}{TEMPORARY_SUFFIX}")
        try:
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
        finally:
            temporary.unlink(missing_ok=True)
        return changed
