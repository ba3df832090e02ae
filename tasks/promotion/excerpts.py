"""Chooses the footage on which models are compared, and segments it with the shipped predictor."""

from __future__ import annotations

import hashlib
import io
import itertools
import re
import zipfile
import zlib
from collections import defaultdict
from collections.abc import Callable, Collection, Hashable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cache
from typing import NamedTuple

import numpy as np
import torch

from model.masks.shapes import Ids, Image
from model.metrics.quality import Masks
from model.video.predictor import FRAME_RATE
from tasks.base.settings import Settings
from tasks.dataset.catalog import open_dataset
from tasks.dataset.frames import FrameReader
from tasks.dataset.gate_cache import masks_file, read_cached, write_cached
from tasks.dataset.kept import known_frames
from tasks.dataset.keyframes import split_keyframes
from tasks.dataset.pseudo_labels import label_file, read_pseudo_labels
from tasks.dataset.snapshot import ClipKey, DatasetPin, DatasetSnapshot
from tasks.dataset.windows import Window, camera_of, sample_windows, spread
from tasks.prediction.clips import ReadableClip, predict_clip, stored_clip
from tasks.prediction.live import LiveSegmenter
from tasks.prediction.pseudo_labels import as_pseudo_label, as_stored_ids, sharing_measurements
from tasks.prediction.spec import LoadedPredictor, PredictorSpec
from tasks.prediction.workers import map_items
from tasks.promotion.decide import MIN_CLIPS
from tasks.promotion.evidence import FootageKind
from tasks.storage.location import Location
from tasks.storage.retries import with_retries
from tasks.training.data.selection import held_out, shows_motion
from tasks.training.detector.labels import teacher_ids
from tasks.training.plans import TrainingPlan

EXCERPT_SECONDS = 10.0
"""From 8 seconds on, the predictor treats a static camera as it does in a long recording."""

MIN_EXCERPTS = 8
"""This many are compared even if they exceed the budget."""

_MIN_OF_KIND = 6  # excerpts of each kind of footage, likewise
_BUDGET = 0.2  # of teacher.max_frames for each model; with moving cameras, that is almost a third of a night's work
_NUM_TRACKED = 10
_MIN_POOL_FRAMES = 400  # fewer are done before a local Ray has started


@dataclass(frozen=True, kw_only=True)
class Excerpt:
    """The ``frames`` of a clip that a model segments, of which the ``scored`` ones lie in a window of the sample."""

    window: Window
    frames: range
    scored: tuple[int, ...]
    footage: FootageKind = "new footage"
    is_streamed: bool = False
    """Whether a model gets the frames one at a time, as from a camera."""

    def __str__(self) -> str:
        return str(self.segmented)

    @property
    def segmented(self) -> Window:
        """``frames`` as a window."""
        return replace(self.window, frames=self.frames)

    @property
    def tracked(self) -> list[int]:
        """The scored frames, and others across the window that show how far its objects travel."""
        return sorted({*self.scored, *spread(self.window.frames, _NUM_TRACKED)})

    def masks_file(self, spec: PredictorSpec) -> Location:
        """Return where a predictor's masks of the scored frames are kept."""
        request = (spec.digest, self.scored, self.tracked, self.is_streamed)
        return masks_file(self.segmented, hashlib.sha256(repr(request).encode()).hexdigest()[:16])

    def read_images(self, frames: Sequence[int]) -> list[Image]:
        """Return frames by their index in the clip. One beyond an end of the clip is replaced by that end."""
        reader = _reader(self.window)
        inside = np.clip(frames, 0, self.window.clip.num_frames - 1).tolist()
        return [reader.read_image(0, frame).permute(1, 2, 0).contiguous().numpy() for frame in inside]

    def has_labels(self, key: str) -> bool:
        """Return whether the window has pseudo-labels with this key."""
        return with_retries(label_file(self.window, key).exists)

    def read_labels(self, key: str) -> Segmented:
        """Return the masks and ids of the pseudo-labels with this key."""
        labels = read_pseudo_labels(self.window, key)
        ids = teacher_ids(self.window, key)
        place = self.window.frames.index
        masks = labels[list(map(place, self.scored))] > 127
        return Segmented(masks=masks, ids=[ids[place(frame)].copy() for frame in self.tracked])


