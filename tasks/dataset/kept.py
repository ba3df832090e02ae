"""Which parts of its footage a dataset holds, according to the table of clips."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection
from dataclasses import dataclass

import pyarrow as pa
import pyarrow.compute as pc

from tasks.base.text import clock_time, plural
from tasks.dataset.catalog import present_videos
from tasks.dataset.clips import read_clips
from tasks.dataset.snapshot import DatasetSnapshot, StoredVideo

SAME_TIME_SECONDS = 1e-6
"""Times are fractions in a video, and float64 in the tables."""

_VIDEO = ["video_id", "recipe_hash"]
_ADVICE = (
    "to keep more, raise the seconds per hour with gwm ingest --excerpt-budget, or keep everything with "
    "gwm ingest --keyframes or gwm retrain --keep-everything (keep_everything in a deployment)"
)


@dataclass(frozen=True, kw_only=True)
class KeptFootage:
    """The start and the excluded end of each clip of a video that is ``seconds`` long, without its pauses."""

    video_id: str
    spans: tuple[tuple[float, float], ...]
    seconds: float


def read_kept(uri: str, video_ids: Collection[str]) -> dict[tuple[str, str], KeptFootage]:
    """Return what was ever ingested of some videos, by id and recipe hash. Releases before 0.5.0 did not record it."""
    clips = read_clips(uri, [*_VIDEO, "start_seconds", "seconds", "footage_seconds"])
    is_wanted = pc.is_in(clips["video_id"], pa.array(list(video_ids), pa.string()))
    spans = defaultdict[tuple[str, str], list[tuple[float, float]]](list)
    seconds = {}
    for row in clips.filter(pc.and_(is_wanted, clips["start_seconds"].is_valid())).sort_by("start_seconds").to_pylist():
        key = row["video_id"], row["recipe_hash"]
        spans[key].append((row["start_seconds"], row["start_seconds"] + row["seconds"] + SAME_TIME_SECONDS))
        seconds[key] = row["footage_seconds"] or spans[key][-1][1]
    return {key: KeptFootage(video_id=key[0], spans=tuple(spans[key]), seconds=seconds[key]) for key in spans}


def known_frames(now: DatasetSnapshot, then: DatasetSnapshot) -> dict[str, int]:
    """Return for each video of ``now`` how many of its first frames ``then`` had, also before the recording grew."""
    had = {video.video_id: video.num_frames for video in then.videos}
    replaced = {}
    if had.keys() - {video.video_id for video in now.videos}:
        clips = read_clips(now.uri, ["video_id", "replaced_id"]).drop_null()
        replaced = dict(zip(clips["video_id"].to_pylist(), clips["replaced_id"].to_pylist(), strict=True))

    def known(video: StoredVideo) -> int:
        if video.video_id in had:
            return video.num_frames  # also under another recipe
        earlier = replaced.pop(video.video_id, None)
        while earlier and earlier not in had:
            earlier = replaced.pop(earlier, None)
        return min(video.num_frames, had[earlier]) if earlier else 0

    return {video.video_id: known(video) for video in now.videos}


def kept_sentence(uri: str) -> str | None:
    """Return how much of its videos the newest version holds, and how to keep more; None without a dataset."""
    recipes = {(video.video_id, video.recipe_hash): video.recipe for video in present_videos(uri)}
    if not recipes:
        return None
    if not any(recipe.excerpt_budget for recipe in recipes.values()):
        return f"the dataset holds the whole of its {plural(len(recipes), 'video')}"
    clips = read_clips(uri, [*_VIDEO, "num_frames", "seconds", "start_seconds", "footage_seconds"])
    kept = defaultdict[tuple[str, str], float](float)
    lengths = {}
    for row in (row for batch in clips.to_batches(4096) for row in batch.to_pylist()):
        key = row["video_id"], row["recipe_hash"]
        if key in recipes and (row["start_seconds"] is not None or not recipes[key].excerpt_budget):
            kept[key] += row["seconds"] * row["num_frames"] / max(1, row["num_frames"] - 1)
            lengths[key] = max(row["footage_seconds"] or 0, kept[key])
    num_unknown = len(recipes) - len(kept)
    unknown = f"{plural(num_unknown, 'video')} of an earlier release, of which it may have only excerpts"
    if not kept:
        return f"the dataset holds {unknown}; {_ADVICE}"
    held, total = (round(sum(each.values())) for each in (kept, lengths))
    if held >= 0.99 * total and not num_unknown:
        return f"the dataset holds all {clock_time(held)} of its footage"
    others = f", and {unknown}" if num_unknown else ""
    return f"the dataset holds {clock_time(held)} of {clock_time(total)} of footage{others}; {_ADVICE}"
