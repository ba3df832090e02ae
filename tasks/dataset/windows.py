"""Splits clips into windows of about 80 frames, holds some out, and samples them under a budget of frames.

Whole recordings are held out where a camera has enough of them, and of the others some shots or windows. What is held
out stays so while the dataset grows. New footage displaces windows of the sample, so earlier footage rarely needs
further pseudo-labels.
"""

from __future__ import annotations

import hashlib
import re
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass
from functools import cached_property, lru_cache
from itertools import pairwise
from typing import TypeVar

from tasks.dataset.snapshot import DatasetPin, DatasetSnapshot, StoredClip, StoredFootage, StoredVideo

_Item = TypeVar("_Item")

WINDOW_FRAMES = 80
"""Long enough for the teacher's background model, and short enough to spread a sample over many clips."""

HELD_OUT_PERCENT = 10
"""Of the videos that are too short to spare a part, and of all videos of a camera that has several."""

_MIN_RECORDINGS = 5  # of a camera, for a long one to be held out whole

# of the other videos: the third shot, the seventh, and so on; of a clip that is too long for that, such windows
_HELD_OUT_RANK = 2
_HELD_OUT_EVERY = 4

_HELD_OUT_BUDGET = 0.25
_TIERS = ((1 / 32, 1 / 8), (1 / 4, 1 / 4), (1.0, 1.0))
"""The newest fraction of the footage, and the fraction of the budget that is filled from it. A retraining usually
starts when a quarter is new, and far earlier if the footage has drifted."""
_DATE = re.compile(r"(?<!\d)(\d\d[-_.]\d\d[-_.])?(19|20)\d\d([-_./ T]?\d\d){0,5}(?!\d)")
_MAX_TESTED = 50  # times the budget: enough if something moves 3 % of the time


@dataclass(frozen=True, kw_only=True)
class Window:
    """Consecutive frames of a clip. ``rank`` is 0 for the first window of its clip to be sampled, 1 for the next."""

    dataset: DatasetPin
    clip: StoredClip
    frames: range
    rank: int = 0

    def __str__(self) -> str:
        return f"{self.clip.clip}, frames {self.frames.start} to {self.frames.stop - 1}"

    @property
    def key(self) -> str:
        """Identifies the window's content."""
        video_id, recipe_hash, shot = self.clip.key
        return f"{video_id[:32]}-{recipe_hash[:16]}-{shot:04d}-{self.frames.start:07d}-{self.frames.stop:07d}"

    @property
    def camera(self) -> tuple[str, int, int]:
        """The folder of the source without its dates, and the frame size. They stand for its camera."""
        return camera_of(self.clip)


@dataclass(frozen=True, kw_only=True)
class WindowSample:
    """The windows that get pseudo-labels. A small dataset has none to hold out."""

    training: tuple[Window, ...]
    held_out: tuple[Window, ...]

    @property
    def windows(self) -> tuple[Window, ...]:
        """All of them."""
        return self.training + self.held_out


def hash_bucket(video_id: str) -> int:
    """Return a number from 0 to 99 that depends on the content alone. A video is held out if it is low enough."""
    return int(video_id[:8], 16) % 100


def camera_of(footage: StoredFootage) -> tuple[str, int, int]:
    """Return ``Window.camera``."""
    return _without_dates(footage.source.rpartition("/")[0]), footage.width, footage.height


def count_frames(windows: Iterable[Window]) -> int:
    """Return the number of frames in all windows."""
    return sum(len(window.frames) for window in windows)


