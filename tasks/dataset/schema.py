"""The columns of the frames table. A row is a frame, and each frame gap has its own column of optical flow.

``video_id`` is the SHA-256 of the footage. ``jpeg`` is the frame, ``annotation`` its mask as PNG or null. Optical flow
to the frame ``gap`` later is encoded by ``flow_codec.py``, and null if that frame is outside the clip or if
the recipe has keyframes and the earlier frame of the pair is not one.

A clip is one shot of a video, and its frames count from 0. Schema version 1 had no column ``shot``: each of its videos
is a single shot, number 0.

The recipe is a column although it is the same in all rows of a video: the Delta log stores the minimum of each column
per file, so the recipe of every video is known without opening a file.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

import pyarrow as pa

from tasks.base.errors import ConfigError, DatasetError
from tasks.dataset.recipe import Recipe

SCHEMA_VERSION = 2
"""Part of every recipe. Increase it when the meaning of a stored column changes; ingest then rebuilds all rows."""

MASKS_FORMAT = 2
"""Newest format of the rows in the masks table (``masks.py``). Clips without ids above 255 are written in format 1."""

STEPS_PER_PIXEL = 64
"""Resolution of stored optical flow."""

FRAME_COLUMNS: tuple[tuple[str, pa.DataType], ...] = (
    ("video_id", pa.string()),
    ("recipe_hash", pa.string()),
    ("recipe", pa.string()),
    ("clip", pa.string()),
    ("source", pa.string()),
    ("shot", pa.int32()),
    ("frame_index", pa.int32()),
    ("time_seconds", pa.float64()),
    ("width", pa.int32()),
    ("height", pa.int32()),
    ("jpeg", pa.binary()),
    ("annotation", pa.binary()),
)
"""Columns of every dataset; the optical flow columns follow them."""

LATER_COLUMNS = frozenset({"shot"})
"""Columns that schema version 1 did not have."""


def flow_column(gap: int) -> str:
    """Return the name of the column of optical flow over ``gap`` frames, such as flow_p2 or flow_m2."""
    if gap == 0:
        raise ConfigError("gap=0: a frame has no motion to itself; use a gap such as 1 or -1")
    return f"flow_{'p' if gap > 0 else 'm'}{abs(gap)}"


def frame_schema(gaps: Sequence[int]) -> pa.Schema:
    """Return the schema of a frames table with optical flow over these distinct gaps."""
    return pa.schema([*FRAME_COLUMNS, *((flow_column(gap), pa.binary()) for gap in gaps)])


def shard_schema(recipe: Recipe) -> pa.Schema:
    """Return the schema of a shard, whose metadata holds the recipe and the resolution of its optical flow."""
    metadata = {
        "gwm.schema_version": str(SCHEMA_VERSION),
        "gwm.recipe": recipe.model_dump_json(),
        "gwm.flow_steps_per_pixel": str(STEPS_PER_PIXEL),
    }
    return frame_schema(recipe.gaps).with_metadata(metadata)


def require_frame_columns(columns: Iterable[str], place: str) -> None:
    """Raise DatasetError unless ``columns`` includes those of a frames table, in any schema version."""
    have = set(columns) | LATER_COLUMNS
    missing = [name for name, _ in FRAME_COLUMNS if name not in have]
    if missing:
        raise DatasetError(f"{place}: not a dataset, columns {missing} are missing; give the folder that ingest wrote")
