"""Chooses the footage on which models are compared, and segments it with the shipped predictor."""

from __future__ import annotations

import hashlib
import io
import zipfile
import zlib
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from functools import cache

import numpy as np
from jaxtyping import Float

from model.masks import Ids, Image, resize_nearest
from model.metrics.quality import Masks
from model.video import FRAME_RATE
from tasks.dataset import DatasetPin, open_dataset
from tasks.dataset.frames import FrameReader
from tasks.dataset.gate_cache import masks_file, read_cached, write_cached
from tasks.dataset.keyframes import split_keyframes
from tasks.dataset.pseudo_labels import read_pseudo_labels
from tasks.dataset.windows import Window, sample_windows
from tasks.prediction import (
    LoadedPredictor,
    PredictorSpec,
    as_pseudo_label,
    map_items,
    predict_clip,
    sharing_measurements,
    stored_clip,
    window_changes,
)
from tasks.promotion._decide import MIN_CLIPS
from tasks.settings import Settings
from tasks.storage import Location
from tasks.training import TrainingPlan, held_out, shows_motion, teacher_key

EXCERPT_SECONDS = 10.0
"""From 8 seconds on, the predictor treats a static camera as it does in a long recording."""

MIN_EXCERPTS = 8
"""This many are compared even if they exceed the budget."""

_BUDGET = 0.2  # of teacher.max_frames for each model; with moving cameras, that is almost a third of a night's work
_MIN_POOL_FRAMES = 400  # fewer are done before a local Ray has started


@dataclass(frozen=True, kw_only=True)
class Excerpt:
    """The ``frames`` of a clip that a model segments, of which the ``scored`` ones lie in a window of the sample."""

    window: Window
    frames: range
    scored: tuple[int, ...]

    def __str__(self) -> str:
        return str(self.segmented)

    @property
    def segmented(self) -> Window:
        """``frames`` as a window."""
        return replace(self.window, frames=self.frames)

    def masks_file(self, spec: PredictorSpec) -> Location:
        """Return where a predictor's masks of the scored frames are kept."""
        return masks_file(self.segmented, hashlib.sha256(repr((spec.digest, self.scored)).encode()).hexdigest()[:16])

    def read_images(self, frames: Sequence[int]) -> list[Image]:
        """Return frames by their index in the clip. One beyond an end of the clip is replaced by that end."""
        reader = _reader(self.window)
        inside = np.clip(frames, 0, self.window.clip.num_frames - 1).tolist()
        return [reader.read_image(0, frame).permute(1, 2, 0).contiguous().numpy() for frame in inside]

    def read_changes(self) -> list[Float[np.ndarray, "h w"]]:
        """Return how much the scored frames differ from their plate."""
        return window_changes(self.window, self.scored)

    def read_labels(self, teacher: str) -> Segmented:
        """Return the stored pseudo-labels of the scored frames."""
        labels = read_pseudo_labels(self.window, teacher_key(teacher))
        return Segmented(masks=labels[[self.window.frames.index(frame) for frame in self.scored]] > 127)


@dataclass(frozen=True, kw_only=True, eq=False)
class Segmented:
    """A model's masks and object ids in the scored frames of an excerpt, at the size of pseudo-labels."""

    masks: Masks
    ids: Sequence[Ids] = ()

    def to_bytes(self) -> bytes:
        """Return a NumPy archive."""
        stream = io.BytesIO()
        np.savez_compressed(stream, masks=self.masks, ids=np.stack(self.ids))
        return stream.getvalue()

    @classmethod
    def from_bytes(cls, content: bytes) -> Segmented | None:
        """Return what ``to_bytes`` stored; None if the content is empty or damaged."""
        try:
            with np.load(io.BytesIO(content)) as archive:
                return cls(masks=archive["masks"], ids=list(archive["ids"]))
        except (ValueError, KeyError, EOFError, zipfile.BadZipFile, zlib.error):
            return None


