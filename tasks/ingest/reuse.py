"""Decides which stored data an ingest can reuse, because optical flow takes most of its time.

=================================  ====================================================================
change                             work
=================================  ====================================================================
the footage's name or location     the rows are copied under the new name; nothing is decoded
``gaps``, ``jpeg_quality``         the footage is decoded again; stored optical flow is copied
anything else in the recipe        everything is computed again
the footage's bytes                ``relate`` tells whether it is still the same recording
=================================  ====================================================================

Copying is safe because optical flow is estimated on decoded frames rather than stored JPEGs, and independently for each
gap. ``rows.py`` checks what it copies, and on any mismatch everything is recomputed.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Literal

import cv2
import numpy as np
from jaxtyping import Float

from model.masks.shapes import Image
from tasks.base.errors import DatasetError
from tasks.base.limits import DecodeLimits
from tasks.dataset.recipe import Recipe, recipe_difference
from tasks.dataset.rows import StoredRow, read_rows
from tasks.dataset.snapshot import StoredVideo
from tasks.footage.frames import DecodeOptions, iterate_frames
from tasks.footage.search import FootageItem
from tasks.ingest.plan import PlannedVideo
from tasks.ingest.recipes import recipe_for
from tasks.ingest.rows import stored_jpeg
from tasks.storage.location import Location

KEEPS_FLOW = frozenset({"gaps", "jpeg_quality"})
"""Fields of a recipe that do not change the optical flow of a frame pair."""

Relation = Literal["continued", "re-encoded", "another"]
"""``continued`` footage decodes to exactly the stored frames, like a file that has grown."""

_NUM_FRAMES = 24  # that ``relate`` compares
_TOLERANCE_SECONDS = 0.021  # half a frame at 24 frames/s, for a copy with another frame rate
_THUMBNAIL_SIZE = (64, 36)
_MAX_ERROR = 0.5  # of the largest change within the stored frames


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
        if stored.video_id == video.video_id and (stored.recipe == recipe or copied_gaps(stored.recipe, recipe)):
            is_whole = len(stored.clips) == stored.num_shots
            return stored if is_whole or stored.recipe == recipe else None
    return None


def relate(
    frames: Location, stored: StoredVideo, item: FootageItem, pixel_aspect: float, limits: DecodeLimits
) -> Relation:
    """Compare footage with a stored video whose shards are in the folder ``frames``. Raises FootageError.

    A path is no identity: a formatted card reuses its names, and a fixed camera shows the same scene every day. So
    stored frames are compared with the footage at the same times. In doubt it is another recording, and both are kept.
    """
    try:
        rows = list(_spread_rows(frames, stored))
    except DatasetError:  # damaged rows are worth less than any new ones
        return "re-encoded"
    times = np.array([row["time_seconds"] for row in rows])
    spans = tuple((seconds - _TOLERANCE_SECONDS, seconds + _TOLERANCE_SECONDS) for seconds in times.tolist())
    recipe = stored.recipe
    options = DecodeOptions(fps=recipe.fps, max_side=recipe.max_side, spans=spans, pixel_aspect=pixel_aspect)
    offsets = np.full(len(rows), _TOLERANCE_SECONDS)
    nearest = dict[int, bytes]()
    for frame in iterate_frames(item, options, limits):
        for number in np.flatnonzero(np.abs(times - frame.time_seconds) < offsets).tolist():
            offsets[number] = abs(times[number] - frame.time_seconds)
            nearest[number] = stored_jpeg(frame, recipe)
    if len(nearest) < len(rows):
        return "another"
    before = [row["jpeg"] for row in rows]
    now = [nearest[number] for number in range(len(rows))]
    if now == before:
        return "continued"
    old, new = (np.array([_thumbnail(jpeg) for jpeg in each], np.float32) for each in (before, now))
    return "re-encoded" if _largest_change(old - new) < _MAX_ERROR * _largest_change(old) else "another"


def _spread_rows(frames: Location, stored: StoredVideo) -> Iterator[StoredRow]:
    """Yield evenly spaced rows. They leave out the end, which may have been half written."""
    positions = np.unique(np.arange(_NUM_FRAMES) * max(1, stored.num_frames - 4) // _NUM_FRAMES)
    for clip in stored.clips:
        if inside := [position for position in positions.tolist() if 0 <= position < clip.num_frames]:
            yield from read_rows(frames, clip, ["time_seconds", "jpeg"], frames=inside)
        positions -= clip.num_frames


def _thumbnail(jpeg: bytes) -> Image:
    image = cv2.imdecode(np.frombuffer(jpeg, np.uint8), cv2.IMREAD_COLOR)
    assert image is not None  # the shard's checksums are right
    return np.asarray(cv2.resize(image, _THUMBNAIL_SIZE, interpolation=cv2.INTER_AREA), np.uint8)


def _largest_change(images: Float[np.ndarray, "t h w 3"]) -> float:
    """Return the largest deviation from the median image, which has the scene and the constant errors of a copy."""
    return float(np.abs(images - np.median(images, axis=0)).max())
