"""Reads and writes the Delta log entries of the shards in the ``frames`` and ``masks`` tables.

A shard holds consecutive frames of one clip in order, so the column minima in its log entry identify every row without
opening the file. Files that other Delta writers produce (compaction, Z-ordering, DELETE, UPDATE, MERGE, overwrite) mix
and reorder rows. A table version that contains such a file is refused, since reading it would return the wrong rows.
"""

from __future__ import annotations

import json
import sys
import time
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import cache, partial
from itertools import groupby
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc
from deltalake import DeltaTable, Schema
from deltalake.transaction import AddAction, RemoveAction, create_table_with_add_actions
from pydantic import ValidationError

from model.memory import return_free_memory
from tasks.base.credentials import conceal
from tasks.base.errors import DatasetError
from tasks.base.release import refuse_newer
from tasks.dataset.recipe import Recipe
from tasks.dataset.rows import read_footer, read_shard_rows
from tasks.dataset.schema import MASKS_FORMAT, SCHEMA_VERSION
from tasks.dataset.snapshot import StoredShard, StoredVideo
from tasks.dataset.tables import (
    FRAMES_TABLE,
    MASKS_TABLE,
    TABLE_PROPERTIES,
    commit_properties,
    open_table,
    prune_checkpoints,
    writer_of,
)
from tasks.storage.filesystems import storage_options
from tasks.storage.location import Location, location

_BATCH_ROWS = 4096
_SHARD_NAME = r"-\d{6,}-[0-9a-f]{24}\.parquet$"  # how ``shard_name`` ends
_FRAME_KEY = ("video_id", "recipe_hash", "shot", "frame_index")
_IDENTIFYING = {
    FRAMES_TABLE: (*_FRAME_KEY, "recipe", "clip", "source", "width", "height"),
    MASKS_TABLE: (*_FRAME_KEY, "method", "version", "format"),
}
"""Columns whose minima are read from the log."""

_WITHOUT_LEGACY_STATISTICS = {FRAMES_TABLE: ("time_seconds",), MASKS_TABLE: ("width", "height")}
"""Scalar columns for which releases up to 0.2.0 wrote no statistics."""


def read_entries(table: DeltaTable, uri: str) -> pa.Table:
    """Return a row for each shard: ``path``, ``size_bytes``, ``num_records``, and minima such as ``min.video_id``.

    Raises:
        DatasetError: another program rewrote rows of the table; the message names the version to restore.
        NewerReleaseError: the rows are in a newer format.
    """
    entries = find_entries(table, uri)
    if entries is None:
        raise DatasetError(
            f"{uri} version {table.version()} has files that were written or changed by another program; expected only "
            f"whole shards written by gwm, since rows are located by file. {_how_to_recover(table.version(), uri)}"
        )
    return entries


def find_entries(table: DeltaTable, uri: str) -> pa.Table | None:
    """Return the result of ``read_entries``, or None if another program rewrote rows of this table version."""
    if _has_deleted_rows(table):  # first, since deltalake 1.7 can not list the entries of such a table
        return None
    entries = pa.table(table.get_add_actions(flatten=True))
    entries = entries.drop_columns([name for name in entries.column_names if name.startswith(("max.", "null_count."))])
    columns = {field.name for field in table.schema().fields}
    _refuse_newer_format(entries, uri)
    has_foreign_files = pc.any(pc.invert(pc.match_substring_regex(entries["path"], _SHARD_NAME))).as_py()
    if has_foreign_files or not {"video_id", "recipe_hash", "frame_index"} <= columns:
        return None
    entries = _with_statistics(entries, uri, [name for name in _IDENTIFYING[location(uri).name] if name in columns])
    return entries if not entries.num_rows or _are_contiguous(entries) else None


def entries_of(entries: pa.Table, video_ids: Collection[str]) -> pa.Table:
    """Return the entries of the given videos."""
    return entries.filter(pc.is_in(entries["min.video_id"], pa.array(list(video_ids), pa.string())))


def _refuse_newer_format(entries: pa.Table, uri: str) -> None:
    if "min.format" in entries.column_names:
        found = pc.max(entries["min.format"]).as_py()
        known = MASKS_FORMAT
        what = uri
    elif "min.recipe" in entries.column_names:  # a newer recipe may have unknown fields, so it is not parsed
        versions = pc.extract_regex(entries["min.recipe"].unique(), r'"schema_version": ?(?P<number>\d+)')
        found = pc.max(pc.struct_field(versions, "number").cast(pa.int64())).as_py()
        known = SCHEMA_VERSION
        what = f"dataset {location(uri).parent.uri}"
    else:
        return
    if found is not None and found > known:
        refuse_newer(found, known, what, writer_of(uri))


