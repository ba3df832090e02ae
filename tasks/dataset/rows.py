"""Sequential access to the rows of a clip, one at a time, to preview, verify or export a dataset.

A damaged shard raises a DatasetError that names it, and unreachable storage a TransientStorageError. Training uses
random access instead (``frames.py``).
"""

from __future__ import annotations

import shlex
from collections.abc import Collection, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq

from tasks.base.errors import DatasetError, StorageError, TransientStorageError
from tasks.dataset.damage import report_damage
from tasks.dataset.snapshot import StoredClip
from tasks.dataset.tables import MASKS_TABLE
from tasks.storage.location import Location
from tasks.storage.retries import is_transient

StoredRow = dict[str, Any]


@dataclass(frozen=True, kw_only=True)
class ShardFooter:
    """The number of rows in a shard, and the stored bytes of each column."""

    num_rows: int
    column_bytes: dict[str, int]


def read_rows(
    folder: Location,
    clip: StoredClip,
    columns: Sequence[str],
    *,
    frames: Collection[int] | None = None,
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
        sizes: dict[str, int] = {}
        for group in range(metadata.num_row_groups):
            chunks = metadata.row_group(group)
            for number in range(chunks.num_columns):
                chunk = chunks.column(number)
                sizes[chunk.path_in_schema] = sizes.get(chunk.path_in_schema, 0) + chunk.total_compressed_size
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
