"""Splits clips into windows of about 80 frames, holds some out, and samples them under a budget of frames.

Whether a window is held out depends on its video alone, so it stays held out while the dataset grows. New footage
displaces windows of the sample, so earlier footage rarely needs further pseudo-labels.
"""

from __future__ import annotations

import hashlib
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from functools import cached_property
from itertools import pairwise

from tasks.dataset._snapshot import DatasetPin, DatasetSnapshot, StoredClip, StoredVideo

WINDOW_FRAMES = 80
"""Long enough for the teacher's background model, and short enough to spread a sample over many clips."""

HELD_OUT_PERCENT = 10
"""Of the videos that are too short to spare a window."""

# of a longer clip: the third window to be sampled, the seventh, and so on
_HELD_OUT_RANK = 2
_HELD_OUT_EVERY = 4

_HELD_OUT_BUDGET = 0.25
_TIERS = ((1 / 32, 1 / 8), (1 / 4, 1 / 4), (1.0, 1.0))
"""The newest fraction of the footage, and the fraction of the budget that is filled from it. A retraining usually
starts when a quarter is new, and far earlier if the footage has drifted."""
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
        """The folder and the frame size of the source, which stand for its camera."""
        return _camera(self.clip)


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


def count_frames(windows: Iterable[Window]) -> int:
    """Return the number of frames in all windows."""
    return sum(len(window.frames) for window in windows)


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
    distinct = {clip.key: _Clip(each.pin, clip) for each in reversed(snapshots) for clip in each.clips}
    clips = sorted(distinct.values(), key=lambda each: _hash(f"{each.clip.video_id} {each.clip.shot}"))
    videos = [video for snapshot in snapshots for video in snapshot.videos]
    tiers = [(_newest(videos, footage), share) for footage, share in _TIERS]

    def sample(budget: float, *, held_out: bool) -> tuple[Window, ...]:
        chosen = list[Window]()
        for ids, share in tiers:
            taken = {window.key for window in chosen}
            candidates = _by_camera((each for each in clips if each.clip.video_id in ids), held_out)
            others = (window for window in candidates if window.key not in taken)
            chosen += _take(others, share * budget - count_frames(chosen), shows_motion)
        return tuple(sorted(chosen, key=lambda window: (window.rank, _hash(window.key))))

    if all(_is_held_out(each.clip, 0) for each in clips):
        return WindowSample(training=sample(max_frames, held_out=True), held_out=())
    held_out = sample(_HELD_OUT_BUDGET * max_frames, held_out=True)
    return WindowSample(training=sample(max(1, max_frames - count_frames(held_out)), held_out=False), held_out=held_out)


@dataclass(frozen=True)
class _Clip:
    """A clip whose windows are listed on first use, because a sample touches few clips of a large dataset."""

    dataset: DatasetPin
    clip: StoredClip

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


def _is_held_out(clip: StoredClip, rank: int) -> bool:
    if _num_windows(clip) > _HELD_OUT_RANK:
        return rank % _HELD_OUT_EVERY == _HELD_OUT_RANK
    return hash_bucket(clip.video_id) < HELD_OUT_PERCENT


def _by_camera(clips: Iterable[_Clip], held_out: bool) -> Iterator[Window]:
    """Yield the windows of one side of the split. The cameras take turns, and so do the clips of each camera."""

    def windows_of(each: _Clip) -> Iterator[Window]:
        ranks = range(_num_windows(each.clip))
        return (each.window(rank) for rank in ranks if _is_held_out(each.clip, rank) == held_out)

    cameras = defaultdict[object, list[_Clip]](list)
    for each in clips:
        cameras[_camera(each.clip)].append(each)
    return _round_robin(_round_robin(map(windows_of, own)) for own in cameras.values())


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


def _camera(clip: StoredClip) -> tuple[str, int, int]:
    return clip.source.rpartition("/")[0], clip.width, clip.height


def _num_windows(clip: StoredClip) -> int:
    return max(1, round(clip.num_frames / WINDOW_FRAMES))


def _hash(text: str) -> bytes:
    return hashlib.sha256(text.encode()).digest()
