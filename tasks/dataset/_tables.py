"""The Delta tables of a dataset: opens them with clear errors, and lets one writer at a time change them.

The content of a transaction follows from the current version of the table. When another writer commits first, it must
be worked out again. So deltalake must not retry a commit by itself; ``retry_commit`` does.
"""

from __future__ import annotations

import random
import re
import time
from collections.abc import Callable
from typing import Any, TypeVar

import pyarrow as pa
from deltalake import CommitProperties, DeltaTable
from deltalake.exceptions import CommitFailedError, DeltaError, TableNotFoundError
from deltalake.table import TableMerger

from tasks.errors import DatasetError, StorageError
from tasks.release import VERSION
from tasks.storage import location, storage_options

Result = TypeVar("Result")

FRAMES_TABLE, CLIPS_TABLE, REJECTED_TABLE, MASKS_TABLE = "frames", "clips", "rejected", "masks"
"""Folders of the Delta tables in a dataset."""

COMMITS_PER_CHECKPOINT = 20

TABLE_PROPERTIES = {
    # Old versions must stay readable, so neither the log nor removed files expire.
    "delta.enableExpiredLogCleanup": "false",
    "delta.logRetentionDuration": "interval 3650 days",
    "delta.deletedFileRetentionDuration": "interval 3650 days",
    "delta.checkpointInterval": str(COMMITS_PER_CHECKPOINT),
}

MAX_SMALL_FILES = 50
"""Every transaction adds a small file to the tables of clips and rejections; more than this many are merged."""

_RELEASE_KEY = "gwm.release"
_MAX_COMMIT_ATTEMPTS = 60
_LONGEST_PAUSE_SECONDS = 1.0
_jitter = random.Random()  # pauses must not use the random numbers of seeded experiments


def table_uri(dataset_uri: str, name: str) -> str:
    """Return the URI of a table of a dataset."""
    return (location(dataset_uri) / name).uri


def table_exists(uri: str) -> bool:
    """Return whether there is a Delta table. Raises StorageError when the place can not be reached."""
    try:
        return DeltaTable.is_deltatable(uri, storage_options=storage_options(uri))
    except (OSError, DeltaError) as error:
        raise StorageError(f"{uri}: {_causes(error)}; check the address, the credentials and the endpoint") from error


def open_table(uri: str, version: int | None = None) -> DeltaTable:
    """Open a table at ``version``, or at the newest one.

    Raises DatasetError when there is no table or no such version, StorageError when the place can not be read.
    """
    try:
        return DeltaTable(uri, version=version, storage_options=storage_options(uri))
    except TableNotFoundError as error:
        raise no_dataset(uri) from error
    except (OSError, DeltaError) as error:
        if version is not None and table_exists(uri):
            newest = DeltaTable(uri, storage_options=storage_options(uri)).version()
            raise DatasetError(
                f"{uri} has no version {version}: expected 0 to {newest}; leave it out for the newest"
            ) from error
        raise StorageError(f"{uri}: {_causes(error)}; check the address, the credentials and the endpoint") from error


def no_dataset(uri: str) -> DatasetError:
    """Return the error for a table that is not there."""
    return DatasetError(f"no dataset at {uri}: create it with gwm ingest")


def find_table(uri: str) -> DeltaTable | None:
    """Open the newest version of a table; return None where there is no table."""
    try:
        return open_table(uri)
    except DatasetError:
        return None


def commit_properties(metadata: dict[str, Any] | None = None) -> CommitProperties:
    """Return options by which a commit fails when another writer was first; it names this release."""
    return CommitProperties(custom_metadata={_RELEASE_KEY: VERSION, **(metadata or {})}, max_commit_retries=0)


def writer_of(uri: str) -> str | None:
    """Return the release that wrote the newest version of a table, None where it does not say so."""
    return open_table(uri).history(1)[0].get(_RELEASE_KEY)


def retry_commit(commit: Callable[[], Result], uri: str) -> Result:
    """Call ``commit`` again for as long as another writer is first. It opens the table and writes one transaction."""
    for attempt in range(_MAX_COMMIT_ATTEMPTS):
        try:
            return commit()
        except CommitFailedError as error:
            last = error
        except DeltaError as error:
            if "already exists" not in str(error):  # two writers created the table at once
                raise StorageError(f"{uri}: commit failed: {_causes(error)}") from error
            last = error
        except OSError as error:
            raise StorageError(f"{uri}: commit failed: {_causes(error)}; nothing was published") from error
        time.sleep(_jitter.uniform(0, min(_LONGEST_PAUSE_SECONDS, 0.02 * 2**attempt)))
    raise StorageError(
        f"{uri}: other writers committed first {_MAX_COMMIT_ATTEMPTS} times in a row ({last}); "
        "run fewer writers at once, or again later"
    )


def merge_rows(uri: str, rows: pa.Table, same: str, actions: Callable[[TableMerger], TableMerger]) -> None:
    """Merge ``rows`` into a table in one transaction, and create the table if there is none.

    same: SQL condition by which a row ``old`` of the table matches a row ``new``. actions: updates, inserts or deletes
    rows that match or do not. Safe with any number of concurrent writers.
    """

    def commit() -> None:
        table = find_table(uri) or DeltaTable.create(
            uri,
            rows.schema,
            configuration=TABLE_PROPERTIES,
            storage_options=storage_options(uri),
            commit_properties=commit_properties(),
        )
        if len(table.file_uris()) > MAX_SMALL_FILES:
            table.optimize.compact(commit_properties=commit_properties())
        merger = table.merge(
            rows,
            same,
            source_alias="new",
            target_alias="old",
            merge_schema=True,  # an earlier release may have made the table with fewer columns
            commit_properties=commit_properties(),
        )
        actions(merger).execute()

    retry_commit(commit, uri)


def _causes(error: Exception) -> str:
    """Return the first and the last of the causes that deltalake tells, each in a coloured line of its own."""
    lines = re.sub(r"\x1b\[\d*m|\u21b3", "", str(error)).splitlines()
    causes = [line.strip() for line in lines if line.strip()]
    return ": ".join(dict.fromkeys((*causes[:1], *causes[-1:])))