def _has_deleted_rows(table: DeltaTable) -> bool:
    """Return whether a deletion vector hides rows of a file, as Spark's DELETE does instead of rewriting the file."""
    has_feature = "deletionVectors" in (table.protocol().reader_features or ())
    return has_feature and any(batch.num_rows for batch in table.deletion_vectors())


def _with_statistics(entries: pa.Table, uri: str, columns: Sequence[str]) -> pa.Table:
    """Complete the entries from the shards themselves, where table properties made a writer drop the statistics."""
    hidden = [f"min.{name}" for name in columns if f"min.{name}" not in entries.column_names]
    if not entries.num_rows or not (hidden or entries["num_records"].null_count):
        return entries
    rows = entries.to_pylist()
    incomplete = [row for row in rows if hidden or row["num_records"] is None]
    with ThreadPoolExecutor() as threads:
        shards = [location(uri) / row["path"] for row in incomplete]
        for row, found in zip(incomplete, threads.map(partial(_read_minima, tuple(columns)), shards), strict=True):
            row.update(found)
    return pa.Table.from_pylist(rows)


@cache  # the name of a shard contains the hash of its content
def _read_minima(columns: tuple[str, ...], shard: Location) -> dict[str, Any]:
    (first,) = read_shard_rows(shard, columns, rows={0})
    return {"num_records": read_footer(shard).num_rows, **{f"min.{name}": value for name, value in first.items()}}


def _are_contiguous(entries: pa.Table) -> bool:
    """Return whether the shards of every clip cover its frames from 0 on, without a gap or an overlap."""
    key = sorted({"min.video_id", "min.recipe_hash", "min.shot", "min.method"}.intersection(entries.column_names))
    ends = entries.append_column("end", pc.add(entries["min.frame_index"], entries["num_records"]))
    clips = ends.group_by(key, use_threads=False).aggregate([("end", "max"), ("num_records", "sum")])
    return bool(clips["end_max"].equals(clips["num_records_sum"]))


def _how_to_recover(version: int, uri: str) -> str:
    """Name the last readable version before ``version``, and how to get it back."""
    for earlier in reversed(range(version)):
        try:
            entries = find_entries(open_table(uri, earlier), uri)
        except DatasetError:  # removed from the log
            break
        if entries is None or not entries.num_rows:
            continue
        existing = {file.uri.rpartition("/")[2] for file in location(uri).list()}
        if not set(entries["path"].to_pylist()) <= existing:  # removed by another program's VACUUM
            break
        if version < open_table(uri).version():
            return f"Use version {earlier} instead"
        return (
            f"Undo the change with DeltaTable.restore({earlier}): "
            f'python -c "import deltalake; deltalake.DeltaTable({uri!r}).restore({earlier})"'
        )
    command = "gwm ingest" if location(uri).name == FRAMES_TABLE else "gwm segment-dataset"
    return f"No earlier version is complete: restore the folder from a backup, or rename it and run {command} again"


def add_action(shard: StoredShard, constant: Mapping[str, Any], **ranges: tuple[float, float]) -> AddAction:
    """Return the log entry of a shard, with statistics for every scalar column.

    Args:
        shard: the file.
        constant: the columns that have the same value in all its rows.
        ranges: minimum and maximum of the other columns, apart from ``frame_index``.
    """
    ranges["frame_index"] = shard.first_frame, shard.first_frame + shard.num_rows - 1
    statistics = {
        "numRecords": shard.num_rows,
        "minValues": {**constant, **{name: low for name, (low, _) in ranges.items()}},
        "maxValues": {**constant, **{name: high for name, (_, high) in ranges.items()}},
        "nullCount": dict.fromkeys([*constant, *ranges], 0),
    }
    return AddAction(shard.path, shard.num_bytes, {}, _now_ms(), True, json.dumps(statistics))


def create_table(uri: str, schema: pa.Schema, added: list[AddAction], metadata: dict[str, Any] | None = None) -> None:
    """Commit version 0 of a table. Call it inside ``retry_commit``."""
    create_table_with_add_actions(
        uri,
        Schema.from_arrow(schema),
        added,
        configuration=TABLE_PROPERTIES,
        storage_options=storage_options(uri),
        commit_properties=commit_properties(metadata),
    )


