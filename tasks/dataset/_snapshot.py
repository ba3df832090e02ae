"""Shards, clips, videos and versions of a dataset as plain values. ``_catalog.py`` reads them from the Delta log."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import datetime
from functools import cache, cached_property
from itertools import groupby
from operator import attrgetter, itemgetter
from typing import Any

import pyarrow as pa
from pydantic import ValidationError

from tasks.dataset._recipe import Recipe
from tasks.dataset._schema import SCHEMA_VERSION
from tasks.dataset._tables import FRAMES_TABLE, MASKS_TABLE, table_uri, writer_of
from tasks.errors import DatasetError
from tasks.release import refuse_newer
from tasks.storage import Location, location, repeated

ClipKey = tuple[str, str, int]
"""Identity of a clip: video_id, recipe_hash, shot."""


@dataclass(frozen=True, kw_only=True)
class StoredShard:
    """A Parquet file of the frames table. Row i is frame ``first_frame + i`` of shot number ``shot``.

    path: relative to the frames table.
    """

    path: str
    num_bytes: int
    num_rows: int
    first_frame: int
    shot: int = 0


@dataclass(frozen=True, kw_only=True)
class WrittenShard(StoredShard):
    """A shard that is not published yet, and its video."""

    video_id: str
    recipe: Recipe
    clip: str
    source: str
    width: int
    height: int


@dataclass(frozen=True, kw_only=True)
class StoredClip:
    """One shot of a stored video, the unit of training."""

    video_id: str
    recipe_hash: str
    recipe: Recipe
    shot: int
    clip: str
    source: str
    width: int
    height: int
    shards: tuple[StoredShard, ...]

    @property
    def key(self) -> ClipKey:
        """Identity of the clip."""
        return self.video_id, self.recipe_hash, self.shot

    @property
    def num_frames(self) -> int:
        """Number of frames in all shards."""
        return sum(shard.num_rows for shard in self.shards)

    def shard_of(self, frame: int) -> StoredShard:
        """Return the shard that contains a frame. Raises DatasetError when the clip has no such frame."""
        for shard in self.shards:
            if 0 <= frame - shard.first_frame < shard.num_rows:
                return shard
        raise DatasetError(f"clip {self.clip!r} has frames 0 to {self.num_frames - 1}, got {frame}")


@dataclass(frozen=True, kw_only=True)
class StoredVideo:
    """One video of a dataset version, the unit of ingest: all its shots are published and removed together.

    shards: ordered by shot, then by frame. num_shots: of the whole video, also when some shots were left out.
    published_ms: when its rows were last written, in milliseconds of Unix time.
    """

    video_id: str
    recipe_hash: str
    recipe: Recipe
    clip: str
    source: str
    width: int
    height: int
    shards: tuple[StoredShard, ...]
    num_shots: int = 1
    published_ms: int = 0

    @cached_property
    def clips(self) -> tuple[StoredClip, ...]:
        """The shots in order. A single shot has the name of the video; of several, each has its number appended."""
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

    @property
    def num_frames(self) -> int:
        """Number of frames in all shots."""
        return sum(shard.num_rows for shard in self.shards)

    @property
    def num_bytes(self) -> int:
        """Size of all shards."""
        return sum(shard.num_bytes for shard in self.shards)


@dataclass(frozen=True, kw_only=True)
class DatasetPin:
    """Names one version of a dataset, so that a training can be repeated on the same data."""

    uri: str
    version: int

    def __str__(self) -> str:
        return f"{self.uri} version {self.version}"


@dataclass(frozen=True, kw_only=True)
class DatasetSnapshot:
    """The content of one version of a dataset. Videos are sorted by clip name.

    created: when the first version of the dataset was made (UTC). masks: clips with the shards of their masks in place
    of those of their frames, where ``masks.with_masks`` looked for some.
    """

    uri: str
    version: int
    videos: tuple[StoredVideo, ...]
    created: datetime
    masks: Mapping[ClipKey, StoredClip] = field(default_factory=dict, hash=False)

    @property
    def pin(self) -> DatasetPin:
        """Name of the dataset and version."""
        return DatasetPin(uri=self.uri, version=self.version)

    @property
    def frames(self) -> Location:
        """Folder of the shards: ``snapshot.frames / shard.path``."""
        return location(self.uri) / FRAMES_TABLE

    @property
    def mask_folder(self) -> Location:
        """Folder of the shards of ``masks``."""
        return location(self.uri) / MASKS_TABLE

    @cached_property
    def clips(self) -> tuple[StoredClip, ...]:
        """The shots of all videos, in the same order. Where two have the same name, the start of the id is appended."""
        return tuple(clips_of_videos(self.videos))

    @cached_property
    def gaps(self) -> tuple[int, ...]:
        """Frame gaps over which every video has optical flow."""
        if not self.videos:
            return ()
        common = set.intersection(*(set(video.recipe.gaps) for video in self.videos))
        return tuple(gap for gap in self.videos[0].recipe.gaps if gap in common)

    @property
    def num_frames(self) -> int:
        """Number of frames in all videos."""
        return sum(video.num_frames for video in self.videos)

    @property
    def num_bytes(self) -> int:
        """Size of all shards."""
        return sum(video.num_bytes for video in self.videos)


@dataclass(frozen=True, kw_only=True)
class DatasetVersion:
    """A line of a dataset's history. The time is in UTC."""

    version: int
    time: datetime
    operation: str
    num_videos: int
    num_clips: int
    num_frames: int


