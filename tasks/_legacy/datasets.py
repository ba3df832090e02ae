"""Functions on datasets whose successors take other arguments, or return another type."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace

from tasks.dataset import (
    DatasetPin,
    DatasetSnapshot,
    Recipe,
    StoredClip,
    StoredShard,
    _vacuum,
    dataset_exists,
    open_dataset,
    present_videos,
)
from tasks.dataset.masks import ClipMasks, complete_masks
from tasks.errors import DatasetError
from tasks.inspection._shards import Problem, check_shards
from tasks.training.data._selection import is_held_out


def is_present(uri: str, video_id: str) -> bool:
    """Return whether the newest version holds a video."""
    return bool(present_videos(uri, [video_id]))


def newest_version(uri: str) -> int | None:
    """Return the number of the newest version; None if there is no dataset."""
    return open_dataset(uri).version if dataset_exists(uri) else None


def published_frames(uri: str, video_ids: Sequence[str], recipe: Recipe) -> dict[str, int]:
    """Return the number of frames of those videos that the newest version has with this recipe."""
    videos = present_videos(uri, video_ids)
    return {video.video_id: video.num_frames for video in videos if video.recipe_hash == recipe.hash()}


def list_clips(uri: str) -> tuple[DatasetPin, Sequence[StoredClip]]:
    """Return the pin and the clips of the newest version."""
    snapshot = open_dataset(uri)
    return snapshot.pin, snapshot.clips


def whole_masks(uri: str) -> Iterator[ClipMasks]:
    """Yield the published masks whose files are all there."""
    return iter(complete_masks(uri, open_dataset(uri).clips))


def shard_of_frame(clip: StoredClip, frame: int) -> StoredShard:
    """Return the shard that holds a frame; raises DatasetError if the clip has no such frame."""
    return clip.shard_of(frame)


def training_part(snapshot: DatasetSnapshot, percent: int) -> DatasetSnapshot:
    """Return the videos that are not held out; raises DatasetError if none is left."""
    kept = tuple(video for video in snapshot.videos if not is_held_out(video.video_id, percent))
    if snapshot.videos and not kept:
        raise DatasetError(f"all videos of {snapshot.uri} are held out at {percent} %: ingest more, or hold out fewer")
    return replace(snapshot, videos=kept)


@dataclass(frozen=True, kw_only=True)
class VacuumReport:
    """What was removed, or would be. ``num_spared`` counts the unused files that are too young."""

    num_removed: int
    num_bytes: int
    num_spared: int
    paths: tuple[str, ...]


def vacuum(
    uri: str,
    *,
    older_than_hours: float = _vacuum.DEFAULT_GRACE_HOURS,
    dry_run: bool = False,
    on_progress: Callable[[int, int], None] = lambda done, total: None,
) -> VacuumReport:
    """Remove the files that no version of a dataset uses. Progress is reported once, at the end."""
    unused = _vacuum.vacuum(uri, older_than_hours=0, dry_run=True)
    sizes = _vacuum.vacuum(uri, older_than_hours=older_than_hours, dry_run=dry_run)
    on_progress(len(sizes), len(sizes))
    num_spared = len(unused.keys() - sizes.keys())
    return VacuumReport(num_removed=len(sizes), num_bytes=sum(sizes.values()), num_spared=num_spared, paths=(*sizes,))


def verify_shards(snapshot: DatasetSnapshot, on_progress: Callable[[int, int, str], None]) -> tuple[Problem, ...]:
    """Read every shard of a version, and return what is wrong. Progress is reported for each video."""
    problems: list[Problem] = []
    for number, video in enumerate(snapshot.videos, start=1):
        problems += check_shards(snapshot.frames, video)
        on_progress(number, len(snapshot.videos), video.clip)
    return tuple(problems)