def spread(items: Sequence[_Item], count: int) -> tuple[_Item, ...]:
    """Return the centres of ``count`` equal parts of ``items``, or all items if there are fewer."""
    count = min(count, len(items))
    return tuple(items[(2 * part + 1) * len(items) // (2 * count)] for part in range(count))


def sample_windows(
    snapshots: Sequence[DatasetSnapshot],
    max_frames: int,
    *,
    shows_motion: Callable[[Window], bool] = lambda window: True,
) -> WindowSample:
    """Sample windows with about ``max_frames`` frames in total, of which at most a quarter are held out.

    In both parts, a quarter of the budget goes to the newest quarter of the footage and the rest to all clips alike,
    and the cameras take turns. A window that fails ``shows_motion`` is taken only if too few others are found. A video
    that several datasets have counts once. A dataset with nothing but held-out videos is trained on.
    """
    videos = [video for snapshot in snapshots for video in snapshot.videos]
    by_id = {video.video_id: video for video in videos}
    whole = _held_out_recordings(by_id.values())
    distinct = {
        clip.key: _Clip(each.pin, clip, by_id[clip.video_id], clip.video_id in whole)
        for each in reversed(snapshots)
        for clip in each.clips
    }
    clips = sorted(distinct.values(), key=lambda each: _hash(f"{each.clip.video_id} {each.clip.shot}"))
    tiers = [(_newest(videos, footage), share) for footage, share in _TIERS]

    def sample(budget: float, *, held_out: bool) -> tuple[Window, ...]:
        chosen = list[Window]()
        for ids, share in tiers:
            taken = {window.key for window in chosen}
            candidates = _by_camera((each for each in clips if each.clip.video_id in ids), held_out)
            others = (window for window in candidates if window.key not in taken)
            chosen += _take(others, share * budget - count_frames(chosen), shows_motion)
        return tuple(sorted(chosen, key=lambda window: (window.rank, _hash(window.key))))

    if len(whole) == len(by_id):
        return WindowSample(training=sample(max_frames, held_out=True), held_out=())
    held_out = sample(_HELD_OUT_BUDGET * max_frames, held_out=True)
    return WindowSample(training=sample(max(1, max_frames - count_frames(held_out)), held_out=False), held_out=held_out)


@dataclass(frozen=True)
class _Clip:
    """A clip whose windows are listed on first use, because a sample touches few clips of a large dataset."""

    dataset: DatasetPin
    clip: StoredClip
    video: StoredVideo
    is_whole_video_held_out: bool

    def is_held_out(self, rank: int) -> bool:
        position = self.clip.shot if _is_small_part(self.clip, self.video) else rank
        return self.is_whole_video_held_out or position % _HELD_OUT_EVERY == _HELD_OUT_RANK

    @cached_property
    def _spans(self) -> list[range]:
        count = _num_windows(self.clip)
        spans = [range(*ends) for ends in pairwise(self.clip.num_frames * step // count for step in range(count + 1))]
        return sorted(spans, key=lambda frames: _hash(f"{self.clip.video_id} {self.clip.shot} {frames.start}"))

    def window(self, rank: int) -> Window:
        return Window(dataset=self.dataset, clip=self.clip, frames=self._spans[rank], rank=rank)


def _newest(videos: Sequence[StoredVideo], fraction: float) -> set[str]:
    """Return the ids of the latest videos that have this fraction of the frames."""
    newest = set()
    frames_left = fraction * sum(video.num_frames for video in videos)
    for video in sorted(videos, key=lambda video: -video.published_ms):
        if frames_left <= 0:
            break
        newest.add(video.video_id)
        frames_left -= video.num_frames
    return newest


def _is_small_part(clip: StoredClip, video: StoredVideo) -> bool:
    """Return whether a clip is small enough to be held out whole, as one excerpt of a long recording is."""
    return video.num_shots > _HELD_OUT_RANK and 2 * clip.num_frames < video.num_frames


def _held_out_recordings(videos: Collection[StoredVideo]) -> set[str]:
    """Return the ids of the videos that are held out whole."""
    counts = Counter(map(camera_of, videos))

    def spares_a_part(video: StoredVideo) -> bool:
        return any(_is_small_part(clip, video) or _num_windows(clip) > _HELD_OUT_RANK for clip in video.clips)

    drawn = (video for video in videos if hash_bucket(video.video_id) < HELD_OUT_PERCENT)
    return {each.video_id for each in drawn if counts[camera_of(each)] >= _MIN_RECORDINGS or not spares_a_part(each)}


def _by_camera(clips: Iterable[_Clip], held_out: bool) -> Iterator[Window]:
    """Yield the windows of one side of the split. The cameras take turns, and so do the clips of each camera.

    On the held-out side its recordings take turns instead, first those that are held out whole.
    """

    def windows_of(each: _Clip) -> Iterator[Window]:
        return (each.window(rank) for rank in range(_num_windows(each.clip)) if each.is_held_out(rank) == held_out)

    cameras = defaultdict[object, dict[object, list[_Clip]]](dict)
    for each in sorted(clips, key=lambda each: held_out and not each.is_whole_video_held_out):
        cameras[camera_of(each.clip)].setdefault(each.clip.video_id if held_out else each.clip.key, []).append(each)
    return _round_robin(
        _round_robin(_round_robin(map(windows_of, own)) for own in units.values()) for units in cameras.values()
    )


def _round_robin(sources: Iterable[Iterator[Window]]) -> Iterator[Window]:
    while True:
        unfinished = []
        for source in sources:
            if window := next(source, None):
                yield window
                unfinished.append(source)
        if not unfinished:
            return
        sources = unfinished


def _take(windows: Iterable[Window], budget: float, shows_motion: Callable[[Window], bool]) -> list[Window]:
    """Return the first windows with motion until they have ``budget`` frames. Quiet ones fill what is left."""

    def moving_first() -> Iterator[Window]:
        quiet = []
        for window in _within(windows, _MAX_TESTED * budget):
            if shows_motion(window):
                yield window
            else:
                quiet.append(window)
        yield from quiet

    return list(_within(moving_first(), budget))


def _within(windows: Iterable[Window], budget: float) -> Iterator[Window]:
    source = iter(windows)
    while budget > 0 and (window := next(source, None)):
        yield window
        budget -= len(window.frames)


@lru_cache(4096)
def _without_dates(folder: str) -> str:
    return _DATE.sub("DATE", folder)


def _num_windows(clip: StoredClip) -> int:
    return max(1, round(clip.num_frames / WINDOW_FRAMES))


def _hash(text: str) -> bytes:
    return hashlib.sha256(text.encode()).digest()
