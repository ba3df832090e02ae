"""Opens the Delta tables of a dataset with clear errors, and commits to them with optimistic concurrency.

The content of a transaction depends on the current table version, so it must be recomputed when another writer commits
first. deltalake's own retries are therefore disabled, and ``retry_commit`` repeats the whole transaction.
"""

from __future__ import annotations

import logging
import random
import re
from collections.abc import Callable
from typing import Any, TypeVar

import pyarrow as pa
from deltalake import CommitProperties, DeltaTable
from deltalake.exceptions import CommitFailedError, DeltaError, TableNotFoundError
from deltalake.table import TableMerger
from tenacity import retry, retry_if_exception, stop_after_attempt

from tasks.base.errors import DatasetError, StorageError
from tasks.base.release import VERSION
from tasks.storage.filesystems import storage_options
from tasks.storage.links import commit_lock
from tasks.storage.location import location

Result = TypeVar("Result")

FRAMES_TABLE = "frames"
CLIPS_TABLE = "clips"
REJECTED_TABLE = "rejected"
MASKS_TABLE = "masks"
"""Folders of the Delta tables in a dataset."""

_COMMITS_PER_CHECKPOINT = 20
_KEPT_CHECKPOINTS = 3  # more than one, since a concurrent reader may still be loading an older one

TABLE_PROPERTIES = {
    # Old versions must stay readable, so neither the log nor removed files expire.
    "delta.enableExpiredLogCleanup": "false",
    "delta.logRetentionDuration": "interval 3650 days",
    "delta.deletedFileRetentionDuration": "interval 3650 days",
    "delta.checkpointInterval": str(_COMMITS_PER_CHECKPOINT),
}

MAX_SMALL_FILES = 50
"""Every transaction adds a small file to the ``clips`` or ``rejected`` table; more than this many are compacted."""

_RELEASE_KEY = "gwm.release"
_MAX_COMMIT_ATTEMPTS = 60
_LONGEST_PAUSE_SECONDS = 1.0
_MAX_CAUSE_CHARACTERS = 300
_FORBIDDEN = re.compile("append-only|features? (are |is )?required|unsupported.*feature", re.IGNORECASE)
_jitter = random.Random()  # pauses must not consume the random numbers of seeded experiments
_logger = logging.getLogger(__name__)


def table_uri(dataset_uri: str, name: str) -> str:
    """Return the URI of a table of a dataset."""
    return (location(dataset_uri) / name).uri


def table_exists(uri: str) -> bool:
    """Return whether there is a Delta table at ``uri``. Raises StorageError if the storage is unreachable."""
    try:
        return DeltaTable.is_deltatable(uri, storage_options=storage_options(uri))
    except (OSError, DeltaError) as error:
        raise _unreadable(uri, error) from error


def open_table(uri: str, version: int | None = None) -> DeltaTable:
    """Open a table at ``version``, by default the newest.

    Raises:
        DatasetError: there is no table, or no such version.
        StorageError: the storage is unreachable, or the log is incomplete or damaged.
    """
    try:
        return DeltaTable(uri, version=version, storage_options=storage_options(uri))
    except (OSError, DeltaError) as error:
        if version is None and isinstance(error, TableNotFoundError):
            raise DatasetError(f"no dataset at {uri}: create it with gwm ingest") from error
        if version is None:
            raise _unreadable(uri, error) from error
        newest = open_table(uri).version()
        why = f"its log can not be read ({_causes(error)})" if 0 <= version <= newest else f"expected 0 to {newest}"
        raise DatasetError(f"{uri} has no version {version}: {why}; leave it out for the newest") from error


def _unreadable(uri: str, error: Exception) -> StorageError:
    advice = "check the address, the credentials and the endpoint"
    if isinstance(error, DeltaError):
        advice = f"if files in _delta_log are missing or damaged, copy them again from the original; otherwise {advice}"
    return StorageError(f"{uri}: {_causes(error)}; {advice}")


def find_table(uri: str) -> DeltaTable | None:
    """Open the newest version of a table, or return None if there is no table."""
    try:
        return open_table(uri)
    except DatasetError:
        return None


def read_table(uri: str, schema: pa.Schema) -> pa.Table:
    """Return some columns of the table of clips or of rejections, which only describe a dataset's footage.

    Without a table there are no rows, and a column that it lacks is null.
    """
    if (table := find_table(uri)) is None:
        return schema.empty_table()
    stored = {field.name for field in table.schema().fields}
    try:
        found = pa.table(table.scan(columns=[name for name in schema.names if name in stored]).read_all())
    except Exception as error:  # deltalake's reader raises a plain Exception
        raise StorageError(
            f"can not read {uri} ({_causes(error)}): if its storage is reachable, restore this folder from a backup or "
            "delete it, which keeps all frames and masks"
        ) from error
    return pa.table([found[name] if name in stored else pa.nulls(len(found)) for name in schema.names], schema=schema)


