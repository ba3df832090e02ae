"""Measure the masks of a clip, again whenever they change, to derive the object timelines and the warnings."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field, replace

import numpy as np
from jaxtyping import Bool

from model.masks.ids import ids_in
from tasks.review.corrections.clip import ClipReview, Span
from tasks.review.session.priority import PRIORITY
from tasks.review.session.warnings import MaskWarning, find_warnings
from tasks.segmentation.measures import Seen, measure, read_measures, small
from tasks.segmentation.objects import read_objects


@dataclass(frozen=True, kw_only=True)
class Overview:
    """The measurements of a clip so far.

    Attributes:
        progress: The fraction of frames whose measurements are up to date.
        spans: The frame ranges in which each object is visible, by id.
        warnings: The most severe first, and none for a frame whose measurements are out of date.
        revision: The revision of the clip that was measured.
    """

    progress: float
    spans: Mapping[int, tuple[Span, ...]]
    warnings: tuple[MaskWarning, ...]
    revision: int = field(compare=False)


class MaskMonitor:
    """Keeps the measurements of a clip up to date. One thread calls ``update``; any thread may read ``overview``."""

    def __init__(self, clip: ClipReview, cuts: Collection[int] = ()) -> None:
        self._clip = clip
        self._cuts = cuts
        self._measured: list[Mapping[int, Seen]] = [{} for _ in range(clip.num_frames)]
        self._visible: list[Collection[int]] = [() for _ in range(clip.num_frames)]  # also objects too small to measure
        self._is_stale = np.ones(clip.num_frames, bool)
        self._overview = Overview(progress=0.0, spans={}, warnings=(), revision=clip.revision)
        if (stored := read_measures(clip.folder)) and len(stored[1]) == clip.num_frames:
            self._measured = [*stored[1]]
            self._visible = [*stored[1]]
            self._is_stale = self._affected(clip.unsaved_spans()) | self._incomplete_frames()
            self._publish(clip.revision, ())

    @property
    def overview(self) -> Overview:
        """The latest measurements, without warnings that a newer correction may have resolved."""
        overview = self._overview
        if overview.revision == self._clip.revision:
            return overview
        is_stale = self._affected(self._clip.changed_since(overview.revision))
        is_stale[self._clip.locked_frames] = True
        warnings = tuple(each for each in overview.warnings if not is_stale[each.frame])
        progress = min(overview.progress, 1 - float(is_stale.mean()), 0.99)  # not complete until ``update`` has run
        return replace(overview, progress=progress, warnings=warnings)

    def possible_frames(self, object_id: int) -> list[int]:
        """Return the frames in which an object is visible, and those that have not been measured yet."""
        overview = self._overview
        if overview.progress < 1:
            return list(range(self._clip.num_frames))
        spans = [*overview.spans.get(object_id, ()), *self._clip.changed_since(overview.revision)]
        return np.flatnonzero(self._affected(spans)).tolist()

    def update(self, max_frames: int) -> bool:
        """Measure up to ``max_frames`` stale frames; return False if everything was up to date."""
        revision = self._clip.revision
        if revision == self._overview.revision and not self._is_stale.any():
            return False
        self._is_stale |= self._affected(self._clip.changed_since(self._overview.revision))
        still_valid = self.overview.warnings
        last_frame = None
        ids = None
        for frame in np.flatnonzero(self._is_stale)[:max_frames].tolist():
            PRIORITY.wait()
            self._is_stale[frame] = False  # before reading, so that an unreadable frame is not retried forever
            previous = ids if last_frame == frame - 1 or not frame else small(self._clip.ids(frame - 1))
            last_frame = frame
            whole = self._clip.ids(frame)
            ids = small(whole)
            self._visible[frame] = ids_in(whole)
            self._measured[frame] = measure(ids, previous)
        self._publish(revision, still_valid)
        return True

    def _incomplete_frames(self) -> Bool[np.ndarray, " t"]:
        """Return the frames whose stored measurements may lack an object, because downsampling skipped its pixels."""
        counts = Counter(object_id for measured in self._measured for object_id in measured)
        is_incomplete = np.zeros(self._clip.num_frames, bool)
        for each in read_objects(self._clip.folder):
            if counts[each.id] < each.num_frames:
                lifetime = np.s_[each.first_frame : each.last_frame + 1]
                is_incomplete[lifetime] |= [each.id not in measured for measured in self._measured[lifetime]]
        return is_incomplete

    def _affected(self, spans: list[Span]) -> Bool[np.ndarray, " t"]:
        """Return which frames' measurements depend on the given ranges: each frame is compared with the one before."""
        affected = np.zeros(self._clip.num_frames, bool)
        for first, last in spans:
            affected[first : last + 2] = True
        return affected

    def _publish(self, revision: int, warnings: tuple[MaskWarning, ...]) -> None:
        if not self._is_stale.any():  # new warnings need all frames: later ones tell whether an object returns
            warnings = tuple(find_warnings(self._measured, self._cuts, self._clip.locked_frames))
        progress = 1 - float(self._is_stale.mean())
        spans = _visible_spans(self._visible)
        self._overview = Overview(progress=progress, spans=spans, warnings=warnings, revision=revision)


def _visible_spans(frames: Iterable[Collection[int]]) -> dict[int, tuple[Span, ...]]:
    by_object: dict[int, list[Span]] = {}
    for frame, visible in enumerate(frames):
        for object_id in visible:
            spans = by_object.setdefault(object_id, [])
            if spans and spans[-1][1] == frame - 1:
                spans[-1] = (spans[-1][0], frame)
            else:
                spans.append((frame, frame))
    return {object_id: tuple(spans) for object_id, spans in sorted(by_object.items())}