@dataclass(frozen=True, kw_only=True, eq=False)
class Segmented:
    """A model's masks in an excerpt's scored frames and its ids in the tracked ones, sized like pseudo-labels."""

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


@dataclass(frozen=True, kw_only=True)
class Known:
    """The cameras of a champion's training, and how many of the first frames of each clip its dataset had."""

    cameras: Collection[tuple[str, int, int]]
    num_frames: Mapping[ClipKey, int]

    @classmethod
    def of(cls, now: DatasetSnapshot, then: DatasetSnapshot) -> Known:
        """Compare a dataset with its state at the champion's training."""
        left = known_frames(now, then)
        cameras = {camera_of(video) for video in now.videos if left[video.video_id]}
        num_frames = {}
        for clip in now.clips:
            num_frames[clip.key] = left[clip.video_id]
            left[clip.video_id] -= clip.num_frames
        return cls(cameras=cameras, num_frames=num_frames)

    def kind_of(self, window: Window) -> FootageKind:
        """Return what a window is to the champion."""
        if window.frames.start < self.num_frames.get(window.clip.key, 0):
            return "earlier footage"
        return "new footage" if window.camera in self.cameras else "new cameras"


class _Candidate(NamedTuple):
    window: Window
    scorable: range


def choose_excerpts(
    plan: TrainingPlan, pins: Sequence[DatasetPin], *, max_excerpts: int, num_scored: int, known: Known | None = None
) -> tuple[list[Excerpt], bool]:
    """Return the excerpts of a comparison, and whether their scored frames were held out of training.

    The kinds of footage take turns, so that a little new footage is tested as well as much earlier footage. Each
    camera gets an excerpt, even beyond the budget.
    """
    candidates, is_held_out = _candidates(plan, pins)
    frames_left = _BUDGET * plan.experiment.teacher.max_frames
    chosen = list[Excerpt]()

    def kind_of(each: _Candidate) -> FootageKind:
        return known.kind_of(each.window) if known else "new footage"

    for each in _in_turns(candidates, kind_of):
        window, scorable = each
        num_of_kind = sum(other.footage == kind_of(each) for other in chosen)
        is_first_of_camera = all(other.window.camera != window.camera for other in chosen)
        is_wanted = is_first_of_camera or frames_left > 0 or len(chosen) < MIN_EXCERPTS or num_of_kind < _MIN_OF_KIND
        is_covered = any(other.window.clip == window.clip and scorable.start in other.frames for other in chosen)
        if is_wanted and len(chosen) < max_excerpts and len(window.frames) > 1 and not is_covered:
            scored = spread(scorable, num_scored)
            chosen.append(Excerpt(window=window, frames=_with_context(window), scored=scored, footage=kind_of(each)))
            frames_left -= len(chosen[-1].frames)
    return chosen, is_held_out


def _in_turns(candidates: Iterable[_Candidate], key: Callable[[_Candidate], Hashable]) -> list[_Candidate]:
    """Return the first candidate of each key, then the second of each, and so on."""
    turns = defaultdict[Hashable, Iterator[int]](itertools.count)
    return sorted(candidates, key=lambda each: next(turns[key(each)]))


def _candidates(plan: TrainingPlan, pins: Sequence[DatasetPin]) -> tuple[list[_Candidate], bool]:
    """Return windows with the frames that may be scored, the best first. Training frames are the last resort."""
    if plan.teacher is None:
        everything = [open_dataset(pin.uri, pin.version) for pin in pins]
        unseen = [held_out(each, plan.experiment.data.held_out_percent) for each in everything]
        is_held_out = sum(len(each.clips) for each in unseen) >= MIN_CLIPS
        budget = round(_BUDGET * plan.experiment.teacher.max_frames)
        sample = sample_windows(unseen if is_held_out else everything, budget, shows_motion=cache(shows_motion))
        return _varied(_Candidate(window, window.frames) for window in sample.windows), is_held_out
    sample = plan.windows(pins)
    trained = {window.clip.video_id for window in sample.training}
    whole_first = sorted(sample.held_out, key=lambda window: window.clip.video_id in trained)
    found = _varied(_Candidate(window, window.frames) for window in whole_first)
    ends = ((window, split_keyframes(window)[1]) for window in sample.training if plan.splits)
    found += _varied(_Candidate(window, range(last[0], window.frames.stop)) for window, last in ends if last)
    return found or _varied(_Candidate(window, window.frames) for window in sample.training), bool(found)


