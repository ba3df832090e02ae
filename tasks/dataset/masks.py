"""Masks that were found in the footage of a dataset, in the table ``<dataset>/masks``.

A row is a frame as one method segmented it. It belongs to the row of ``frames`` with the same ``video_id``,
``recipe_hash``, ``shot`` and ``frame_index``, and fits its picture::

    np.repeat(row["objects"], row["run_lengths"]).reshape(row["width"], row["height"]).T

That is 0 for the background, else the number of an object, which it keeps throughout the clip. Runs go down the
columns, as in COCO.

A clip has masks of a method once: later ones replace them, and ``gwm vacuum`` removes what was replaced. Masks of
videos that left the dataset stay, since its earlier versions have these videos.
"""

from __future__ import annotations

import io
import json
import time
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from itertools import chain, groupby, islice
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
from deltalake import Schema
from deltalake.transaction import AddAction, create_table_with_add_actions
from jaxtyping import UInt8

from tasks.dataset._log import find_log
from tasks.dataset._snapshot import ClipKey, DatasetSnapshot, StoredClip, StoredShard, shard_of_entry
from tasks.dataset._tables import (
    MASKS_TABLE,
    TABLE_PROPERTIES,
    commit_properties,
    find_table,
    retry_commit,
    table_uri,
    writer_of,
)
from tasks.dataset.rows import read_rows
from tasks.errors import DatasetError
from tasks.release import refuse_newer
from tasks.storage import Location, SpooledSet, hash_bytes, location, patiently, spooled, storage_options

Objects = UInt8[np.ndarray, "h w"]
"""0 for the background, else the number of an object."""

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
"""Those that ``decode_objects`` needs."""

_FORMAT = 1
_ID_DIGITS = 16  # of its video, with which the name of a file begins
_CONSTANT = ("video_id", "recipe_hash", "shot", "method", "version")
_FRAMES_PER_GROUP = 16
"""Frames that are read at once. Masks of neighbours are alike, so that together they take half of the bytes."""

_FRAMES_PER_FILE = 16_384  # some 20 MB, which are in memory until they are written


@dataclass(frozen=True, kw_only=True)
class MaskMethod:
    """What made masks: ``things`` of release 0.2.0, or ``models:/birds`` in its version 4."""

    name: str
    version: str

    def __str__(self) -> str:
        return f"{self.name} {self.version}"


@dataclass(frozen=True, kw_only=True)
class ClipMasks:
    """The masks of a clip by one method. written_ms: when they were published, in milliseconds of Unix time."""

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
        """Return their clip with these shards in place of those of its frames, as ``read_rows`` takes it."""
        return replace(clip, shards=self.shards)


def read_masks(uri: str) -> tuple[ClipMasks, ...]:
    """Return which clips have masks, and by what, the oldest first; none where nothing was segmented yet."""
    table = find_table(table_uri(uri, MASKS_TABLE))
    if table is None:
        return ()
    log = pa.table(table.get_add_actions(flatten=True))
    log = log.drop_columns([name for name in log.column_names if name.startswith(("max.", "null_count."))])
    return tuple(sorted(_published(uri, log.to_pylist()), key=lambda masks: masks.written_ms))


def whole_masks(uri: str) -> Iterator[ClipMasks]:
    """Yield those of ``read_masks`` whose files are all there, in any order, with few in memory."""
    if log := find_log(table_uri(uri, MASKS_TABLE), to_write=True):
        files = SpooledSet(mask_folder(uri).file_names())
        yield from (masks for masks in _published(uri, log.entries()) if all(path in files for path in masks.paths))


def mask_folder(uri: str) -> Location:
    """Return the folder of the shards of a dataset's masks."""
    return location(uri) / MASKS_TABLE


