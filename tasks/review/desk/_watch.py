"""Measures the masks of a clip, anew where they change: where each object is, and what looks doubtful."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass

import numpy as np
from jaxtyping import UInt8

from tasks.review.corrections import ClipReview, Span
from tasks.review.desk._doubts import Doubt, find_doubts
from tasks.review.desk._right_of_way import RIGHT_OF_WAY
from tasks.segmentation.measures import Seen, measure, read_measures, small


@dataclass(frozen=True, kw_only=True)
class Overview:
    """What is known of the masks of a clip so far.

    share: of the frames that were measured. spans: where each object is seen, by its id. doubts: the worst first.
    """

    share: float
    spans: Mapping[int, tuple[Span, ...]]
    doubts: tuple[Doubt, ...]


class ClipWatch:
    """Keeps the measures of a clip up to date; one thread calls ``update``, any thread reads ``overview``."""

    def __init__(self, clip: ClipReview, cuts: Collection[int] = ()) -> None:
        self._clip, self._cuts = clip, cuts
        self._seen: list[Mapping[int, Seen]] = [{} for _ in range(clip.num_frames)]
        self._is_old = np.ones(clip.num_frames, bool)
        self._last: tuple[int, UInt8[np.ndarray, "h w"]] | None = None
        self._revision = clip.revision
        self.overview = Overview(share=0.0, spans={}, doubts=())
        if (known := read_measures(clip.folder)) and len(known[1]) == clip.num_frames:
            self._seen, self._is_old[:] = [*known[1]], False
            for first, last in clip.unsaved():
                self._is_old[first : last + 2] = True
            self._look()

    def update(self, num_frames: int) -> bool:
        """Measure up to so many frames; return whether there were any to measure."""
        if self._clip.revision > self._revision:
            revision = self._clip.revision
            for first, last in self._clip.changed_since(self._revision):
                self._is_old[first : last + 2] = True  # the next frame is compared with the last one
            self._revision, self._last = revision, None
        elif not self._is_old.any():
            return False
        for frame in np.flatnonzero(self._is_old)[:num_frames].tolist():
            RIGHT_OF_WAY.give()
            self._measure(frame)
        self._look()
        return True

    def _look(self) -> None:
        share = 1.0 - float(self._is_old.mean())
        self.overview = Overview(share=share, spans=_spans(self._seen), doubts=self._find_doubts())

    def _measure(self, frame: int) -> None:
        self._is_old[frame] = False  # before it is read: a correction in between makes it old again
        before = None
        if frame:
            is_known = self._last is not None and self._last[0] == frame - 1
            before = self._last[1] if self._last and is_known else small(self._clip.ids(frame - 1))
        ids = small(self._clip.ids(frame))
        self._seen[frame] = measure(ids, before)
        self._last = (frame, ids)

    def _find_doubts(self) -> tuple[Doubt, ...]:
        """Doubt nothing before all frames were seen: what follows tells whether something vanished."""
        if self._is_old.any():
            return self.overview.doubts
        return tuple(find_doubts(self._seen, self._cuts, self._clip.touched["confirmed_frames"]))


def _spans(frames: list[Mapping[int, Seen]]) -> dict[int, tuple[Span, ...]]:
    spans: dict[int, list[Span]] = {}
    for frame, seen in enumerate(frames):
        for number in seen:
            known = spans.setdefault(number, [])
            if known and known[-1][1] == frame - 1:
                known[-1] = (known[-1][0], frame)
            else:
                known.append((frame, frame))
    return {number: tuple(known) for number, known in sorted(spans.items())}
