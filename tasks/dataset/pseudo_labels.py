"""Pseudo-labels: a teacher's soft masks for a sample of a dataset, stored in ``<dataset>/pseudo_labels``.

Clips are split into windows of about 80 frames, and each labelled window is one immutable file::

    pseudo_labels/<teacher>-<release>/<video_id>-<recipe_hash>-<shot>-<first frame>-<end frame>.npz

The NumPy archive holds ``format`` and ``probabilities``, uint8 [frames, rows, columns], where 255 is foreground. The
sample depends only on the dataset's content. Adding footage may displace windows of the sample, but never adds a window
of earlier footage to it, so retraining labels only new footage.
"""

from __future__ import annotations

import hashlib
import io
import math
import zipfile
import zlib
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import pairwise

import numpy as np
from jaxtyping import UInt8

from tasks.dataset._snapshot import DatasetPin, DatasetSnapshot, StoredClip
from tasks.errors import DatasetError
from tasks.release import RELEASE, refuse_newer
from tasks.storage import Location, location, with_retries

WINDOW_FRAMES = 80
"""Long enough for the teacher's background model, and short enough to spread a sample over many clips."""

_FORMAT = 1
_MAX_HELD_OUT, _HELD_OUT_FRACTION = 8, 0.25
_MANY_CLIPS = 32  # with so many, training can spare whole clips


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

    def file(self, teacher: str) -> Location:
        """Return where the pseudo-labels of a teacher preset are stored."""
        return location(self.dataset.uri) / "pseudo_labels" / f"{teacher}-{RELEASE}" / f"{self.key}.npz"


@dataclass(frozen=True, kw_only=True)
class WindowSample:
    """The windows that get pseudo-labels. A small dataset has none to hold out."""

    training: tuple[Window, ...]
    held_out: tuple[Window, ...]

    @property
    def windows(self) -> tuple[Window, ...]:
        """All of them."""
        return self.training + self.held_out


def sample_windows(snapshots: Sequence[DatasetSnapshot], max_frames: int) -> WindowSample:
    """Sample windows with about ``max_frames`` frames in total: one of every clip, then a second of each, and so on.

    Up to 8 of them are held out of training. With few clips, the first window of each clip is always trained on.
    """
    clips = [(snapshot.pin, clip) for snapshot in snapshots for clip in snapshot.clips]
    ordered = sorted(
        (window for pin, clip in clips for window in _windows(pin, clip)), key=lambda each: (each.rank, _hash(each.key))
    )
    starts = np.cumsum([0, *(len(window.frames) for window in ordered)])
    sampled = [window for window, start in zip(ordered, starts, strict=False) if start < max_frames]
    spare = [window for window in sampled if window.rank or len(clips) >= _MANY_CLIPS]
    count = min(_MAX_HELD_OUT, math.ceil(_HELD_OUT_FRACTION * len(spare)), max(0, len(sampled) - 1))
    held_out = sorted(spare, key=lambda window: _hash(f"held out {window.key}"))[:count]
    return WindowSample(training=tuple(each for each in sampled if each not in held_out), held_out=tuple(held_out))


def _windows(dataset: DatasetPin, clip: StoredClip) -> list[Window]:
    count = max(1, round(clip.num_frames / WINDOW_FRAMES))
    spans = [range(*ends) for ends in pairwise(clip.num_frames * step // count for step in range(count + 1))]
    spans.sort(key=lambda frames: _hash(f"{clip.video_id} {clip.shot} {frames.start}"))
    return [Window(dataset=dataset, clip=clip, frames=frames, rank=rank) for rank, frames in enumerate(spans)]


def _hash(text: str) -> bytes:
    return hashlib.sha256(text.encode()).digest()


def write_pseudo_labels(window: Window, teacher: str, probabilities: UInt8[np.ndarray, "t h w"]) -> None:
    """Store the pseudo-labels of a window atomically. Those that another process stored first are kept."""
    stream = io.BytesIO()
    np.savez_compressed(stream, format=_FORMAT, probabilities=probabilities)
    with_retries(lambda: window.file(teacher).write_new(stream.getvalue()))


def read_pseudo_labels(window: Window, teacher: str) -> UInt8[np.ndarray, "t h w"]:
    """Return the pseudo-labels of a window; raises DatasetError if they are missing or damaged."""
    file = window.file(teacher)
    if not with_retries(file.exists):
        raise DatasetError(f"{window} has no pseudo-labels at {file.uri}: gwm train and gwm retrain compute them")
    try:
        with np.load(io.BytesIO(with_retries(file.read_bytes))) as archive:
            row_format = int(archive["format"])
            probabilities = archive["probabilities"] if row_format == _FORMAT else np.zeros(0, np.uint8)
    except (ValueError, KeyError, EOFError, zipfile.BadZipFile, zlib.error) as error:
        raise DatasetError(
            f"{file.uri} is damaged ({error}): delete it, and the next training recomputes it"
        ) from error
    refuse_newer(row_format, _FORMAT, file.uri)
    return np.asarray(probabilities)