def videos_of_entries(entries: pa.Table, place: str) -> tuple[StoredVideo, ...]:
    """Group the log entries of shards (``shard_entries`` in ``_catalog.py``) into videos, sorted by clip name, then id.

    Raises DatasetError for an unknown recipe, or when frames of a shot are missing.
    """
    videos = group_videos(sorted(entries.to_pylist(), key=video_of_entry), place)
    return tuple(sorted(videos, key=order_of_video))


video_of_entry = itemgetter("min.video_id", "min.recipe_hash")
order_of_video = attrgetter("clip", "video_id")


def group_videos(entries: Iterable[Mapping[str, Any]], place: str) -> Iterator[StoredVideo]:
    """Yield the videos of entries that are sorted by ``video_of_entry``. Raises as ``videos_of_entries`` does."""
    recipe_of = cache(lambda text: _recipe(text, place))
    for key, group in groupby(entries, video_of_entry):
        rows = list(group)
        yield _video(key, rows, recipe_of(rows[0]["min.recipe"]), place)


def clips_of_videos(videos: Sequence[StoredVideo]) -> Iterator[StoredClip]:
    """Yield the shots of videos, by the names of ``DatasetSnapshot.clips``."""
    shared = repeated(clip.clip.casefold() for video in videos for clip in video.clips)
    for video in videos:
        for clip in video.clips:
            yield replace(clip, clip=f"{clip.clip}-{clip.video_id[:8]}") if clip.clip.casefold() in shared else clip


def _video(key: tuple[str, str], rows: list[Mapping[str, Any]], recipe: Recipe, place: str) -> StoredVideo:
    rows = sorted(rows, key=lambda row: (_shot_of(row), int(row["min.frame_index"])))
    shards = tuple(map(shard_of_entry, rows))
    _require_whole_shots(shards, f"{place}: {rows[0]['min.clip']}")
    return StoredVideo(
        video_id=key[0],
        recipe_hash=key[1],
        recipe=recipe,
        clip=rows[0]["min.clip"],
        source=rows[0]["min.source"],
        width=rows[0]["min.width"],
        height=rows[0]["min.height"],
        shards=shards,
        num_shots=shards[-1].shot + 1,
        published_ms=max(row["modification_time"] for row in rows),
    )


def shard_of_entry(entry: Mapping[str, Any]) -> StoredShard:
    """Return the shard that an entry of a log tells of."""
    return StoredShard(
        path=entry["path"],
        num_bytes=entry["size_bytes"],
        num_rows=entry["num_records"],
        first_frame=entry["min.frame_index"],
        shot=_shot_of(entry),
    )


def _shot_of(row: Mapping[str, Any]) -> int:
    return int(row.get("min.shot") or 0)  # schema version 1 did not know shots


def _require_whole_shots(shards: Iterable[StoredShard], what: str) -> None:
    for shot, parts in groupby(shards, key=lambda shard: shard.shot):
        expected = 0
        for shard in parts:
            if shard.first_frame != expected:
                raise DatasetError(
                    f"{what}, shot {shot}, lacks frames from {expected} to {shard.first_frame}; "
                    "ingest it again into a new dataset"
                )
            expected += shard.num_rows


def _recipe(text: str, place: str) -> Recipe:
    version = re.search(r'"schema_version": ?(\d+)', text)  # a newer recipe may have fields that are not known here
    if version and int(version[1]) > SCHEMA_VERSION:
        writer = writer_of(table_uri(place, FRAMES_TABLE))
        refuse_newer(int(version[1]), SCHEMA_VERSION, f"dataset {place}", writer)
    try:
        return Recipe.model_validate_json(text)
    except ValidationError as error:
        raise DatasetError(
            f"{place} was made with a recipe that this version of the project does not know ({text}); "
            "use the version that made it, or ingest into a new dataset"
        ) from error
