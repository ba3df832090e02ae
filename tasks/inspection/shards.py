"""Checks that a video's shards exist, match the hash in their names, and hold the rows that the Delta log records.

The writer validated every shard before publishing it, so the hash proves the content. Only the key columns are read.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Literal

from tasks.base.errors import DatasetError, StorageError
from tasks.base.text import plural
from tasks.dataset.damage import report_damage
from tasks.dataset.rows import read_shard_rows
from tasks.dataset.snapshot import StoredClip, StoredShard, StoredVideo
from tasks.storage.hashing import read_digest
from tasks.storage.location import Location

ProblemKind = Literal[
    "shard_missing",  # the log names a file that does not exist
    "shard_bytes",  # its bytes do not hash to its name
    "shard_unreadable",  # it is not Parquet, or can not be read
    "shard_rows",  # it holds other rows than the log says
    "source_gone",  # the footage is no longer there, so nothing can be compared
    "source_changed",  # the file at that URI has different content now
    "source_rejected",  # the same file can not be decoded any more
    "frames",  # decoding gives another number of frames, other times or sizes
    "pictures",
    "annotations",
    "flow",  # optical flow differs by more than the tolerance
]


@dataclass(frozen=True, kw_only=True)
class Problem:
    """A failed check. ``place`` is the URI of the shard or of the footage."""

    kind: ProblemKind
    clip: str
    place: str
    detail: str


def check_shards(folder: Location, video: StoredVideo | StoredClip) -> tuple[Problem, ...]:
    """Check all shards of a video, or of a clip's masks; return at most one problem per shard."""
    found = [(folder / shard.path, _fault(folder / shard.path, video, shard)) for shard in video.shards]
    return tuple(
        Problem(kind=fault[0], clip=video.clip, place=place.uri, detail=fault[1]) for place, fault in found if fault
    )


def _fault(place: Location, video: StoredVideo | StoredClip, shard: StoredShard) -> tuple[ProblemKind, str] | None:
    try:
        if not place.exists():
            return "shard_missing", "the log names it, but there is no such file"
        with place.open_input() as stream:
            digest, num_bytes = read_digest(stream)
        if num_bytes != shard.num_bytes:
            return "shard_bytes", f"{num_bytes} bytes, the log says {shard.num_bytes}"
        if not place.name.endswith(f"-{digest.hex()[:24]}.parquet"):
            report_damage(place)  # its size and its time may be unchanged
            return "shard_bytes", f"its SHA-256 is {digest.hex()}, which does not match its name"
        rows = [tuple(row.values()) for row in read_shard_rows(place, ("video_id", "recipe_hash", "frame_index"))]
    except (StorageError, DatasetError, OSError) as error:
        return "shard_unreadable", str(error)
    if len(rows) != shard.num_rows:
        return "shard_rows", f"{plural(len(rows), 'row')}, the log says {shard.num_rows}"
    for number, row in enumerate(rows):
        expected = (video.video_id, video.recipe_hash, shard.first_frame + number)
        if row != expected:
            return "shard_rows", f"row {number} is {row}, the log says {expected} (video, recipe, frame)"
    return None
