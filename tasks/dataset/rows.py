"""Reads the rows of shards in order, and finds damaged shards. Training uses random access instead (``frames.py``).

A damaged shard raises a DatasetError that names it, and unreachable storage a TransientStorageError.

Finding damage takes one listing of a table, so every run can afford to look. A shard is damaged if it is missing or has
another size than the log says. It is read and compared with the hash in its name only if it was modified after its
publication, or if a reader has reported it::

    checks/<table>/last       empty; shards that were modified before it have been checked
    checks/<table>/<shard>    empty; the shard is reported
"""

from __future__ import annotations

import shlex
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from typing import Any

import pyarrow as pa
import pyarrow.fs as pafs
import pyarrow.parquet as pq

from tasks.base.errors import DatasetError, StorageError, TransientStorageError
from tasks.dataset.snapshot import StoredClip, StoredShard, matches_name
from tasks.dataset.tables import MASKS_TABLE
from tasks.storage.hashing import hash_file
from tasks.storage.location import Location
from tasks.storage.retries import is_transient

StoredRow = dict[str, Any]

_LAST_CHECK = "last"


@dataclass(frozen=True, kw_only=True)
class ShardFooter:
    """The number of rows in a shard, and the stored bytes of each column."""

    num_rows: int
    column_bytes: dict[str, int]


def read_rows(
    folder: Location, clip: StoredClip, columns: Sequence[str], *, frames: Collection[int] | None = None
) -> Iterator[StoredRow]:
    """Yield ``columns`` of a clip's rows in frame order, for all frames or only for ``frames``.

    ``folder`` is ``DatasetSnapshot.frames`` or ``.mask_folder``. A column that the shard lacks is None, such as optical
    flow over a gap that is not in its recipe. Raises the errors of ``why_unreadable``.
    """
    wanted = None if frames is None else frozenset(frames)
    for shard in clip.shards:
        inside = None if wanted is None else {frame - shard.first_frame for frame in wanted}
        if inside is None or any(0 <= row < shard.num_rows for row in inside):
            yield from read_shard_rows(folder / shard.path, columns, inside)


def read_footer(shard: Location) -> ShardFooter:
    """Read the footer of a shard. Raises the errors of ``why_unreadable``."""
    with _explained(shard), shard.open_input() as stream:
        metadata = pq.read_metadata(stream)
    sizes = Counter[str]()
    for group in map(metadata.row_group, range(metadata.num_row_groups)):
        for chunk in map(group.column, range(group.num_columns)):
            sizes[chunk.path_in_schema] += chunk.total_compressed_size
    return ShardFooter(num_rows=metadata.num_rows, column_bytes=sizes)


def time_range(folder: Location, clip: StoredClip) -> tuple[float, float]:
    """Return the times of a clip's first and last frame, in seconds since the start of its video."""
    rows = list(read_rows(folder, clip, ["time_seconds"], frames={0, clip.num_frames - 1}))
    return rows[0]["time_seconds"], rows[-1]["time_seconds"]


def read_shard_rows(
    shard: Location, columns: Sequence[str], rows: Collection[int] | None = None
) -> Iterator[StoredRow]:
    """Yield ``columns`` of all rows of a shard, or only of ``rows``. Raises the errors of ``why_unreadable``."""
    with _explained(shard), shard.open_input() as stream, pq.ParquetFile(stream) as file:
        there = [name for name in columns if name in file.schema_arrow.names]
        absent = dict.fromkeys(name for name in columns if name not in there)
        first = 0
        for group in range(file.metadata.num_row_groups):
            num_rows = file.metadata.row_group(group).num_rows
            chosen = [row for row in range(num_rows) if rows is None or first + row in rows]
            if chosen:
                table = file.read_row_group(group, columns=there, use_threads=False)
                for row in chosen:
                    yield {**absent, **table.slice(row, 1).to_pylist()[0]}
            first += num_rows


def why_unreadable(shard: Location, error: Exception) -> DatasetError | TransientStorageError:
    """Return the exception for a failed read: DatasetError if it is permanent, otherwise TransientStorageError.

    pyarrow raises the same errors for a broken connection as for damaged bytes, so this reads the whole file again.
    """
    first_line = (str(error).splitlines() or [type(error).__name__])[0]
    try:
        file = pq.ParquetFile(pa.BufferReader(shard.read_bytes()))
        for group in range(file.metadata.num_row_groups):
            file.read_row_group(group, use_threads=False)
    except StorageError as failure:
        if is_transient(failure):
            return TransientStorageError(str(failure))
        return damage_error(shard, f"it was removed ({failure})")
    except (pa.ArrowException, OSError) as damage:
        return damage_error(shard, f"it is damaged ({' '.join(str(damage).split())})")
    return TransientStorageError(f"shard {shard.uri} is temporarily unreadable ({first_line})")


def damage_error(shard: Location, cause: str) -> DatasetError:
    """Report a shard to the command that rebuilds it, and return the error that names that command."""
    report_damage(shard)
    dataset = shlex.quote(shard.parent.parent.uri)
    if shard.parent.name == MASKS_TABLE:
        advice = f"`gwm segment-dataset --dataset {dataset}`, with the --model of these masks if they had one"
    else:
        advice = f"`gwm ingest FOOTAGE --dataset {dataset} --keep-recipe`, or by `gwm retrain`"
    return DatasetError(f"shard {shard.uri} can not be read, since {cause}; rebuild it by {advice}")


@contextmanager
def _explained(shard: Location) -> Iterator[None]:
    try:
        yield
    except (pa.ArrowException, OSError, StorageError) as error:
        raise why_unreadable(shard, error) from None  # is_transient must not classify it by the original error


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
    altered = {path for path in suspects if not _is_intact(folder / path)}
    if suspects and not read_only:
        with suppress(StorageError):  # the next call reads them again
            for path in altered:
                (_notes(folder) / path).write_bytes(b"")
            for path in notes.keys() & (set(suspects) - altered):
                (_notes(folder) / path).delete()
            (_notes(folder) / _LAST_CHECK).write_bytes(b"")
    return damaged | altered


def _is_intact(shard: Location) -> bool:
    with shard.open_input() as stream:
        return matches_name(shard, hash_file(stream))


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
