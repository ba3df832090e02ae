"""Removes files that killed runs left behind, and masks that others replaced. All versions of a dataset stay complete.

An unpublished file may also belong to a running ingest, which publishes it later. Only old files are removed.
"""

from __future__ import annotations

from datetime import UTC, datetime, timedelta

from tasks.dataset._tables import (
    CLIPS_TABLE,
    FRAMES_TABLE,
    MASKS_TABLE,
    REJECTED_TABLE,
    open_table,
    table_exists,
    table_uri,
)
from tasks.dataset.writer import remove_abandoned
from tasks.errors import DatasetError, InputError
from tasks.storage import location

DEFAULT_GRACE_HOURS = 24
"""Longer than the time between writing and publishing a shard."""


def vacuum(uri: str, *, older_than_hours: float = DEFAULT_GRACE_HOURS, dry_run: bool = False) -> dict[str, int]:
    """Remove, or with ``dry_run`` only list, unpublished files; return the size in bytes by path in the dataset.

    Raises DatasetError where there is no dataset, InputError for a negative age, StorageError when the place can not
    be read or written.
    """
    if older_than_hours < 0:
        raise InputError(f"older_than_hours={older_than_hours}: expected 0 or more")
    known = (FRAMES_TABLE, CLIPS_TABLE, REJECTED_TABLE, MASKS_TABLE)
    tables = [name for name in known if table_exists(table_uri(uri, name))]
    if not tables:
        raise DatasetError(f"no dataset at {uri}: give the folder that gwm ingest wrote")
    sizes, latest = {}, datetime.now(UTC) - timedelta(hours=older_than_hours)
    for name in tables:
        for file in _unused_files(table_uri(uri, name), int(older_than_hours), keeps_versions=name == FRAMES_TABLE):
            place = location(uri) / name / file
            if not place.exists():  # the log goes on telling of what an earlier vacuum has removed
                continue
            if place.modified() > latest:  # deltalake counts whole hours
                continue
            sizes[f"{name}/{file}"] = place.size()
            if not dry_run:
                place.delete()
    if not dry_run:
        remove_abandoned(uri, older_than_seconds=3600 * older_than_hours)
    return sizes


def _unused_files(uri: str, hours: int, *, keeps_versions: bool) -> list[str]:
    """Return files that the newest version of a table does not use; with ``keeps_versions``, that no version uses."""
    table = open_table(uri)
    files = set(table.vacuum(hours, dry_run=True, enforce_retention_duration=False, full=True))
    if keeps_versions:  # without ``full``, deltalake lists files that older versions use
        files -= set(table.vacuum(0, dry_run=True, enforce_retention_duration=False))
    return sorted(files)
