"""The segmentation masks of a dataset's clips, in the table ``<dataset>/masks``.

A row is one frame as segmented by one method. It joins the row of ``frames`` with the same ``video_id``,
``recipe_hash``, ``shot`` and ``frame_index``, and has the same size as its image. Masks are run-length encoded in
column-major order, as in COCO::

    np.repeat(row["objects"], row["run_lengths"]).astype(np.uint16).reshape(row["width"], row["height"]).T

The result is 0 for the background and otherwise an object id, which is stable throughout the clip. Delta has no
unsigned types, so the int16 column holds the bits of uint16 ids: those above 32767 need the cast. The rows of a clip
have format 2 from its first id above 255 on, because older releases would truncate such ids to 8 bits.

A clip has one set of masks per method name: newer masks replace older ones, whose files ``gwm vacuum`` deletes. Masks
of videos that were removed from the dataset are kept, since earlier dataset versions still contain these videos.
"""

from __future__ import annotations

import io
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from itertools import chain, groupby, islice
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
from deltalake.transaction import AddAction

from model.masks.ids import MAX_8_BIT_ID, narrowed
from model.masks.run_length import run_lengths
from model.masks.shapes import Ids
from tasks.base.errors import DatasetError
from tasks.base.text import plural
from tasks.dataset.entries import (
    add_action,
    commit_shards,
    create_table,
    entries_of,
    entry_rows,
    limit_data_skipping,
    read_entries,
    shard_of_entry,
)
from tasks.dataset.rows import damaged_shards, read_rows
from tasks.dataset.schema import MASKS_FORMAT
from tasks.dataset.snapshot import ClipKey, DatasetSnapshot, StoredClip, StoredShard, shard_name
from tasks.dataset.tables import MASKS_TABLE, find_table, retry_commit, table_uri
from tasks.storage.hashing import hash_bytes
from tasks.storage.location import Location, location
from tasks.storage.retries import with_retries

MASKS_SCHEMA = pa.schema(
    [
        ("format", pa.int32()),
        ("video_id", pa.string()),
        ("recipe_hash", pa.string()),
        ("shot", pa.int32()),
        ("frame_index", pa.int32()),
        ("method", pa.string()),
        ("version", pa.string()),
        ("width", pa.int32()),
        ("height", pa.int32()),
        ("objects", pa.list_(pa.int16())),
        ("run_lengths", pa.list_(pa.int32())),
    ]
)
MASK_COLUMNS = ("width", "height", "objects", "run_lengths")
"""The columns that ``decode_objects`` needs."""

_KEY = ("video_id", "recipe_hash", "shot", "method", "version")
_FRAMES_PER_GROUP = 16
"""Rows per Parquet row group. Neighbouring masks are similar, so compressing them together halves the size."""

_FRAMES_PER_FILE = 16_384  # about 20 MB, held in memory until the file is written


@dataclass(frozen=True, kw_only=True)
class MaskMethod:
    """The method that produced masks, such as ``things`` of release 0.2.0, or version 4 of ``models:/birds``."""

    name: str
    version: str

    def __str__(self) -> str:
        return f"{self.name} {self.version}"


@dataclass(frozen=True, kw_only=True)
class ClipMasks:
    """The masks of a clip by one method. ``written_ms`` is when they were published, in milliseconds of Unix time."""

    clip: ClipKey
    method: MaskMethod
    shards: tuple[StoredShard, ...]
    written_ms: int = 0

    @property
    def num_frames(self) -> int:
        """Number of frames in all shards."""
        return sum(shard.num_rows for shard in self.shards)

    @property
    def paths(self) -> frozenset[str]:
        """Names of the shards, relative to the table."""
        return frozenset(shard.path for shard in self.shards)

    def of(self, clip: StoredClip) -> StoredClip:
        """Return a copy of ``clip`` whose shards are these mask shards, for ``read_rows``."""
        return replace(clip, shards=self.shards)


@dataclass(frozen=True, kw_only=True)
class WrittenMasks(ClipMasks):
    """Masks that are written but not published yet, with their size in pixels and the format of each shard."""

    width: int
    height: int
    formats: tuple[int, ...]


