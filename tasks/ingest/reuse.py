"""Reuse stored data instead of recomputing it, because optical flow takes most of the time of an ingest.

=================================  ====================================================================
change                             work
=================================  ====================================================================
the footage's name or location     the rows are copied under the new name; nothing is decoded
``gaps``, ``jpeg_quality``         the footage is decoded again; stored optical flow is copied
anything else in the recipe        everything is computed again
=================================  ====================================================================

This is safe because optical flow is estimated on decoded frames rather than stored JPEGs, and independently for each
gap. Each stored shard is checked against its hash, and its frames against freshly decoded ones. On any mismatch,
StaleRowsError is raised and everything is recomputed.
"""

from __future__ import annotations

import tempfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

import cv2
import numpy as np

from tasks.base.errors import DatasetError, StorageError, TransientStorageError
from tasks.dataset.recipe import Recipe, recipe_difference
from tasks.dataset.rows import StoredRow, read_shard_rows
from tasks.dataset.schema import flow_column
from tasks.dataset.snapshot import StoredClip, StoredVideo
from tasks.dataset.writer import FrameRow
from tasks.footage.frames import Frame
from tasks.ingest.plan import PlannedVideo
from tasks.ingest.recipes import recipe_for
from tasks.storage.hashing import hash_file
from tasks.storage.location import Location, location
from tasks.storage.retries import is_transient

KEEPS_FLOW = frozenset({"gaps", "jpeg_quality"})
"""Fields of a recipe that do not change the optical flow of a frame pair."""

_MAX_GREY_DIFFERENCE = 12  # of 255, between thumbnails of a frame and of its stored JPEG


class StaleRowsError(Exception):
    """Stored rows cannot be reused: they are damaged or missing, or the footage now decodes to different frames."""


def copied_gaps(stored: Recipe, wanted: Recipe) -> tuple[int, ...]:
    """Return the frame gaps of ``wanted`` whose stored optical flow can be copied."""
    if set(recipe_difference(stored, wanted)) - KEEPS_FLOW:
        return ()
    return tuple(gap for gap in wanted.gaps if gap in stored.gaps)


def find_stored(video: PlannedVideo, recipe: Recipe) -> StoredVideo | None:
    """Return the stored version of a planned video if data can be copied from it.

    If some of its shots were skipped as near-duplicates, it can be reused only for a rename: a new recipe needs all
    shots, and the dataset does not record where the skipped ones began.
    """
    recipe = recipe_for(video.source, recipe)
    for stored in video.replaces:
        is_whole = len(stored.clips) == stored.num_shots
        if stored.video_id != video.wanted.video_id:
            continue
        if stored.recipe == recipe or copied_gaps(stored.recipe, recipe):
            return stored if is_whole or stored.recipe == recipe else None
    return None


def copied_rows(frames: Location, clip: StoredClip) -> Iterator[FrameRow]:
    """Yield the rows of a stored clip whose shards are in the folder ``frames``. Raises StaleRowsError."""
    gaps = clip.recipe.gaps
    for row in _stored_rows(frames, clip, ("time_seconds", "width", "height", "jpeg", "annotation"), gaps):
        flows = {gap: row.pop(flow_column(gap)) for gap in gaps}
        yield FrameRow(**row, flows=flows)


class StoredFlows:
    """Reads the stored optical flow of a clip for the given gaps, frame by frame."""

    def __init__(self, frames: Location, clip: StoredClip, gaps: Sequence[int]) -> None:
        self.gaps = tuple(gaps)
        self._rows = _stored_rows(frames, clip, ("time_seconds", "width", "height", "jpeg"), self.gaps)

    def of(self, frame: Frame) -> dict[int, bytes | None]:
        """Return the encoded optical flow of the next frame. Raises StaleRowsError if the stored frame differs."""
        row = next(self._rows, None)
        height, width = frame.image.shape[:2]
        if row is None or (row["time_seconds"], row["width"], row["height"]) != (frame.time_seconds, width, height):
            raise StaleRowsError(f"frame {frame.index} differs in time or size from the stored one")
        # Earlier releases ignored transparency, so they stored the optical flow of other pixels.
        stored = cv2.imdecode(np.frombuffer(row["jpeg"], np.uint8), cv2.IMREAD_REDUCED_COLOR_8)
        if stored is None:
            raise StaleRowsError(f"the stored JPEG of frame {frame.index} cannot be decoded")
        now = cv2.resize(frame.image, stored.shape[1::-1], interpolation=cv2.INTER_AREA)
        if np.abs(stored.mean(-1) - now.mean(-1)).mean() > _MAX_GREY_DIFFERENCE:
            raise StaleRowsError(f"frame {frame.index} decodes to other pixels than when it was stored")
        return {gap: row[flow_column(gap)] for gap in self.gaps}

    def require_end(self) -> None:
        """Raise StaleRowsError if any stored frames remain unread."""
        if next(self._rows, None) is not None:
            raise StaleRowsError("the footage has fewer frames than when it was stored")


def _stored_rows(
    frames: Location, clip: StoredClip, columns: Sequence[str], gaps: Sequence[int]
) -> Iterator[StoredRow]:
    try:
        for shard in clip.shards:
            with _verified_local_copy(frames / shard.path) as file:
                yield from read_shard_rows(file, [*columns, *map(flow_column, gaps)])
    except (DatasetError, StorageError, OSError) as error:
        if is_transient(error):
            raise TransientStorageError(str(error)) from error
        raise StaleRowsError(f"the stored rows of {clip.clip} cannot be read: {error}") from error


@contextmanager
def _verified_local_copy(shard: Location) -> Iterator[Location]:
    """Yield the shard's file, or a local copy of a remote shard, after checking its SHA-256 against its name."""
    with tempfile.TemporaryDirectory(prefix="gwm-copy-") as folder:
        file = shard
        if not shard.is_local:
            filesystem, path = shard.fsspec()
            filesystem.get_file(path, str(Path(folder) / shard.name))
            file = location(Path(folder) / shard.name)
        with file.local_path.open("rb") as stream:
            sha256 = hash_file(stream)
        if not shard.name.endswith(f"-{sha256[:24]}.parquet"):
            raise StaleRowsError(f"{shard.uri} is damaged: its SHA-256 is {sha256}, which does not match its name")
        yield file