def commit_properties(metadata: dict[str, Any] | None = None) -> CommitProperties:
    """Return commit options that record this release and make the commit fail if another writer was first."""
    return CommitProperties(custom_metadata={_RELEASE_KEY: VERSION, **(metadata or {})}, max_commit_retries=0)


def writer_of(uri: str) -> str | None:
    """Return the release that wrote the newest version of a table, or None if it is not recorded."""
    return next((entry.get(_RELEASE_KEY) for entry in open_table(uri).history(1)), None)


def retry_commit(commit: Callable[[], Result], uri: str) -> Result:
    """Call ``commit``, which opens the table and writes a transaction, again for as long as it conflicts.

    Raises:
        DatasetError: a property or feature of the table forbids the transaction.
        StorageError: the commit failed for another reason, or conflicted too often.
    """
    try:
        return _commit_until_first(commit, uri)
    except DeltaError as error:
        if _FORBIDDEN.search(str(error)):
            raise DatasetError(
                f"{uri}: the table does not allow this change ({_causes(error)}), so it was not made; turn off "
                "delta.appendOnly or the feature that another program enabled, and run the command again"
            ) from error
        if _is_conflict(error):
            raise StorageError(
                f"{uri}: other writers committed first {_MAX_COMMIT_ATTEMPTS} times in a row ({error}); "
                "run fewer writers at once, or again later"
            ) from None
        raise StorageError(f"{uri}: commit failed: {_causes(error)}") from error
    except OSError as error:
        raise StorageError(f"{uri}: commit failed: {_causes(error)}; nothing was published") from error


def _is_conflict(error: BaseException) -> bool:
    """Return whether another writer committed first, or created the table at the same time."""
    if not isinstance(error, DeltaError) or _FORBIDDEN.search(str(error)):
        return False
    return isinstance(error, CommitFailedError) or "already exists" in str(error)


@retry(
    retry=retry_if_exception(_is_conflict),
    stop=stop_after_attempt(_MAX_COMMIT_ATTEMPTS),
    wait=lambda state: _jitter.uniform(0, min(_LONGEST_PAUSE_SECONDS, 0.01 * 2**state.attempt_number)),
    reraise=True,
)
def _commit_until_first(commit: Callable[[], Result], uri: str) -> Result:
    with commit_lock(uri):
        return commit()


def prune_checkpoints(uri: str, version: int) -> None:
    """Delete all but the newest checkpoints, if committing ``version`` has just written one.

    Each checkpoint lists the whole table, so keeping all would make the log grow quadratically. Old versions still
    open by replaying their commits. For that reason nothing is deleted once another program has expired commits.
    """
    if (version + 1) % _COMMITS_PER_CHECKPOINT:
        return
    try:
        files = (location(uri) / "_delta_log").list()
        if {file.name for file in files}.issuperset(f"{number:020d}.json" for number in range(version)):
            for file in [file for file in files if file.name.endswith(".checkpoint.parquet")][:-_KEPT_CHECKPOINTS]:
                file.delete()
    except StorageError as error:  # the commit has succeeded
        _logger.warning("old checkpoints of %s will be deleted after a later commit: %s", uri, error)


def merge_rows(uri: str, rows: pa.Table, same: str, actions: Callable[[TableMerger], TableMerger]) -> None:
    """Merge ``rows`` into a table in one transaction, creating the table if necessary. Safe with concurrent writers.

    Args:
        uri: the table.
        rows: the source rows of the MERGE.
        same: SQL condition under which a row ``old`` of the table matches a source row ``new``.
        actions: adds the update, insert and delete clauses.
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
            prune_checkpoints(uri, table.version())
        merger = table.merge(
            rows,
            same,
            source_alias="new",
            target_alias="old",
            merge_schema=True,  # an earlier release may have made the table with fewer columns
            commit_properties=commit_properties(),
        )
        actions(merger).execute()
        prune_checkpoints(uri, table.version())

    retry_commit(commit, uri)


def _causes(error: Exception) -> str:
    """Return the first and last cause of a deltalake error, which lists one per coloured line before a backtrace."""
    lines = re.sub(r"\x1b\[\d*m|\u21b3|\n +0: [\s\S]*", "", str(error)).splitlines()
    causes = [line.strip()[:_MAX_CAUSE_CHARACTERS] for line in lines if line.strip()]
    return ": ".join(dict.fromkeys((*causes[:1], *causes[-1:])))
