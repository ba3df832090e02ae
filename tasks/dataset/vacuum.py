"""Deletes files that killed runs left behind, and replaced masks. Every version of the frames table stays complete.

An unpublished file may also belong to a running ingest that will publish it later, so only old files are deleted.
"""

from __future__ import annotations

from datetime import UTC, datetime, timedelta

from tasks.base.errors import DatasetError, InputError
from tasks.dataset.entries import read_entries
from tasks.dataset.tables import (
    CLIPS_TABLE,
    FRAMES_TABLE,
    MASKS_TABLE,
    REJECTED_TABLE,
    open_table,
    table_exists,
    table_uri,
)
from tasks.dataset.writer import remove_abandoned
from tasks.storage.location import location

DEFAULT_GRACE_HOURS = 24
"""Must exceed the time between writing a shard and publishing it."""


def vacuum(uri: str, *, older_than_hours: float = DEFAULT_GRACE_HOURS, dry_run: bool = False) -> dict[str, int]:
    """Delete unused files, or with ``dry_run`` only list them. Returns their sizes in bytes by path in the dataset.

    Raises:
        DatasetError: there is no dataset, or another program rewrote its frames or masks. Nothing is deleted then,
            since the original files are needed to restore the table.
        InputError: the age is negative.
        StorageError: the storage can not be read or written.
    """
    if older_than_hours < 0:
        raise InputError(f"older_than_hours={older_than_hours}: expected 0 or more")
    known = (FRAMES_TABLE, CLIPS_TABLE, REJECTED_TABLE, MASKS_TABLE)
    tables = [name for name in known if table_exists(table_uri(uri, name))]
    if not tables:
        raise DatasetError(f"no dataset at {uri}: give the folder that gwm ingest wrote")
    sizes = {}
    latest = datetime.now(UTC) - timedelta(hours=older_than_hours)
    for path in [f"{name}/{file}" for name in tables for file in _unused_files(uri, name, int(older_than_hours))]:
        place = location(uri) / path
        # The log still lists files that an earlier vacuum deleted, and deltalake compares whole hours only.
        if place.exists() and place.modified() <= latest:
            sizes[path] = place.size()
            if not dry_run:
                place.delete()
    if not dry_run:
        remove_abandoned(uri, older_than_seconds=3600 * older_than_hours)
    return sizes


def _unused_files(uri: str, name: str, hours: int) -> list[str]:
    """Return the files that the newest version of a table does not use; for frames, those that no version uses."""
    table = open_table(table_uri(uri, name))
    if name in (FRAMES_TABLE, MASKS_TABLE):
        read_entries(table, table_uri(uri, name))
    files = set(table.vacuum(hours, dry_run=True, enforce_retention_duration=False, full=True))
    if name == FRAMES_TABLE:  # without ``full``, deltalake lists the files that only older versions use
        files -= set(table.vacuum(0, dry_run=True, enforce_retention_duration=False))
    return sorted(files)