def choose_excerpts(
    plan: TrainingPlan, pins: Sequence[DatasetPin], *, max_excerpts: int, num_scored: int
) -> tuple[list[Excerpt], bool]:
    """Return the excerpts of a comparison, and whether their scored frames were held out of training."""
    candidates, is_held_out = _candidates(plan, pins)
    frames_left = _BUDGET * plan.experiment.teacher.max_frames
    chosen = list[Excerpt]()
    for window, scorable in candidates:
        if len(chosen) >= (max_excerpts if frames_left > 0 else MIN_EXCERPTS):
            break
        is_covered = any(each.window.clip == window.clip and scorable.start in each.frames for each in chosen)
        if len(window.frames) > 1 and not is_covered:
            chosen.append(Excerpt(window=window, frames=_with_context(window), scored=spread(scorable, num_scored)))
            frames_left -= len(chosen[-1].frames)
    return chosen, is_held_out


def spread(frames: Sequence[int], count: int) -> tuple[int, ...]:
    """Return the centres of ``count`` equal parts of ``frames``, or all frames if there are fewer."""
    count = min(count, len(frames))
    return tuple(frames[(2 * part + 1) * len(frames) // (2 * count)] for part in range(count))


def _candidates(plan: TrainingPlan, pins: Sequence[DatasetPin]) -> tuple[list[tuple[Window, range]], bool]:
    """Return windows with the frames that may be scored, the best first. Training frames are the last resort."""
    if plan.teacher is None:
        everything = [open_dataset(pin.uri, pin.version) for pin in pins]
        unseen = [held_out(each, plan.experiment.data.held_out_percent) for each in everything]
        is_held_out = sum(len(each.clips) for each in unseen) >= MIN_CLIPS
        budget = round(_BUDGET * plan.experiment.teacher.max_frames)
        sample = sample_windows(unseen if is_held_out else everything, budget, shows_motion=cache(shows_motion))
        return [(window, window.frames) for window in sample.windows], is_held_out
    sample = plan.windows(pins)
    found = [(window, window.frames) for window in sample.held_out]
    for window in sample.training if plan.producer else ():
        if last_keyframes := split_keyframes(window)[1]:
            found.append((window, range(last_keyframes[0], window.frames.stop)))
    return found or [(window, window.frames) for window in sample.training], bool(found)


def _with_context(window: Window) -> range:
    """Extend a window, backwards where possible, because a causal model learns the background from earlier frames."""
    rate = stored_clip(_reader(window), 0, window.frames).frame_rate or FRAME_RATE
    count = max(len(window.frames), round(EXCERPT_SECONDS * rate))
    start = max(0, window.frames.stop - count)
    return range(start, min(start + count, window.clip.num_frames))


def segment_excerpts(
    spec: PredictorSpec, excerpts: Sequence[Excerpt], settings: Settings, on_excerpt: Callable[[], None]
) -> list[Segmented]:
    """Segment each excerpt as ``gwm segment`` would, on the workers of the cluster if there is one.

    The masks are kept in the dataset, so a champion segments an excerpt in one night only.
    """
    results = dict[str, Segmented]()
    for excerpt in excerpts:
        if kept := Segmented.from_bytes(read_cached(excerpt.masks_file(spec))):
            results[excerpt.window.key] = kept
            on_excerpt()

    def take(excerpt: Excerpt, outcome: Segmented | BaseException) -> None:
        if isinstance(outcome, BaseException):
            raise outcome
        results[excerpt.window.key] = outcome
        write_cached(excerpt.masks_file(spec), outcome.to_bytes())
        on_excerpt()

    missing = [each for each in excerpts if each.window.key not in results]
    is_brief = not settings.ray_address and sum(len(each.frames) for each in missing) < _MIN_POOL_FRAMES
    reads = {"the dataset": {each.window.dataset.uri for each in missing}}
    map_items(spec, missing, _segment, take, settings, limit=0 if is_brief else None, reads=reads, purpose="the gate")
    return [results[each.window.key] for each in excerpts]


def _segment(model: LoadedPredictor, excerpt: Excerpt) -> Segmented:
    clip = stored_clip(_reader(excerpt.window), 0, excerpt.frames)
    scored = {excerpt.frames.index(each) for each in excerpt.scored}
    masks = []
    ids = []
    with sharing_measurements(model, excerpt.segmented) as sharing:
        for _, found in predict_clip(sharing.predictor, clip, only=scored):
            masks.append(as_pseudo_label(found) > 127)
            ids.append(resize_nearest(found.ids, masks[-1].shape))
    return Segmented(masks=np.stack(masks), ids=ids)


def _reader(window: Window) -> FrameReader:
    return FrameReader.of_clip(window.dataset, window.clip)
