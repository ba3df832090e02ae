"""How much of a dataset is new since the last promotion decision."""

from __future__ import annotations

from contextlib import suppress

from tasks.dataset import DatasetSnapshot, open_dataset
from tasks.errors import DatasetError


def new_share(now: DatasetSnapshot, seen_version: int | None) -> float:
    """Return the fraction of frames in videos that version ``seen_version`` did not have.

    All frames count as new if there is no such version or its log is gone: a redundant training is the lesser harm.
    """
    known = set()
    if seen_version is not None:
        with suppress(DatasetError):
            known = {video.video_id for video in open_dataset(now.uri, seen_version).videos}
    return sum(video.num_frames for video in now.videos if video.video_id not in known) / max(now.num_frames, 1)
