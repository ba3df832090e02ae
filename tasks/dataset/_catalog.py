"""Reads the versions of a dataset and their videos from the log, without opening a shard.

``<dataset>/frames`` is a Delta table over the Parquet shards. Shards never change, and are invisible until a
transaction (``_publish.py``) adds them to the log. Every version has a video at most once, with all its shots.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from datetime import UTC, datetime

import pyarrow as pa
import pyarrow.compute as pc
from deltalake import DeltaTable

from tasks.dataset._log import find_log
from tasks.dataset._schema import require_frame_columns
from tasks.dataset._snapshot import (
    DatasetPin,
    DatasetSnapshot,
    DatasetVersion,
    StoredClip,
    StoredVideo,
    WrittenShard,
    clips_of_videos,
    group_videos,
    order_of_video,
    video_of_entry,
    videos_of_entries,
)
from tasks.dataset._tables import FRAMES_TABLE, find_table, no_dataset, open_table, table_exists, table_uri
from tasks.errors import DatasetError
from tasks.storage import location, spooled

METADATA_KEY = "gwm"
"""Key in a transaction's metadata for the totals of its version, by which versions are listed without opening them."""


def dataset_exists(uri: str) -> bool:
    """Return whether anything was ever published at ``uri``."""
    return table_exists(table_uri(uri, FRAMES_TABLE))


def open_dataset(uri: str, version: int | None = None) -> DatasetSnapshot:
    """Return the content of a version of the dataset, by default the newest.

    Raises DatasetError when there is no dataset or no such version, or another program made the table.
    """
    table = open_table(table_uri(uri, FRAMES_TABLE), version)
    require_frame_columns((field.name for field in table.schema().fields), uri)
    return DatasetSnapshot(
        uri=location(uri).uri,  # a relative path would mean another folder to a process elsewhere
        version=table.version(),
        videos=videos_of_entries(shard_entries(table, uri), uri),
        created=datetime.fromtimestamp(table.metadata().created_time / 1000, UTC),
    )


def list_clips(uri: str) -> tuple[DatasetPin, Sequence[StoredClip]]:
    """Return ``pin`` and ``clips`` of ``open_dataset(uri)``, with few clips in memory. Raises as that does."""
    if (log := find_log(table_uri(uri, FRAMES_TABLE))) is None:
        raise no_dataset(table_uri(uri, FRAMES_TABLE))
    try:
        videos = spooled(group_videos(spooled(log.entries(), key=video_of_entry), uri), key=order_of_video)
    except KeyError as error:
        raise _not_by_ingest(uri) from error
    return DatasetPin(uri=location(uri).uri, version=log.version), spooled(clips_of_videos(videos))


def present_videos(uri: str, video_ids: Collection[str] | None = None) -> tuple[StoredVideo, ...]:
    """Return the videos of the newest version, all or those of ``video_ids``; none where there is no dataset yet."""
    table = find_table(table_uri(uri, FRAMES_TABLE))
    if table is None:
        return ()
    entries = shard_entries(table, uri)
    return videos_of_entries(entries if video_ids is None else entries_of(entries, video_ids), uri)


def present_ids(uri: str) -> set[str]:
    """Return the ids of the videos in the newest version."""
    table = find_table(table_uri(uri, FRAMES_TABLE))
    return set() if table is None else set(shard_entries(table, uri)["min.video_id"].to_pylist())


def list_versions(uri: str) -> list[DatasetVersion]:
    """Return all versions, oldest first. Raises DatasetError when there is no dataset."""
    frames = table_uri(uri, FRAMES_TABLE)
    versions = []
    for entry in reversed(open_table(frames).history()):
        # Transactions of other programs do not have the totals.
        found = entry.get(METADATA_KEY) or totals(shard_entries(open_table(frames, entry["version"]), uri))
        versions.append(
            DatasetVersion(
                version=entry["version"],
                time=datetime.fromtimestamp(entry["timestamp"] / 1000, UTC),
                operation=entry["operation"],
                num_videos=found["num_videos"],
                num_clips=found.get("num_clips", found["num_videos"]),  # the same in schema version 1
                num_frames=found["num_frames"],
            )
        )
    return versions


def shard_entries(table: DeltaTable, place: str) -> pa.Table:
    """Return the log entry of each shard: ``path``, ``num_records``, and columns such as ``min.video_id``.

    Raises DatasetError when a file of the table was not written by ingest.
    """
    entries = pa.table(table.get_add_actions(flatten=True))
    if "min.video_id" not in entries.column_names or entries["min.video_id"].null_count:
        raise _not_by_ingest(place)
    return entries


def _not_by_ingest(place: str) -> DatasetError:
    return DatasetError(f"{place}: some files of {FRAMES_TABLE} were not written by ingest; remove them from the table")


def entries_of(entries: pa.Table, video_ids: Collection[str]) -> pa.Table:
    """Return the entries of some videos."""
    return entries.filter(pc.is_in(entries["min.video_id"], pa.array(list(video_ids), pa.string())))


def totals(entries: pa.Table | None, added: Sequence[WrittenShard] = ()) -> dict[str, int]:
    """Count videos, clips and frames of a version that keeps the shards of ``entries`` and adds others."""
    shards = pa.table(
        {
            "min.video_id": pa.array([shard.video_id for shard in added], pa.string()),
            "min.frame_index": pa.array([shard.first_frame for shard in added], pa.int64()),
            "num_records": pa.array([shard.num_rows for shard in added], pa.int64()),
        }
    )
    if entries is not None:
        shards = pa.concat_tables([shards, entries.select(shards.column_names).cast(shards.schema)])
    return {
        "num_videos": pc.count_distinct(shards["min.video_id"]).as_py(),
        "num_clips": pc.sum(pc.equal(shards["min.frame_index"], 0)).as_py(),
        "num_frames": pc.sum(shards["num_records"]).as_py(),
    }
