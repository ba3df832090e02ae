"""Reads the versions of a dataset and their videos from the Delta log, without opening a shard.

``<dataset>/frames`` is a Delta table over the Parquet shards. Shards are immutable, and invisible until a transaction
(``publish.py``) adds them to the log. Every version contains a video at most once, with all its shots.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime

import pyarrow as pa
import pyarrow.compute as pc

from tasks.base.errors import DatasetError
from tasks.dataset.entries import entries_of, find_entries, read_entries, recipes_of_entries, videos_of_entries
from tasks.dataset.recipe import Recipe
from tasks.dataset.schema import require_frame_columns
from tasks.dataset.snapshot import DatasetPin, DatasetSnapshot, StoredVideo, WrittenShard
from tasks.dataset.tables import FRAMES_TABLE, find_table, open_table, table_exists, table_uri
from tasks.storage.location import location

METADATA_KEY = "gwm"
"""Key of the commit metadata that holds a version's totals, so that versions can be listed without opening them."""

LABELS_PROPERTY = "gwm.labels"
"""The table property that names the labelled frames of a version; see ``annotations.py``."""


@dataclass(frozen=True, kw_only=True)
class DatasetVersion:
    """One entry of a dataset's history. The time is in UTC."""

    version: int
    time: datetime
    operation: str
    num_videos: int
    num_clips: int
    num_frames: int


def dataset_exists(uri: str) -> bool:
    """Return whether anything was ever published at ``uri``."""
    return table_exists(table_uri(uri, FRAMES_TABLE))


def open_dataset(uri: str, version: int | None = None) -> DatasetSnapshot:
    """Return the content of a dataset version, by default the newest.

    Raises DatasetError if there is no dataset or no such version, or if another program rewrote its rows.
    """
    frames = table_uri(uri, FRAMES_TABLE)
    table = open_table(frames, version)
    entries = read_entries(table, frames)
    require_frame_columns((field.name for field in table.schema().fields), uri)
    version = table.version()
    created = datetime.fromtimestamp(table.metadata().created_time / 1000, UTC)
    labels = table.metadata().configuration.get(LABELS_PROPERTY)
    del table  # it holds 2 kB per shard
    return DatasetSnapshot(
        uri=location(uri).uri,  # absolute, since other processes have other working directories
        version=version,
        videos=videos_of_entries(entries, uri),
        created=created,
        labels=labels,
    )


def present_videos(uri: str, video_ids: Collection[str] | None = None) -> tuple[StoredVideo, ...]:
    """Return the videos of the newest version, optionally only ``video_ids``; empty if there is no dataset yet."""
    entries = _newest_entries(uri)
    if entries is None:
        return ()
    return videos_of_entries(entries if video_ids is None else entries_of(entries, video_ids), uri)


def present_recipes(uri: str) -> Mapping[Recipe, int]:
    """Return how many videos of the newest version have each recipe."""
    entries = _newest_entries(uri)
    return {} if entries is None else recipes_of_entries(entries, uri)


def present_ids(uri: str) -> set[str]:
    """Return the ids of the videos in the newest version."""
    entries = _newest_entries(uri)
    return set() if entries is None else set(entries["min.video_id"].to_pylist())


def clip_times(uri: str, video: StoredVideo) -> dict[int, tuple[float, float]]:
    """Return the seconds of each shot's first and last frame by the log, which has none up to release 0.2.0."""
    entries = pa.table(open_table(table_uri(uri, FRAMES_TABLE)).get_add_actions(flatten=True))
    own = entries.filter(pc.is_in(entries["path"], pa.array([shard.path for shard in video.shards])))
    spans = {row["path"]: (row.get("min.time_seconds"), row.get("max.time_seconds")) for row in own.to_pylist()}
    if len(spans) < len(video.shards) or any(None in span for span in spans.values()):
        return {}
    return {clip.shot: (spans[clip.shards[0].path][0], spans[clip.shards[-1].path][1]) for clip in video.clips}


def _newest_entries(uri: str) -> pa.Table | None:
    table = find_table(frames := table_uri(uri, FRAMES_TABLE))
    return None if table is None else read_entries(table, frames)


def list_versions(uri: str) -> list[DatasetVersion]:
    """Return the versions, oldest first, without those in which another program had rewritten rows.

    Raises DatasetError if ``open_dataset`` would refuse the newest version.
    """
    table = open_table(frames := table_uri(uri, FRAMES_TABLE))
    read_entries(table, frames)
    return [
        DatasetVersion(
            version=commit["version"],
            time=datetime.fromtimestamp(commit["timestamp"] / 1000, UTC),
            operation=commit["operation"],
            num_videos=found["num_videos"],
            num_clips=found.get("num_clips", found["num_videos"]),  # equal in schema version 1
            num_frames=found["num_frames"],
        )
        for commit in reversed(list(table.history()))
        if (found := commit.get(METADATA_KEY) or _count_version(frames, commit["version"]))
    ]


def _count_version(frames: str, version: int) -> dict[str, int] | None:
    """Return the totals of a version that another program committed, or None if it is not readable."""
    try:
        entries = find_entries(open_table(frames, version), frames)
    except DatasetError:
        return None
    return None if entries is None else totals(entries)


def totals(entries: pa.Table | None, added: Sequence[WrittenShard] = ()) -> dict[str, int]:
    """Count the videos, clips and frames of a version that consists of the shards in ``entries`` and ``added``."""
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
        "num_clips": pc.sum(pc.equal(shards["min.frame_index"], 0), min_count=0).as_py(),
        "num_frames": pc.sum(shards["num_records"], min_count=0).as_py(),
    }


def earlier_state(now: DatasetSnapshot, pin: DatasetPin, recorded: datetime) -> DatasetSnapshot | None:
    """Return the state of ``now`` that a record describes; None if it is about other footage, or its log is gone.

    A record without a content hash is about this dataset if it has the same URI and was written after its creation.
    """
    if pin.content == now.pin.content:
        return now
    if not pin.content and (pin.uri != now.uri or recorded < now.created.replace(microsecond=0)):
        return None
    try:
        then = now if pin.version == now.version else open_dataset(now.uri, pin.version)
    except DatasetError:
        return None
    return then if pin.content in (None, then.pin.content) else None
