"""Splits clips into windows of about 80 frames, holds some out, and samples them under a budget of frames.

Whether a window is held out depends on its video alone, so it stays held out while the dataset grows. New footage
displaces windows of the sample, so earlier footage rarely needs further pseudo-labels.
"""

from __future__ import annotations

import hashlib
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from itertools import pairwise

from tasks.dataset._snapshot import DatasetPin, DatasetSnapshot, StoredClip

WINDOW_FRAMES = 80
"""Long enough for the teacher's background model, and short enough to spread a sample over many clips."""

HELD_OUT_PERCENT = 10
"""Of the videos that are too short to spare a window."""

_HELD_OUT_RANK, _HELD_OUT_EVERY = 2, 4  # of a longer clip: the third window to be sampled, the seventh, and so on
_HELD_OUT_BUDGET, _RECENT_BUDGET = 0.25, 0.25  # fractions of the budget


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
        return self.clip.source.rpartition("/")[0], self.clip.width, self.clip.height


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


def sample_windows(snapshots: Sequence[DatasetSnapshot], max_frames: int) -> WindowSample:
    """Sample windows with about ``max_frames`` frames in total, of which at most a quarter are held out.

    In both parts, a quarter of the budget goes to the newest videos and the rest to all clips alike, and the cameras
    take turns. A dataset that has nothing but held-out videos is trained on.
    """
    published = {video.video_id: video.published_ms for snapshot in snapshots for video in snapshot.videos}
    windows = [window for each in snapshots for clip in each.clips for window in _windows(each.pin, clip)]
    windows.sort(key=lambda window: (window.rank, _hash(window.key)))

    def sample(candidates: list[Window], budget: float) -> tuple[Window, ...]:
        newest = _by_camera(candidates, lambda window: -published[window.clip.video_id])
        recent = _within(newest, _RECENT_BUDGET * budget)
        chosen = {window.key for window in _within([*recent, *_by_camera(candidates, lambda _: 0)], budget)}
        return tuple(window for window in candidates if window.key in chosen)

    if not (training := [window for window in windows if not _is_held_out(window)]):
        return WindowSample(training=sample(windows, max_frames), held_out=())
    held_out = sample(list(filter(_is_held_out, windows)), _HELD_OUT_BUDGET * max_frames)
    return WindowSample(training=sample(training, max(1, max_frames - count_frames(held_out))), held_out=held_out)


def _is_held_out(window: Window) -> bool:
    if _num_windows(window.clip) > _HELD_OUT_RANK:
        return window.rank % _HELD_OUT_EVERY == _HELD_OUT_RANK
    return hash_bucket(window.clip.video_id) < HELD_OUT_PERCENT


def _by_camera(windows: Sequence[Window], priority: Callable[[Window], int]) -> list[Window]:
    """Return the first window of each camera by ``priority``, then the second of each, and so on."""
    counts = Counter[object]()

    def turn(window: Window) -> int:
        counts[window.camera] += 1
        return counts[window.camera]

    return sorted(sorted(windows, key=priority), key=turn)


def _within(windows: Iterable[Window], budget: float) -> list[Window]:
    """Return the first distinct windows, until they have ``budget`` frames."""
    chosen = dict[str, Window]()
    for window in windows:
        if budget <= 0:
            break
        budget -= 0 if window.key in chosen else len(window.frames)
        chosen[window.key] = window
    return list(chosen.values())


def _num_windows(clip: StoredClip) -> int:
    return max(1, round(clip.num_frames / WINDOW_FRAMES))


def _windows(dataset: DatasetPin, clip: StoredClip) -> list[Window]:
    count, length = _num_windows(clip), clip.num_frames
    spans = [range(*ends) for ends in pairwise(length * step // count for step in range(count + 1))]
    spans.sort(key=lambda frames: _hash(f"{clip.video_id} {clip.shot} {frames.start}"))
    return [Window(dataset=dataset, clip=clip, frames=frames, rank=rank) for rank, frames in enumerate(spans)]


def _hash(text: str) -> bytes:
    return hashlib.sha256(text.encode()).digest()
