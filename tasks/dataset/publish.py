"""Adds videos to a dataset and removes them, each in one Delta transaction.

A transaction never deletes shard files, so earlier versions stay complete.
"""

from __future__ import annotations

from collections.abc import Sequence

import pyarrow as pa
import pyarrow.compute as pc
from deltalake import DeltaTable, Schema
from deltalake.transaction import AddAction

from tasks.base.errors import DatasetError, InputError
from tasks.base.text import plural
from tasks.dataset.catalog import METADATA_KEY, totals
from tasks.dataset.entries import (
    add_action,
    commit_shards,
    create_table,
    entries_of,
    limit_data_skipping,
    read_entries,
    videos_of_entries,
)
from tasks.dataset.schema import frame_schema
from tasks.dataset.snapshot import StoredVideo, WrittenShard
from tasks.dataset.tables import FRAMES_TABLE, commit_properties, find_table, open_table, retry_commit, table_uri


def publish(uri: str, added: Sequence[WrittenShard], *, replaced: Sequence[StoredVideo] = ()) -> int:
    """Add shards and remove the videos that they replace in one transaction, and return its version.

    A stored copy of the same video with another recipe is always replaced. One with the same recipe is replaced only if
    it is in ``replaced``, since another writer may have published it meanwhile. The call is therefore idempotent, and
    safe with concurrent writers.
    """
    if not added:
        raise InputError("publish(added=[]): nothing to publish; expected at least one written shard")
    return retry_commit(lambda: _commit(uri, added, replaced), table_uri(uri, FRAMES_TABLE))


def remove_videos(uri: str, videos: Sequence[StoredVideo]) -> int:
    """Remove videos in one transaction, and return the version without them.

    A video that another writer replaced meanwhile is kept. Raises DatasetError if the dataset would become empty.
    """
    return retry_commit(lambda: _commit(uri, (), videos), table_uri(uri, FRAMES_TABLE))


def plan_commit(
    added: Sequence[WrittenShard], replaced: Sequence[StoredVideo], present: Sequence[StoredVideo]
) -> tuple[list[WrittenShard], list[StoredVideo]]:
    """Return the shards to add and the videos to remove.

    ``present`` is the currently stored state of the videos in ``added`` and ``replaced``. A video that another writer
    changed after ``replaced`` was read is kept.
    """
    wanted: dict[tuple[str, str], set[str]] = {}
    for shard in added:
        wanted.setdefault((shard.video_id, shard.recipe.hash()), set()).add(shard.path)
    video_ids = {video_id for video_id, _ in wanted}
    obsolete = [_paths(video) for video in replaced]
    gone = []
    kept = set()
    for video in present:
        key = video.video_id, video.recipe_hash
        is_obsolete = _paths(video) in obsolete and _paths(video) != wanted.get(key)
        if is_obsolete or (key not in wanted and video.video_id in video_ids):
            gone.append(video)
        else:
            kept.add(key)
    return [shard for shard in added if (shard.video_id, shard.recipe.hash()) not in kept], gone


def _paths(video: StoredVideo) -> set[str]:
    """Return the shard names of a video. They contain content hashes, so they identify this version of it."""
    return {shard.path for shard in video.shards}


def _commit(uri: str, added: Sequence[WrittenShard], replaced: Sequence[StoredVideo]) -> int:
    """Commit the next version and return its number, or that of the newest version if nothing changes."""
    frames = table_uri(uri, FRAMES_TABLE)
    table = find_table(frames) if added else open_table(frames)
    if table is None:
        create_table(frames, _schema(added), list(map(_add_action, added)), {METADATA_KEY: totals(None, added)})
        return 0
    entries = read_entries(table, frames)
    involved = {shard.video_id for shard in added} | {video.video_id for video in replaced}
    present = videos_of_entries(entries_of(entries, involved), uri)
    new, gone = plan_commit(added, replaced, present)
    if not new and not gone:
        return table.version()
    removed = [shard for video in gone for shard in video.shards]
    paths = pa.array([shard.path for shard in removed], pa.string())
    left = entries.filter(pc.invert(pc.is_in(entries["path"], paths)))
    if not new and not left.num_rows:
        raise DatasetError(
            f"removing {plural(len(gone), 'video')} would leave nothing of {uri}; delete its folder if you want that"
        )
    if new:
        _add_columns(table, new, entries)
        limit_data_skipping(table, frames, left, {METADATA_KEY: totals(entries)})
    return commit_shards(table, frames, list(map(_add_action, new)), removed, {METADATA_KEY: totals(left, new)})


def _add_columns(table: DeltaTable, added: Sequence[WrittenShard], entries: pa.Table) -> None:
    """Add the columns of new frame gaps in a version of its own. They are null for older videos."""
    known = {field.name for field in table.schema().fields}
    missing = [field for field in Schema.from_arrow(_schema(added)).fields if field.name not in known]
    if missing:
        table.alter.add_columns(missing, commit_properties=commit_properties({METADATA_KEY: totals(entries)}))


def _schema(added: Sequence[WrittenShard]) -> pa.Schema:
    return frame_schema(tuple(dict.fromkeys(gap for shard in added for gap in shard.recipe.gaps)))


def _add_action(shard: WrittenShard) -> AddAction:
    constant = {name: getattr(shard, name) for name in ("video_id", "clip", "source", "width", "height", "shot")}
    constant |= {"recipe_hash": shard.recipe.hash(), "recipe": shard.recipe.model_dump_json()}
    return add_action(shard, constant, time_seconds=shard.time_range)