def read_masks(uri: str) -> tuple[ClipMasks, ...]:
    """Return the published masks of all clips and methods, oldest first; empty if nothing was segmented yet.

    Raises DatasetError if another program rewrote rows of the table.
    """
    table = find_table(place := table_uri(uri, MASKS_TABLE))
    found = [] if table is None else _masks_of_entries(read_entries(table, place))
    return tuple(sorted(found, key=lambda masks: masks.written_ms))


def _covering(published: Iterable[ClipMasks], clips: Iterable[StoredClip]) -> list[ClipMasks]:
    """Return the masks that cover exactly the frames of one of ``clips``; a DELETE may have dropped a last shard."""
    lengths = {clip.key: clip.num_frames for clip in clips}
    return [masks for masks in published if masks.num_frames == lengths.get(masks.clip)]


def complete_masks(uri: str, clips: Iterable[StoredClip]) -> list[ClipMasks]:
    """Return the published masks of ``clips`` that cover all frames and whose files are all whole."""
    covering = _covering(read_masks(uri), clips)
    damaged = damaged_shards(mask_folder(uri), ((shard, each.written_ms) for each in covering for shard in each.shards))
    return [masks for masks in covering if not masks.paths & damaged]


def mask_folder(uri: str) -> Location:
    """Return the folder of a dataset's mask shards."""
    return location(uri) / MASKS_TABLE


def with_masks(snapshot: DatasetSnapshot, method: str | None = None) -> DatasetSnapshot:
    """Return the snapshot with each clip's masks by the named method, by default each clip's latest masks.

    Raises DatasetError if no clip has masks by ``method``.
    """
    clips = {clip.key: clip for clip in snapshot.clips}
    found = _covering(read_masks(snapshot.uri), snapshot.clips)
    names = sorted({masks.method.name for masks in found})
    if method is not None and method not in names:
        raise DatasetError(
            f"{snapshot.uri} has no masks by {method!r} (methods: {', '.join(names) or 'none'}): choose "
            "one of these methods, or create the masks with gwm segment-dataset"
        )
    chosen = {masks.clip: masks for masks in found if method in (None, masks.method.name)}
    return replace(snapshot, masks={key: each.of(clips[key]) for key, each in chosen.items()})


def read_objects(
    snapshot: DatasetSnapshot, clip: StoredClip, *, frames: Collection[int] | None = None
) -> Iterator[Ids]:
    """Yield the label map of each frame of a clip, or only of ``frames``; nothing if the clip has no masks.

    Raises the errors of ``rows.why_unreadable``.
    """
    if (masks := snapshot.masks.get(clip.key)) is not None:
        yield from map(decode_objects, read_rows(snapshot.mask_folder, masks, MASK_COLUMNS, frames=frames))


def write_masks(uri: str, clip: StoredClip, method: MaskMethod, masks: Iterable[Ids]) -> WrittenMasks:
    """Write the masks of all frames of a clip, in order. They become visible with ``publish_masks``.

    Raises StorageError, and DatasetError if the number of masks differs from the number of frames.
    """
    shards: list[StoredShard] = []
    formats: list[int] = []
    for row_format, rows in groupby(_rows(clip.key, method, masks), lambda row: row["format"]):
        for first in rows:  # a shard has a single format, which its log entry states
            data, num_rows = _parquet(chain([first], islice(rows, _FRAMES_PER_FILE - 1)))  # noqa: B031
            start = int(first["frame_index"])
            name = shard_name(clip.video_id, clip.shot, start, hash_bytes(data))
            place = mask_folder(uri) / name
            with_retries(partial(place.write_bytes, data))  # retried, since the file may hold an hour of work
            shards.append(
                StoredShard(path=name, num_bytes=len(data), num_rows=num_rows, first_frame=start, shot=clip.shot)
            )
            formats.append(row_format)
    written = WrittenMasks(
        clip=clip.key, method=method, shards=tuple(shards), width=clip.width, height=clip.height, formats=tuple(formats)
    )
    if written.num_frames != clip.num_frames:
        raise DatasetError(
            f"{plural(written.num_frames, 'mask')} for the {plural(clip.num_frames, 'frame')} of {clip.clip!r}"
        )
    return written


def publish_masks(uri: str, added: Sequence[WrittenMasks]) -> None:
    """Make masks visible in one transaction, replacing earlier masks of the same clips and method names.

    The call is idempotent, and safe with concurrent writers.
    """
    if added:
        place = table_uri(uri, MASKS_TABLE)
        retry_commit(lambda: _commit(place, added), place)


