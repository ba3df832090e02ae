"""The output folder of a watcher. One process at a time may use it.

=================  ========================================================================================
``events.jsonl``   one line per event that has ended
``gaps.jsonl``     one line per gap of a live camera
``clips/DATE/``    thumbnails and clips; only these are ever deleted for space, the oldest first
``cameras/``       a recent picture of each camera
``regions.json``   the regions that were drawn on the page
``sources.json``   hashes of the source of each camera, by which it keeps its name
``state.json``     the names of the cameras, and up to when each was watched
=================  ========================================================================================
"""

from __future__ import annotations

import errno
import json
import shutil
import threading
import time
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import replace
from datetime import datetime
from pathlib import Path
from typing import Any

from filelock import FileLock, Timeout

from tasks.base.documents import read_document
from tasks.base.errors import StorageError
from tasks.storage.links import TEMPORARY_SUFFIX
from tasks.storage.location import location, prove_writable
from tasks.watch.journal import Count, EventIndex, Journal, parse_record
from tasks.watch.policies import RESERVED_BYTES, bytes_to_delete
from tasks.watch.records import FORMAT, Event, EventReport, Gap, file_name, record_line

_LIVE_BYTES = 10**10  # for the clips of live cameras, unless the user has set a budget
_REWRITE_FRACTION = 0.05  # of the time, for replacing events in a long journal
_MAX_DOCUMENT_BYTES = 16 << 20
_MAX_GAPS = 10_000  # that the page can show
_MEDIA = "clips/????-??-??/????????T??????-*.*"


