"""Annotated shots of the scoreboard, and each model's masks and true J on them."""

from __future__ import annotations

import io
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

import av
import numpy as np
from numpy.typing import NDArray

from benchmarks.scoreboard.clips import FOLDER_FPS, SETS_WITH_IDS, Clip, find_clips
from benchmarks.scoreboard.scores import score
from model.masks import Image
from model.video import MeasurementCache
from tasks.prediction import LoadedPredictor, memory_clip, predict_clip
from tasks.promotion._compare import Comparison
from tasks.promotion._excerpts import spread
from tasks.storage import location

_SETS = ("davis", "davis-train", "moving-objects", "fixed-cameras")
_SHORT_FRAMES = 40
_LONG = {"marple10": range(250), "marple1": range(250), "canoe": range(195, 445), "office": range(120, 370)}
"""A moving and a static camera of each half."""


@dataclass(frozen=True, kw_only=True)
class Shot:
    """Consecutive frames of a clip. ``truth`` is 255 on objects and 0 on the background; other levels do not count."""

    name: str
    images: list[Image]
    frame_rate: float
    truth: dict[int, NDArray[np.uint8]]
    boxes: Clip | None = None
    """The clip whose annotated boxes take the place of ``truth``."""

    @property
    def scored(self) -> tuple[int, ...]:
        """The frames that the gate looks at."""
        return spread(range(len(self.images)), Comparison.num_scored)

    def read(self, frames: Sequence[int]) -> list[Image]:
        return [self.images[frame] for frame in np.clip(frames, 0, len(self.images) - 1)]


def annotated_clips(data: Path) -> list[Clip]:
    return [clip for clip in find_clips(data) if clip.set in _SETS or clip.name in _LONG]


def underwater_clips(data: Path) -> list[Clip]:
    return [clip for clip in find_clips(data) if clip.set.startswith("underwater")]


def read_shot(clip: Clip) -> Shot:
    """Return the end of a folder of frames, or the start of a video, where most of its annotations are."""
    images = clip.frames()
    frames = range(len(images))
    rate = float(FOLDER_FPS)
    if clip.source.is_dir():
        frames = frames[-_SHORT_FRAMES:]
    else:
        frames = _LONG.get(clip.name, frames[:_SHORT_FRAMES])
        with av.open(str(clip.source)) as video:
            rate = float(video.streams.video[0].average_rate)
    if clip.set.startswith("underwater"):
        return Shot(name=clip.name, images=images, frame_rate=rate, truth={}, boxes=clip)
    masks = clip.masks()
    if clip.set != "long-recordings":
        threshold = 0 if clip.set in SETS_WITH_IDS else 127
        masks = {frame: 255 * (mask > threshold).astype(np.uint8) for frame, mask in masks.items()}
    annotated = [frame for frame, mask in masks.items() if frame in frames and mask.max() == 255]
    truth = {frame - frames.start: masks[frame] for frame in annotated[:: max(1, len(annotated) // 10)]}
    return Shot(name=clip.name, images=images[frames.start : frames.stop], frame_rate=rate, truth=truth)


def segment(
    shot: Shot, model: LoadedPredictor, folder: Path, cache: MeasurementCache
) -> tuple[NDArray[np.bool_], float]:
    """Return the masks of the scored frames and the true J or F1 in percent. ``folder`` keeps both.

    A clip without any annotated object has the true score NaN.
    """
    file = folder / model.digest[:16] / f"{shot.name}.npz"
    if not file.exists():
        clip = memory_clip(shot.images, shot.frame_rate)
        only = None if shot.boxes else {*shot.scored, *shot.truth}
        ids = {
            frame.index: found.ids for frame, found in predict_clip(model.predictor.with_cache(cache), clip, only=only)
        }
        masks = {frame: each > 0 for frame, each in ids.items()}
        if shot.boxes:
            j = 100 * score(shot.boxes, list(ids.values())).get("F1", [np.nan])[0]
        else:
            j = 100 * np.mean([_iou(masks[frame], truth) for frame, truth in shot.truth.items()])
        content = io.BytesIO()
        np.savez_compressed(content, masks=[masks[frame] for frame in shot.scored], j=j)
        location(file).write_bytes(content.getvalue())
    with np.load(file) as stored:
        return stored["masks"], float(stored["j"])


def _iou(mask: NDArray[np.bool_], truth: NDArray[np.uint8]) -> float:
    return np.count_nonzero(mask & (truth == 255)) / np.count_nonzero((truth == 255) | (mask & (truth == 0)))
