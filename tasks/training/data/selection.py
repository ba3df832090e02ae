"""Split a dataset into training clips and held-out videos, on which two models are compared without labels.

The split depends only on a video's content hash, so a video is held out in every version of every dataset. Neither a
model nor any model fine-tuned from it has seen that video.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import replace
from functools import cache

import numpy as np

from model.masks.resize import downscale
from model.video.activity import cell_changes
from tasks.base.errors import ConfigError, DatasetError
from tasks.dataset.catalog import open_dataset
from tasks.dataset.clips import mean_motion
from tasks.dataset.frames import FrameReader
from tasks.dataset.snapshot import DatasetPin, DatasetSnapshot, StoredClip
from tasks.dataset.windows import HELD_OUT_PERCENT, Window, WindowSample, hash_bucket, sample_windows
from tasks.experiment.config import DataConfig

_MIN_PERCENT = HELD_OUT_PERCENT
_MAX_PERCENT = 33
_NUM_THUMBNAILS = 5
_THUMBNAIL_PX = 320
_CLEAR_LEVELS = 15  # of 255: three times what noise and compression change in ordinary footage
_ENOUGH_VIDEOS = 32
"""With 32 held-out videos the promotion gate almost always detects a gain of 5 J; with 16 it often misses one."""


def percent_to_hold_out(snapshot: DatasetSnapshot) -> int:
    """Return the percentage of videos to hold out: 10, or up to 33 if that is needed to reach 32 videos.

    Adding videos never raises the percentage, so a video that is held out now was held out for every earlier model.
    """
    buckets = sorted(hash_bucket(video.video_id) for video in snapshot.videos)
    needed = buckets[_ENOUGH_VIDEOS - 1] + 1 if len(buckets) >= _ENOUGH_VIDEOS else _MAX_PERCENT
    return min(max(_MIN_PERCENT, needed), _MAX_PERCENT)


def is_held_out(video_id: str, percent: int) -> bool:
    """Return whether a video is held out at ``percent``. A higher percentage holds out a superset."""
    return hash_bucket(video_id) < percent


def held_out(snapshot: DatasetSnapshot, percent: int) -> DatasetSnapshot:
    """Return the held-out videos of a dataset."""
    return replace(snapshot, videos=tuple(video for video in snapshot.videos if is_held_out(video.video_id, percent)))


def training_clips(snapshot: DatasetSnapshot, config: DataConfig) -> DatasetSnapshot:
    """Return the dataset without its held-out videos and without clips that are too short or have too little motion.

    Clips of schema version 1, whose motion is unknown, are kept. Raises DatasetError if nothing is left.
    """
    videos = [video for video in snapshot.videos if not is_held_out(video.video_id, config.held_out_percent)]
    if snapshot.videos and not videos:
        raise DatasetError(
            f"every video of {snapshot.uri} is held out at {config.held_out_percent} %: "
            "ingest more videos, or train with --set data.held_out_percent=0"
        )
    motion = mean_motion(snapshot.uri) if config.min_motion > 0 else {}

    def is_wanted(clip: StoredClip) -> bool:
        moves = motion.get(clip.key)
        return clip.num_frames >= config.min_frames and (moves is None or moves >= config.min_motion)

    kept = [
        replace(video, shards=tuple(shard for clip in video.clips if is_wanted(clip) for shard in clip.shards))
        for video in videos
    ]
    if videos and not any(video.shards for video in kept):
        raise DatasetError(
            f"no clip of {snapshot.uri} has {config.min_frames} frames and a mean motion of {config.min_motion:g}: "
            "lower data.min_frames or data.min_motion"
        )
    return replace(snapshot, videos=tuple(video for video in kept if video.shards))


def shows_motion(window: Window) -> bool:
    """Return whether something other than the camera moves in a window, by differencing a few thumbnails."""
    reader = FrameReader.of_clip(window.dataset, window.clip)
    frames = window.frames[:: math.ceil(len(window.frames) / _NUM_THUMBNAILS)]
    images = (reader.read_image(0, frame).permute(1, 2, 0).contiguous().numpy() for frame in frames)
    changes = cell_changes(downscale(image, _THUMBNAIL_PX) for image in images)
    return any(change.max() >= _min_levels(float(np.median(change))) for change in changes)


def _min_levels(noise_levels: float) -> float:
    """Return the change that counts as motion. It is lower in footage of little contrast, which has less noise."""
    return min(_CLEAR_LEVELS, 2 * noise_levels + 4)


def labelled_windows(pins: Sequence[DatasetPin], data: DataConfig, max_frames: int) -> WindowSample:
    """Return the sample of a training with this budget."""
    if scenes := [pin.uri for pin in pins if pin.uri.startswith("scenes:")]:
        raise ConfigError(f"{scenes[0]}: a teacher labels footage; name a dataset that gwm ingest wrote")
    snapshots = [training_clips(open_dataset(pin.uri, pin.version), data) for pin in pins]
    return sample_windows(snapshots, max_frames, shows_motion=cache(shows_motion))