def with_masks(snapshot: DatasetSnapshot, method: str | None = None) -> DatasetSnapshot:
    """Return the dataset with the masks of its clips: of each the latest, or those by the method of that name.

    Raises DatasetError when no clip has masks by ``method``.
    """
    clips = {clip.key: clip for clip in snapshot.clips}
    found = [masks for masks in read_masks(snapshot.uri) if masks.clip in clips]
    names = sorted({masks.method.name for masks in found})
    if method is not None and method not in names:
        raise DatasetError(
            f"{snapshot.uri} has no masks by {method!r}, but by {', '.join(names) or 'nothing yet'}: name one of "
            "these, or make them with gwm segment-dataset"
        )
    chosen = {masks.clip: masks for masks in found if method in (None, masks.method.name)}
    return replace(snapshot, masks={key: each.of(clips[key]) for key, each in chosen.items()})


def read_objects(
    snapshot: DatasetSnapshot, clip: StoredClip, *, frames: Collection[int] | None = None
) -> Iterator[Objects]:
    """Yield the objects in each frame of a clip, or only in ``frames``; nothing where the snapshot has no masks of it.

    Raises the errors of ``rows.why_unreadable``.
    """
    if (masks := snapshot.masks.get(clip.key)) is not None:
        yield from map(decode_objects, read_rows(snapshot.mask_folder, masks, MASK_COLUMNS, frames=frames))


def write_masks(uri: str, clip: StoredClip, method: MaskMethod, masks: Iterable[Objects]) -> ClipMasks:
    """Write the masks of all frames of a clip, in order; ``publish_masks`` makes them visible.

    Raises StorageError, and DatasetError when there are more or fewer masks than frames.
    """
    constant = _constant(clip.key, method)
    rows = ({**constant, "frame_index": number, **encode_objects(mask)} for number, mask in enumerate(masks))
    shards: list[StoredShard] = []
    for first in rows:
        data, num_rows = _parquet(chain([first], islice(rows, _FRAMES_PER_FILE - 1)))
        start = int(first["frame_index"])
        name = f"{clip.video_id[:_ID_DIGITS]}-{clip.shot:04d}-{start:06d}-{hash_bytes(data)[:24]}.parquet"
        place = mask_folder(uri) / name
        patiently(partial(place.write_bytes, data))  # it may hold an hour of work
        shards.append(StoredShard(path=name, num_bytes=len(data), num_rows=num_rows, first_frame=start, shot=clip.shot))
    written = ClipMasks(clip=clip.key, method=method, shards=tuple(shards))
    if written.num_frames != clip.num_frames:
        raise DatasetError(f"{written.num_frames} masks for the {clip.num_frames} frames of {clip.clip!r}")
    return written


def publish_masks(uri: str, added: Sequence[ClipMasks]) -> None:
    """Make masks visible, all in one transaction, in place of earlier ones of the same clips and methods.

    A call may be repeated, and any number of writers may run.
    """
    if added:
        retry_commit(lambda: _commit(uri, added), table_uri(uri, MASKS_TABLE))


def plan_commit(added: Sequence[ClipMasks], present: Collection[ClipMasks]) -> tuple[list[ClipMasks], list[ClipMasks]]:
    """Return the masks to add and those to remove. Files with equal names have equal bytes."""
    there = {(masks.clip, masks.method, masks.paths) for masks in present}
    new = [masks for masks in added if (masks.clip, masks.method, masks.paths) not in there]
    replaced = {(masks.clip, masks.method.name) for masks in new}
    return new, [masks for masks in present if (masks.clip, masks.method.name) in replaced]


def encode_objects(mask: Objects) -> dict[str, Any]:
    """Return the columns MASK_COLUMNS of a mask."""
    flat = mask.ravel(order="F")
    starts = np.concatenate([[0], np.flatnonzero(flat[1:] != flat[:-1]) + 1])
    height, width = mask.shape
    lengths = np.diff(starts, append=flat.size)
    return {"width": width, "height": height, "objects": flat[starts].astype(np.int16), "run_lengths": lengths}


