"""Finds damaged files. For the shards of a table that takes one listing, so every run can afford to look.

A shard is damaged if it is missing or has another size than the log says. It is read and compared with the hash in its
name only if it was modified after its publication, or if a reader has reported it::

    checks/<table>/last       empty; shards that were modified before it have been checked
    checks/<table>/<shard>    empty; the shard is reported
"""

from __future__ import annotations

import io
import zipfile
import zlib
from collections.abc import Iterable
from contextlib import suppress

import pyarrow.fs as pafs

from tasks.base.errors import StorageError
from tasks.dataset.snapshot import StoredShard
from tasks.storage.hashing import hash_file
from tasks.storage.location import Location

ARCHIVE_ERRORS = (ValueError, KeyError, EOFError, OSError, RuntimeError, zipfile.BadZipFile, zlib.error)
"""What reading a damaged NumPy archive from memory raises."""

_LAST_CHECK = "last"


def is_whole_archive(content: bytes, array: str) -> bool:
    """Return whether the bytes are a NumPy archive with this array, all of whose checksums match."""
    with suppress(*ARCHIVE_ERRORS), zipfile.ZipFile(io.BytesIO(content)) as archive:
        return f"{array}.npy" in archive.namelist() and archive.testzip() is None
    return False


def report_damage(shard: Location) -> None:
    """Make the next ``damaged_shards`` read this shard. A read-only dataset can not be repaired anyway."""
    with suppress(StorageError):
        if not (note := _notes(shard.parent) / shard.name).exists():
            note.write_bytes(b"")


def damaged_shards(
    folder: Location, published: Iterable[tuple[StoredShard, int]], *, read_only: bool = False
) -> set[str]:
    """Return the paths of the damaged ones among shards, each given with its publication in milliseconds of Unix time.

    Raises StorageError if the folder is unreachable.
    """
    files = _listing(folder)
    notes = _listing(_notes(folder))
    checked_ms = _modified_ms(notes.pop(_LAST_CHECK, None))
    damaged = set()
    suspects = []
    for shard, published_ms in published:
        file = files.get(shard.path)
        if file is None or file.size != shard.num_bytes:
            damaged.add(shard.path)
        elif shard.path in notes or _modified_ms(file) > max(published_ms, checked_ms - 1):
            suspects.append(shard.path)
    altered = {path for path in suspects if not _matches_name(folder / path)}
    if suspects and not read_only:
        with suppress(StorageError):  # the next call reads them again
            for path in altered:
                (_notes(folder) / path).write_bytes(b"")
            for path in notes.keys() & (set(suspects) - altered):
                (_notes(folder) / path).delete()
            (_notes(folder) / _LAST_CHECK).write_bytes(b"")
    return damaged | altered


def _matches_name(shard: Location) -> bool:
    """Return whether the bytes of a shard have the hash that ends its name."""
    with shard.open_input() as stream:
        return shard.name.endswith(f"-{hash_file(stream)[:24]}.parquet")


def _notes(table: Location) -> Location:
    return table.parent / "checks" / table.name


def _listing(folder: Location) -> dict[str, pafs.FileInfo]:
    try:
        found = folder.filesystem.get_file_info(pafs.FileSelector(folder.path, allow_not_found=True))
    except OSError as error:
        raise StorageError(f"can not list {folder.uri}: {error}") from error
    return {file.base_name: file for file in found if file.is_file}


def _modified_ms(file: pafs.FileInfo | None) -> int:
    """Return 0 without a file, and for drivers that do not report the time."""
    return (file.mtime_ns or 0) // 1_000_000 if file else 0