def _varied(candidates: Iterable[_Candidate]) -> list[_Candidate]:
    """Let the recordings of each camera take turns, and the cameras too."""
    return _in_turns(_in_turns(candidates, lambda each: each.window.clip.video_id), lambda each: each.window.camera)


def _with_context(window: Window) -> range:
    """Extend a window, backwards where possible, because a causal model learns the background from earlier frames."""
    rate = stored_clip(_reader(window), 0, window.frames).frame_rate or FRAME_RATE
    count = max(len(window.frames), round(EXCERPT_SECONDS * rate))
    start = max(0, window.frames.stop - count)
    return range(start, min(start + count, window.clip.num_frames))


def segment_excerpts(
    spec: PredictorSpec, excerpts: Sequence[Excerpt], settings: Settings, on_segmented: Callable[[Excerpt], None]
) -> list[Segmented]:
    """Segment each excerpt as ``gwm segment`` or a stream would, on the workers of the cluster if there is one.

    The masks are kept in the dataset, so a champion segments an excerpt in one night only.
    """
    results = dict[str, Segmented]()
    for excerpt in excerpts:
        if kept := Segmented.from_bytes(read_cached(excerpt.masks_file(spec))):
            results[excerpt.window.key] = kept

    def take(excerpt: Excerpt, outcome: Segmented | BaseException) -> None:
        if isinstance(outcome, BaseException):
            raise outcome
        results[excerpt.window.key] = outcome
        write_cached(excerpt.masks_file(spec), outcome.to_bytes())
        on_segmented(excerpt)

    missing = [each for each in excerpts if each.window.key not in results]
    is_brief = not settings.ray_address and sum(len(each.frames) for each in missing) < _MIN_POOL_FRAMES
    reads = {"the dataset": {each.window.dataset.uri for each in missing}}
    map_items(spec, missing, _segment, take, settings, limit=0 if is_brief else None, reads=reads, purpose="the gate")
    return [results[each.window.key] for each in excerpts]


def _segment(model: LoadedPredictor, excerpt: Excerpt) -> Segmented:
    clip = stored_clip(_reader(excerpt.window), 0, excerpt.frames)
    run = _streamed if excerpt.is_streamed else _predicted
    masks = []
    ids = []
    for frame, (foreground, labels) in zip(excerpt.tracked, run(model, excerpt, clip), strict=True):
        ids.append(as_stored_ids(labels))
        if frame in excerpt.scored:
            masks.append(as_pseudo_label(foreground) > 127)
    return Segmented(masks=np.stack(masks), ids=ids)


def _predicted(model: LoadedPredictor, excerpt: Excerpt, clip: ReadableClip) -> Iterator[tuple[torch.Tensor, Ids]]:
    """Yield the foreground probability and the ids of each tracked frame."""
    tracked = {excerpt.frames.index(each) for each in excerpt.tracked}
    with sharing_measurements(model, excerpt.segmented) as sharing:
        yield from ((found.soft_mask, found.ids) for _, found in predict_clip(sharing.predictor, clip, only=tracked))


def _streamed(model: LoadedPredictor, excerpt: Excerpt, clip: ReadableClip) -> Iterator[tuple[torch.Tensor, Ids]]:
    """Like ``_predicted``, with the frames given one at a time."""
    stream = LiveSegmenter(model.predictor, clip.frame_rate or FRAME_RATE)
    tracked = excerpt.tracked
    for frame, each in zip(range(excerpt.frames.start, tracked[-1] + 1), clip.read(None), strict=False):
        found = stream.update(each.image, None)
        if frame in tracked:
            yield torch.from_numpy(found.mask).float(), found.ids.astype(np.uint16)


def camera_name(window: Window) -> str:
    """Return a name that MLflow takes in a metric: the camera's folder, and a hash that tells namesakes apart."""
    folders = [re.sub(r"\W+", "_", each) for each in window.camera[0].split("/") if "DATE" not in each]
    digest = hashlib.sha256(repr(window.camera).encode()).hexdigest()
    return f"{''.join(folders[-1:])[:40] or 'camera'}-{digest[:4]}"


def _reader(window: Window) -> FrameReader:
    return FrameReader.of_clip(window.dataset, window.clip)
