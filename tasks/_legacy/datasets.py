"""Functions on datasets, storage and video files whose successors take other arguments, or return another type."""

from __future__ import annotations

import io
from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import BinaryIO

import pyarrow.fs as pafs

from tasks.dataset import (
    DatasetPin,
    DatasetSnapshot,
    Recipe,
    StoredClip,
    StoredShard,
    dataset_exists,
    open_dataset,
    present_videos,
)
from tasks.dataset.masks import ClipMasks, complete_masks
from tasks.decoding._containers import identify, is_cut_off
from tasks.errors import DatasetError, FootageError
from tasks.storage._filesystems import _require_bucket, arrow_view, storage_options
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


def require_answer(bucket: str) -> None:
    """Raise StorageError unless a bucket answers."""
    _require_bucket(f"s3://{bucket}")


def arrow_filesystem(bucket: str) -> pafs.FileSystem:
    """Return PyArrow's file system for a bucket."""
    return arrow_view(f"s3://{bucket}")[0]


def delta_options(bucket: str) -> dict[str, str]:
    """Return the storage options of deltalake for a bucket."""
    return storage_options(f"s3://{bucket}")


def sniff_container(head: bytes) -> str:
    """Return the demuxer for a file that begins with ``head``; raises FootageError if it is no video."""
    return identify(io.BytesIO(head), "")[0]


def check_complete(stream: BinaryIO, container: str) -> None:
    """Raise FootageError if a file is shorter than its header declares."""
    if is_cut_off(stream, container):
        raise FootageError("corrupt", "the file is shorter than its header declares: copy it again")