def decode_objects(row: Mapping[str, Any]) -> Objects:
    """Return the mask of a row."""
    flat = np.repeat(np.asarray(row["objects"], np.uint8), row["run_lengths"])
    return np.ascontiguousarray(flat.reshape(row["width"], row["height"]).T)


def _parquet(rows: Iterator[Mapping[str, Any]]) -> tuple[bytes, int]:
    """Return a file of ``rows``, and their number."""
    stream, num_rows = io.BytesIO(), 0
    # Run lengths hardly repeat: without a dictionary, and with some effort, they take a fifth less.
    with pq.ParquetWriter(
        stream, MASKS_SCHEMA, compression="zstd", compression_level=9, use_dictionary=False, write_statistics=False
    ) as file:
        while group := list(islice(rows, _FRAMES_PER_GROUP)):
            file.write_table(pa.Table.from_pylist(group, schema=MASKS_SCHEMA))
            num_rows += len(group)
    return stream.getvalue(), num_rows


def _commit(uri: str, added: Sequence[ClipMasks]) -> None:
    place = table_uri(uri, MASKS_TABLE)
    log, videos = find_log(place, to_write=True), {masks.clip[0][:_ID_DIGITS] for masks in added}
    entries = log.entries(lambda path: path[:_ID_DIGITS] in videos) if log else ()
    new, gone = plan_commit(added, list(_published(uri, entries)))
    additions = [_add_action(masks, shard) for masks in new for shard in masks.shards]
    if log is None:
        create_table_with_add_actions(
            place,
            Schema.from_arrow(MASKS_SCHEMA),
            additions,
            configuration=TABLE_PROPERTIES,
            storage_options=storage_options(place),
            commit_properties=commit_properties(),
        )
    elif new:
        stay = {file.path for file in additions}  # a part of a long clip may be as it was
        log.commit(additions, [path for masks in gone for path in masks.paths - stay])


def _constant(clip: ClipKey, method: MaskMethod) -> dict[str, str | int]:
    """Return the columns that are equal in all rows of a clip."""
    return {"format": _FORMAT, **dict(zip(_CONSTANT, (*clip, method.name, method.version), strict=True))}


def _add_action(masks: ClipMasks, shard: StoredShard) -> AddAction:
    """Return the log entry of a file. Its minima hold all that ``_published`` reads."""
    constant = _constant(masks.clip, masks.method)
    stats = {
        "numRecords": shard.num_rows,
        "minValues": {**constant, "frame_index": shard.first_frame},
        "maxValues": {**constant, "frame_index": shard.first_frame + shard.num_rows - 1},
        "nullCount": dict.fromkeys([*constant, "frame_index"], 0),
    }
    return AddAction(shard.path, shard.num_bytes, {}, _now(), True, json.dumps(stats))


def _published(uri: str, entries: Iterable[Mapping[str, Any]]) -> Iterator[ClipMasks]:
    """Yield the masks of entries of the log. Raises NewerReleaseError for a newer format."""

    def owner(entry: Mapping[str, Any]) -> tuple[Any, ...]:
        if (number := entry.get("min.format") or 1) > _FORMAT:
            place = table_uri(uri, MASKS_TABLE)
            refuse_newer(number, _FORMAT, place, writer_of(place))
        if None in (found := tuple(entry.get(f"min.{column}") for column in _CONSTANT)):
            raise DatasetError(
                f"{uri}: {MASKS_TABLE}/{entry['path']} was not written by gwm segment-dataset; remove it from the table"
            )
        return found

    for (video_id, recipe_hash, shot, name, version), group in groupby(spooled(entries, key=owner), owner):
        files = sorted(group, key=lambda entry: int(entry["min.frame_index"]))
        yield ClipMasks(
            clip=(video_id, recipe_hash, shot),
            method=MaskMethod(name=name, version=version),
            shards=tuple(map(shard_of_entry, files)),
            written_ms=max(entry["modification_time"] for entry in files),
        )


def _now() -> int:
    """Return the time in milliseconds, the unit of the log."""
    return time.time_ns() // 1_000_000
