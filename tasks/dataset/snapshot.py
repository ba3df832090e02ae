"""Shards, clips, videos and snapshots of a dataset as plain values. ``catalog.py`` reads them from the Delta log."""

from __future__ import annotations

import hashlib
from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from datetime import datetime
from functools import cached_property
from itertools import groupby
from typing import Annotated

from pydantic import Field

from tasks.base.errors import DatasetError
from tasks.dataset.recipe import Recipe, flow_frames
from tasks.dataset.tables import FRAMES_TABLE, MASKS_TABLE
from tasks.storage.location import Location, location

ClipKey = tuple[str, str, int]
"""Identity of a clip: video_id, recipe_hash, shot."""


@dataclass(frozen=True, kw_only=True)
class StoredShard:
    """A Parquet file of the frames or masks table. Row i is frame ``first_frame + i`` of shot number ``shot``.

    ``path`` is relative to the table's folder.
    """

    path: str
    num_bytes: int
    num_rows: int
    first_frame: int
    shot: int = 0


def shard_name(video_id: str, shot: int, first_frame: int, sha256: str) -> str:
    """Return the file name of a shard whose bytes have this hash."""
    return f"{video_id[:16]}-{shot:04d}-{first_frame:06d}-{sha256[:24]}.parquet"


def matches_name(shard: Location, sha256: str) -> bool:
    """Return whether bytes with this hash are those that a shard was written with."""
    return shard.name.endswith(f"-{sha256[:24]}.parquet")


@dataclass(frozen=True, kw_only=True)
class WrittenShard(StoredShard):
    """A shard that is not published yet, with its video's columns. ``time_range`` bounds its ``time_seconds``."""

    video_id: str
    recipe: Recipe
    clip: str
    source: str
    width: int
    height: int
    time_range: tuple[float, float]


@dataclass(frozen=True, kw_only=True)
class StoredFootage:
    """Shards of one video, ordered by shot and then by frame, with the values that all their rows share."""

    video_id: str
    recipe_hash: str
    recipe: Recipe
    clip: str
    source: str
    width: int
    height: int
    shards: tuple[StoredShard, ...]

    @property
    def num_frames(self) -> int:
        """Number of frames in all shards."""
        return sum(shard.num_rows for shard in self.shards)

    @property
    def num_bytes(self) -> int:
        """Size of all shards."""
        return sum(shard.num_bytes for shard in self.shards)


@dataclass(frozen=True, kw_only=True)
class StoredClip(StoredFootage):
    """One shot of a stored video, the unit of training."""

    shot: int

    @property
    def key(self) -> ClipKey:
        """Identity of the clip."""
        return self.video_id, self.recipe_hash, self.shot

    def flow_frames(self, gap: int) -> range:
        """Return the frames that have stored optical flow over ``gap``."""
        return flow_frames(self.num_frames, gap, self.recipe.flow_stride) if gap in self.recipe.gaps else range(0)

    def shard_of(self, frame: int) -> StoredShard:
        """Return the shard that contains a frame. Raises DatasetError when the clip has no such frame."""
        for shard in self.shards:
            if 0 <= frame - shard.first_frame < shard.num_rows:
                return shard
        raise DatasetError(f"clip {self.clip!r} has frames 0 to {self.num_frames - 1}, got {frame}")


@dataclass(frozen=True, kw_only=True)
class StoredVideo(StoredFootage):
    """One video of a dataset version, the unit of ingest: all its shots are published and removed together.

    Attributes:
        num_shots: shots in the whole video, including those that were skipped as near-duplicates.
        published_ms: when its rows were last written, in milliseconds of Unix time.
    """

    num_shots: int = 1
    published_ms: int = 0

    @cached_property
    def clips(self) -> tuple[StoredClip, ...]:
        """The shots in order. A single shot is named like the video; several get their shot number appended."""
        return tuple(
            StoredClip(
                video_id=self.video_id,
                recipe_hash=self.recipe_hash,
                recipe=self.recipe,
                shot=shot,
                clip=self.clip if self.num_shots == 1 else f"{self.clip}_shot{shot:03d}",
                source=self.source,
                width=self.width,
                height=self.height,
                shards=tuple(shards),
            )
            for shot, shards in groupby(self.shards, key=lambda shard: shard.shot)
        )


@dataclass(frozen=True, kw_only=True)
class DatasetPin:
    """Identifies one version of a dataset, so that a training run can be repeated on the same data."""

    uri: str
    version: int
    content: Annotated[str | None, Field(exclude=True)] = field(default=None, compare=False)
    """A hash of the version's videos, recipes and labels, which tells it from another dataset at the same URI."""

    def __str__(self) -> str:
        return f"{self.uri} version {self.version}"


@dataclass(frozen=True, kw_only=True)
class DatasetSnapshot:
    """The content of one version of a dataset. Videos are sorted by clip name.

    Attributes:
        created: when the first version of the dataset was committed (UTC).
        labels: the name of its list of labelled frames, if it has one.
        masks: filled by ``masks.with_masks``: for each segmented clip, a copy whose ``shards`` are its mask shards.
    """

    uri: str
    version: int
    videos: tuple[StoredVideo, ...]
    created: datetime
    labels: str | None = None
    masks: Mapping[ClipKey, StoredClip] = field(default_factory=dict, hash=False)

    @cached_property
    def pin(self) -> DatasetPin:
        """The URI, version and content hash of this snapshot."""
        videos = sorted(f"{video.video_id} {video.recipe_hash} {video.num_frames}" for video in self.videos)
        content = hashlib.sha256("\n".join([*videos, *filter(None, [self.labels_content])]).encode()).hexdigest()[:16]
        return DatasetPin(uri=self.uri, version=self.version, content=content)

    @property
    def labels_content(self) -> str | None:
        """A hash of the labelled frames and their objects, whichever files they came from."""
        return self.labels and self.labels.partition("-")[0]

    @property
    def frames(self) -> Location:
        """Folder of the shards: ``snapshot.frames / shard.path``."""
        return location(self.uri) / FRAMES_TABLE

    @property
    def mask_folder(self) -> Location:
        """Folder of the mask shards."""
        return location(self.uri) / MASKS_TABLE

    @cached_property
    def clips(self) -> tuple[StoredClip, ...]:
        """The shots of all videos, in order. Clips with the same name get the start of their video id appended."""
        clips = [clip for video in self.videos for clip in video.clips]
        counts = Counter(clip.clip.casefold() for clip in clips)
        return tuple(
            replace(clip, clip=f"{clip.clip}-{clip.video_id[:8]}") if counts[clip.clip.casefold()] > 1 else clip
            for clip in clips
        )

    @cached_property
    def gaps(self) -> tuple[int, ...]:
        """Frame gaps over which every video has optical flow, apart from camera samples that store none."""
        stored = {video.recipe.gaps for video in self.videos if not video.recipe.has_flow_on_demand}
        return tuple(gap for gap in min(stored, default=()) if all(gap in gaps for gaps in stored))

    @property
    def num_frames(self) -> int:
        """Number of frames in all videos."""
        return sum(video.num_frames for video in self.videos)

    @property
    def num_bytes(self) -> int:
        """Size of all shards."""
        return sum(video.num_bytes for video in self.videos)