class EventStore:
    """Writes events and their clips, and answers the page's queries. All methods are thread-safe.

    Clips and thumbnails stay within ``keep_bytes``. With None, those of live cameras stay within 10 GB, and those of
    recordings are never deleted.

    Raises:
        StorageError: The folder is not writable, or another watcher uses it.
        InputError: It has files that this release cannot read.
    """

    def __init__(self, folder: Path, keep_bytes: int | None, warn: Callable[[str], None]) -> None:
        self.folder = folder
        self._keep_bytes = keep_bytes
        self._warn = warn
        self._lock = threading.RLock()
        self._changes: dict[str, str | None] = {}  # by id, the line that replaces an event at the next rewrite
        self._rewrite_due = 0.0
        self._num_rewrites = 0
        if not (folder / ".lock").exists():  # a watcher must restart on a full disk too
            prove_writable(location(folder))
        self._folder_lock = FileLock(folder / ".lock", thread_local=False)
        try:
            self._folder_lock.acquire(blocking=False)
        except Timeout:
            raise StorageError(f"another gwm watch is using {folder}: stop it, or choose another --out") from None
        self._index = EventIndex()
        try:
            self._events = Journal(folder / "events.jsonl")
            self._gaps = Journal(folder / "gaps.jsonl")
            self._load()
        except BaseException:
            self._release()
            raise
        for place in (".", "cameras", "clips/*"):
            for leftover in folder.glob(f"{place}/.*{TEMPORARY_SUFFIX}"):
                leftover.unlink()
        files = sorted((path.stat().st_mtime, str(path), path.stat().st_size) for path in folder.glob(_MEDIA))
        spared = filter(self._is_spared, self._events.records())
        self._spared = {str(folder / each[key]) for each in spared for key in ("clip", "thumbnail") if each[key]}
        self._spared &= {path for _, path, _ in files}
        self._media = {path: size for _, path, size in files if path not in self._spared}  # the oldest first
        self._media_bytes = sum(self._media.values())

    def _is_spared(self, event: Mapping[str, Any]) -> bool:
        return self._keep_bytes is None and bool(event["file"])

    def _load(self) -> None:
        self._index.close()
        self._index = EventIndex()
        for offset, record in self._events.load():
            self._index.add(offset, record)
        self._recent_gaps = deque((record for _, record in self._gaps.load()), _MAX_GAPS)

    def close(self) -> None:
        """Write what is left, and release the folder."""
        with self._lock:
            self._rewrite_due = 0.0
            self.flush()
            if lost := self._events.num_unwritten:
                self._warn(f"{lost} events are lost, because {self._events.path} could not be written")
            self._release()

    def _release(self) -> None:
        self._index.close()
        self._folder_lock.release()

    def add_event(self, report: EventReport, replaces: str | None = None) -> Event:
        """Store an event's files, and its record if it has ended. Returns it with the paths of the files.

        The event with the id ``replaces`` goes in the same atomic write. It stays instead if the new one is partial.

        Raises:
            StorageError: A clip that is never to be deleted cannot be written.
        """
        event = report.event
        stem = f"clips/{report.event.start:%Y-%m-%d}/{report.event.id}"
        with self._lock:
            if replaces and report.is_partial:
                self._delete_files([f"{stem}.jpg"])
                return event
            write = self._write_spared if self._is_spared(vars(event)) else self._write_media
            clip = write(f"{stem}.mp4", report.clip)
            event = replace(event, clip=clip, thumbnail=write(f"{stem}.jpg", report.thumbnail))
            if replaces:
                self._changes[replaces] = event.to_json()
            elif event.end is not None:
                self._events.append(event.to_json())
            self.flush()
        return event

    def add_gap(self, gap: Gap) -> None:
        """Store a gap."""
        with self._lock:
            self._gaps.append(record_line(gap))
            self.flush()

    def flush(self) -> None:
        """Write the waiting records. On a full disk, old clips make room for them; if there are none, they wait."""
        with self._lock:
            while self._events.num_unwritten or self._gaps.num_unwritten:
                try:
                    self._flush()
                except OSError as error:
                    if not (error.errno in (errno.ENOSPC, errno.EDQUOT) and self._media):
                        self._warn(f"cannot write to {self.folder} ({error.strerror}); events wait in memory")
                        return
                    self._delete_oldest(is_disk_full=True)
            if self._changes and time.monotonic() >= self._rewrite_due:
                self._apply_changes()

    def _flush(self) -> None:
        for offset, record in self._events.flush():
            self._index.add(offset, record)
        self._recent_gaps.extend(record for _, record in self._gaps.flush())

    def remove_events(self, ids: Iterable[str]) -> None:
        """Delete events and their files, at the latest on ``close``."""
        with self._lock:
            self._changes |= dict.fromkeys(ids)
            self.flush()

    def recorded_events(self) -> Iterator[dict[str, Any]]:
        """Yield the records of the events in recordings. Call it before the cameras start."""
        return (record for record in self._events.records() if record["file"])

    def _apply_changes(self) -> None:
        began = time.monotonic()
        try:
            replaced = self._events.rewrite(self._changes)
        except OSError as error:
            self._warn(f"cannot write to {self.folder} ({error.strerror}); the events of the earlier scan stay")
        else:
            self._changes = {}
            self._num_rewrites += 1
            self._delete_files(record[key] for record in replaced for key in ("clip", "thumbnail") if record[key])
            self._load()
        self._rewrite_due = began + (time.monotonic() - began) / _REWRITE_FRACTION

    def _delete_files(self, relative: Iterable[str]) -> None:
        for path in {str(self.folder / each) for each in relative}:
            if path in self._media or path in self._spared:
                self._delete_media(path)

    def _write_spared(self, relative: str, data: bytes | None) -> str | None:
        """A recording can be scanned again, so the scan ends before it loses a clip."""
        if data is None:
            return None
        if shutil.disk_usage(self.folder).free < len(data) + RESERVED_BYTES:
            raise StorageError(f"the disk of {self.folder} is full: free some space or set --keep, and scan again")
        location(self.folder / relative).write_bytes(data)
        self._spared.add(str(self.folder / relative))
        return relative

    def _write_media(self, relative: str, data: bytes | None) -> str | None:
        if data is None:
            return None
        path = str(self.folder / relative)
        try:
            if not self._make_room(len(data)):
                raise StorageError("the disk is full, or --keep is too small")
            location(path).write_bytes(data)
        except (StorageError, OSError) as error:
            self._warn(f"events are stored without clips: {getattr(error.__cause__, 'strerror', None) or error}")
            return None
        self._media_bytes += len(data) - self._media.pop(path, 0)
        self._media[path] = len(data)
        return relative

    def _make_room(self, num_bytes: int) -> bool:
        budget = self._keep_bytes or _LIVE_BYTES
        is_within_budget = self._media_bytes + num_bytes <= budget
        free = shutil.disk_usage(self.folder).free
        excess = bytes_to_delete(num_bytes, stored=self._media_bytes, budget=budget, free=free)
        target = self._media_bytes - (excess or 0)
        while self._media_bytes > target:
            self._delete_oldest(is_disk_full=is_within_budget)
        return excess is not None

    def _delete_oldest(self, *, is_disk_full: bool) -> None:
        budget = (self._keep_bytes or _LIVE_BYTES) / 1e9
        cause = "the disk is full" if is_disk_full else f"the clips fill --keep ({budget:g} GB)"
        advice = "free some space" if is_disk_full else "raise --keep"
        self._warn(
            f"{cause}, so the oldest clips in {self.folder} are deleted; their events stay. To keep more, {advice}"
        )
        self._delete_media(next(iter(self._media)))

    def _delete_media(self, path: str) -> None:
        self._media_bytes -= self._media.pop(path, 0)
        self._spared.discard(path)
        with suppress(OSError):  # the user may have deleted it; the folder of a day goes with its last file
            Path(path).unlink()
            Path(path).parent.rmdir()

    def read_document(self, name: str) -> dict[str, Any]:
        """Return the entries by camera of ``regions``, ``sources`` or ``state``."""
        path = self.folder / f"{name}.json"
        return parse_record(read_document(path, _MAX_DOCUMENT_BYTES), str(path))["cameras"] if path.exists() else {}

    def write_document(self, name: str, cameras: dict[str, Any]) -> None:
        """Replace ``regions``, ``sources`` or ``state`` atomically. Raises StorageError."""
        location(self.folder / f"{name}.json").write_bytes(json.dumps({"format": FORMAT, "cameras": cameras}).encode())

    def picture_path(self, camera: str) -> Path:
        """Return where a recent picture of a camera is kept."""
        return self.folder / "cameras" / f"{file_name(camera)}.jpg"

    def find_events(self, **query: Any) -> list[dict[str, Any]]:
        """Return the records that ``EventIndex.find`` selects."""
        with self._lock:
            return self._events.read(self._index.find(**query))

    def counts(self, start: float, end: float) -> list[Count]:
        """See ``EventIndex.counts``."""
        with self._lock:
            return self._index.counts(start, end)

    def latest_hour(self, end: float) -> float | None:
        """See ``EventIndex.latest_hour``."""
        with self._lock:
            return self._index.latest_hour(end)

    def gaps(self, start: float, end: float) -> list[dict[str, Any]]:
        """Return the records of the gaps that overlap a span of Unix time."""
        with self._lock:
            gaps = list(self._recent_gaps)
        clock = datetime.fromisoformat
        return [gap for gap in gaps if clock(gap["end"]).timestamp() > start and clock(gap["start"]).timestamp() < end]

    @property
    def revision(self) -> int:
        """A number that changes with every stored record."""
        return self._events.num_bytes + self._gaps.num_bytes + (self._num_rewrites << 32)
