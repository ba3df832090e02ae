"""What a dataset version holds: totals, and tables of recipes, clips, bytes by column, rejections and history.

Most of it comes from the log. Bytes by column are measured on MAX_FOOTERS shards at most, evenly spread, and scaled.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any

from model.threads import mapped
from tasks.dataset.catalog import DatasetVersion, list_versions, open_dataset
from tasks.dataset.clips import fact_by_clip, mean_motion
from tasks.dataset.masks import ClipMasks, MaskMethod, read_masks
from tasks.dataset.rejections import RecordedRejection, read_rejected
from tasks.dataset.rows import read_footer
from tasks.dataset.snapshot import DatasetSnapshot, StoredClip, StoredShard

MAX_FOOTERS = 64
"""Number of shards measured: enough for stable proportions, few enough for S3 to answer within seconds."""

Row = dict[str, Any]
"""A line of a table: plain values by heading. Bytes are under ``bytes``."""


@dataclass(frozen=True, kw_only=True)
class DatasetDescription:
    """Summary of one dataset version.

    Bytes by column were measured on ``num_measured_shards`` shards. ``masks`` lists the predicted masks by method.
    """

    uri: str
    version: DatasetVersion
    newest_version: int
    num_bytes: int
    num_shards: int
    num_measured_shards: int
    gaps: tuple[int, ...]
    recipes: tuple[Row, ...]
    clips: tuple[Row, ...]
    columns: tuple[Row, ...]
    rejected: tuple[Row, ...]
    history: tuple[Row, ...]
    masks: tuple[Row, ...]


def describe_dataset(uri: str, version: int | None = None) -> DatasetDescription:
    """Describe a version of a dataset, the newest when None.

    Raises DatasetError when the dataset or the version does not exist, or a shard that is measured can not be read.
    """
    snapshot = open_dataset(uri, version)
    versions = list_versions(uri)
    motion = mean_motion(uri)
    damaged = fact_by_clip(uri, "num_damaged")
    shards = [shard for video in snapshot.videos for shard in video.shards]
    measured = shards[:: max(1, math.ceil(len(shards) / MAX_FOOTERS))]
    return DatasetDescription(
        uri=uri,
        version=next(entry for entry in versions if entry.version == snapshot.version),
        newest_version=versions[-1].version,
        num_bytes=snapshot.num_bytes,
        num_shards=len(shards),
        num_measured_shards=len(measured),
        gaps=snapshot.gaps,
        recipes=_recipe_rows(snapshot.clips),
        clips=tuple(_clip_row(clip, motion.get(clip.key), damaged.get(clip.key)) for clip in snapshot.clips),
        columns=_column_rows(snapshot, measured),
        rejected=_rejected_rows(read_rejected(uri)),
        history=version_rows(entry for entry in versions if entry.version <= snapshot.version),
        masks=_mask_rows(read_masks(uri), snapshot.clips),
    )


def version_rows(versions: Iterable[DatasetVersion]) -> tuple[Row, ...]:
    """Return a row for each version."""
    return tuple(
        {
            "version": version.version,
            "time": version.time.isoformat(timespec="seconds"),
            "videos": version.num_videos,
            "clips": version.num_clips,
            "frames": version.num_frames,
            "operation": version.operation,
        }
        for version in versions
    )


def _recipe_rows(clips: Sequence[StoredClip]) -> tuple[Row, ...]:
    count = Counter(clip.recipe_hash for clip in clips)
    recipes = {clip.recipe_hash: clip.recipe for clip in clips}
    return tuple(
        {
            "recipe": name[:12],
            "clips": num_clips,
            "frames": sum(clip.num_frames for clip in clips if clip.recipe_hash == name),
            "flow": recipes[name].flow_estimator,
            "weights": (recipes[name].flow_weights_sha256 or "")[:12],
            "gaps": ",".join(map(str, recipes[name].gaps)),
            "flow stride": recipes[name].flow_stride,
            "s per hour": recipes[name].excerpt_budget or "all",
            "fps": recipes[name].fps or "all",
            "max side": recipes[name].max_side or "unlimited",
            "JPEG": recipes[name].jpeg_quality,
            "schema": recipes[name].schema_version,
        }
        for name, num_clips in count.most_common()
    )


def _clip_row(clip: StoredClip, motion: float | None, damaged: int | None) -> Row:
    """Return a row of the table of clips; motion is the mean displacement in pixels per frame, if it is known."""
    return {
        "clip": clip.clip,
        "frames": clip.num_frames,
        "damaged": damaged,
        "size": f"{clip.width}x{clip.height}",
        "bytes": clip.num_bytes,
        "motion px": None if motion is None else motion * math.hypot(clip.width, clip.height),
        "video": clip.video_id,
        "recipe": clip.recipe_hash[:12],
        "source": clip.source,
    }


def _column_rows(snapshot: DatasetSnapshot, measured: Sequence[StoredShard]) -> tuple[Row, ...]:
    sizes: Counter[str] = Counter()
    for footer in mapped(lambda shard: read_footer(snapshot.frames / shard.path), measured, 8):
        sizes.update(footer.column_bytes)
    total = sum(shard.num_bytes for shard in measured)
    sizes["(footers)"] = total - sizes.total()
    return tuple(
        {"column": name, "bytes": round(size * snapshot.num_bytes / total), "share": size / total}
        for name, size in sizes.most_common()
        if size > 0
    )


def _mask_rows(found: Sequence[ClipMasks], clips: Sequence[StoredClip]) -> tuple[Row, ...]:
    """Return a row for each version of each method, the latest first."""
    present = {clip.key for clip in clips}
    of_method = dict[MaskMethod, list[ClipMasks]]()
    for masks in reversed(found):
        if masks.clip in present:
            of_method.setdefault(masks.method, []).append(masks)
    return tuple(
        {
            "masks by": method.name,
            "version": method.version,
            "clips": len(group),
            "of": len(clips),
            "frames": sum(masks.num_frames for masks in group),
            "bytes": sum(shard.num_bytes for masks in group for shard in masks.shards),
            "latest": datetime.fromtimestamp(group[0].written_ms / 1000, UTC).isoformat(timespec="seconds"),
        }
        for method, group in of_method.items()
    )


def _rejected_rows(recorded: Sequence[RecordedRejection]) -> tuple[Row, ...]:
    count = Counter(rejection.reason for rejection in recorded)
    by_reason = {reason: [entry for entry in recorded if entry.reason == reason] for reason in count}
    return tuple(
        {
            "reason": reason,
            "sources": number,
            "attempts": max(entry.attempts for entry in by_reason[reason]),
            "last seen": max(entry.last_seen for entry in by_reason[reason]).isoformat(timespec="seconds"),
        }
        for reason, number in count.most_common()
    )