def plan_commit(
    added: Sequence[WrittenMasks], present: Collection[ClipMasks]
) -> tuple[list[WrittenMasks], list[ClipMasks]]:
    """Return the masks to add and those to remove. Files with equal names have equal content."""
    there = {(masks.clip, masks.method, masks.paths) for masks in present}
    new = [masks for masks in added if (masks.clip, masks.method, masks.paths) not in there]
    replaced = {(masks.clip, masks.method.name) for masks in new}
    return new, [masks for masks in present if (masks.clip, masks.method.name) in replaced]


def _rows(clip: ClipKey, method: MaskMethod, masks: Iterable[Ids]) -> Iterator[dict[str, Any]]:
    """Yield the row of each frame, in the oldest format that holds all ids so far."""
    row_format = 1
    for number, mask in enumerate(masks):
        row_format = MASKS_FORMAT if mask.max() > MAX_8_BIT_ID else row_format
        yield {**_constant_columns(clip, method, row_format), "frame_index": number, **encode_objects(mask)}


def encode_objects(mask: Ids) -> dict[str, Any]:
    """Run-length encode a label map into the columns MASK_COLUMNS."""
    height, width = mask.shape
    objects, lengths = run_lengths(mask.T)
    return {"width": width, "height": height, "objects": objects.astype(np.int16), "run_lengths": lengths}


def decode_objects(row: Mapping[str, Any]) -> Ids:
    """Decode the label map of a row: uint8 if its ids fit, otherwise uint16."""
    flat = np.repeat(narrowed(np.asarray(row["objects"], np.int16).view(np.uint16)), row["run_lengths"])
    return np.ascontiguousarray(flat.reshape(row["width"], row["height"]).T)


def _parquet(rows: Iterator[Mapping[str, Any]]) -> tuple[bytes, int]:
    """Return the bytes of a Parquet file with ``rows``, and the number of rows."""
    stream = io.BytesIO()
    num_rows = 0
    # Run lengths rarely repeat: no dictionary and a higher zstd level make the file a fifth smaller.
    with pq.ParquetWriter(
        stream, MASKS_SCHEMA, compression="zstd", compression_level=9, use_dictionary=False, write_statistics=False
    ) as file:
        while group := list(islice(rows, _FRAMES_PER_GROUP)):
            file.write_table(pa.Table.from_pylist(group, schema=MASKS_SCHEMA))
            num_rows += len(group)
    return stream.getvalue(), num_rows


def _commit(place: str, added: Sequence[WrittenMasks]) -> None:
    if (table := find_table(place)) is None:
        create_table(place, MASKS_SCHEMA, _add_actions(added))
        return
    entries = read_entries(table, place)
    new, gone = plan_commit(added, _masks_of_entries(entries_of(entries, {masks.clip[0] for masks in added})))
    if new:
        limit_data_skipping(table, place, entries)
        commit_shards(table, place, _add_actions(new), (shard for masks in gone for shard in masks.shards))


def _constant_columns(clip: ClipKey, method: MaskMethod, row_format: int) -> dict[str, str | int]:
    return {"format": row_format, **dict(zip(_KEY, (*clip, method.name, method.version), strict=True))}


def _add_actions(added: Iterable[WrittenMasks]) -> list[AddAction]:
    return [
        add_action(
            shard,
            _constant_columns(masks.clip, masks.method, row_format) | {"width": masks.width, "height": masks.height},
        )
        for masks in added
        for shard, row_format in zip(masks.shards, masks.formats, strict=True)
    ]


def _masks_of_entries(entries: pa.Table) -> list[ClipMasks]:
    """Group log entries by clip and method."""
    groups = defaultdict(list)
    for entry in entry_rows(entries):
        groups[tuple(entry[f"min.{column}"] for column in _KEY)].append(entry)
    return [
        ClipMasks(
            clip=(video_id, recipe_hash, shot),
            method=MaskMethod(name=name, version=version),
            shards=tuple(sorted(map(shard_of_entry, files), key=lambda shard: shard.first_frame)),
            written_ms=max(entry["modification_time"] for entry in files),
        )
        for (video_id, recipe_hash, shot, name, version), files in sorted(groups.items())
    ]