def commit_shards(
    table: DeltaTable,
    uri: str,
    added: Sequence[AddAction],
    removed: Iterable[StoredShard],
    metadata: dict[str, Any] | None = None,
) -> int:
    """Add and remove shards in one transaction and return its version. Call it inside ``retry_commit``."""
    kept = {action.path for action in added}  # part of a long clip may be unchanged
    removals = [RemoveAction(each.path, True, _now_ms(), each.num_bytes) for each in removed if each.path not in kept]
    version = table.version() + 1
    table.create_write_transaction(
        [*added, *removals], "append", table.schema(), commit_properties=commit_properties(metadata)
    )
    prune_checkpoints(uri, version)
    return version


def limit_data_skipping(table: DeltaTable, uri: str, entries: pa.Table, metadata: dict[str, Any] | None = None) -> None:
    """Exclude columns from data skipping if legacy shards have no statistics for them. This commits a version, once.

    deltalake's pyarrow reader skips every file that lacks statistics for a filtered column, and so loses its rows.
    """
    name = location(uri).name
    minima = [f"min.{column}" for column in _WITHOUT_LEGACY_STATISTICS[name]]
    if any(entries[minimum].null_count for minimum in minima if minimum in entries.column_names):
        columns = ",".join(field.name for field in table.schema().fields if field.name in _IDENTIFYING[name])
        table.alter.set_table_properties(
            {"delta.dataSkippingStatsColumns": columns}, commit_properties=commit_properties(metadata)
        )


def _now_ms() -> int:
    return time.time_ns() // 1_000_000


def videos_of_entries(entries: pa.Table, place: str) -> tuple[StoredVideo, ...]:
    """Group log entries (``read_entries``) into videos, sorted by clip name, then id.

    Raises DatasetError for an unknown recipe.
    """
    if len(entries) > _BATCH_ROWS:
        return_free_memory()  # of reading the log
    ordered = entries.sort_by([("min.video_id", "ascending"), ("min.recipe_hash", "ascending")])
    by_video = groupby(entry_rows(ordered), lambda entry: (entry["min.video_id"], entry["min.recipe_hash"]))
    groups = (list(rows) for _, rows in by_video)
    recipe_of = cache(lambda text: _recipe(text, place))
    videos = (_video(rows, recipe_of(rows[0]["min.recipe"])) for rows in groups)
    return tuple(sorted(videos, key=lambda video: (video.clip, video.video_id)))


def entry_rows(entries: pa.Table) -> Iterator[dict[str, Any]]:
    """Yield log entries as dictionaries. Converting all at once would take 2 kB for each."""
    for batch in entries.to_batches(_BATCH_ROWS):
        yield from batch.to_pylist()


def recipes_of_entries(entries: pa.Table, place: str) -> Counter[Recipe]:
    """Count the videos of each recipe, in the order of their first clip names."""
    groups = entries.group_by("min.recipe").aggregate([("min.video_id", "count_distinct"), ("min.clip", "min")])
    counts = Counter[Recipe]()
    for group in groups.sort_by("min.clip_min").to_pylist():
        counts[_recipe(group["min.recipe"], place)] += group["min.video_id_count_distinct"]
    return counts


def _video(rows: list[dict[str, Any]], recipe: Recipe) -> StoredVideo:
    shards = tuple(sorted(map(shard_of_entry, rows), key=lambda shard: (shard.shot, shard.first_frame)))
    return StoredVideo(
        video_id=rows[0]["min.video_id"],
        recipe_hash=sys.intern(rows[0]["min.recipe_hash"]),
        recipe=recipe,
        clip=rows[0]["min.clip"],
        source=conceal(rows[0]["min.source"]),  # earlier releases stored the secrets of a URI
        width=rows[0]["min.width"],
        height=rows[0]["min.height"],
        shards=shards,
        num_shots=shards[-1].shot + 1,
        published_ms=max(row["modification_time"] for row in rows),
    )


def shard_of_entry(entry: Mapping[str, Any]) -> StoredShard:
    """Return the shard that a log entry describes."""
    return StoredShard(
        path=entry["path"],
        num_bytes=entry["size_bytes"],
        num_rows=entry["num_records"],
        first_frame=entry["min.frame_index"],
        shot=entry.get("min.shot") or 0,  # schema version 1 had no shots
    )


def _recipe(text: str, place: str) -> Recipe:
    try:
        return Recipe.model_validate_json(text)
    except ValidationError as error:
        raise DatasetError(
            f"{place} was made with a recipe that this version of the project does not know ({text}); "
            "use the version that made it, or ingest into a new dataset"
        ) from error
