"""Tracks several objects through keyframes with SAM 2's memory. The objects share one embedding per keyframe."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field

import numpy as np

from model.masks.roi import Roi, padded_roi
from model.masks.shapes import Ids, Image, Mask, area
from model.sam2.embedding import Candidate, Embedding, PromptedTrack
from model.sam2.network import Sam2

_MAX_MISSES = 5  # consecutive keyframes without the object, after which its track ends
_MIN_WIDENING = 1.1  # factor on the area of a ROI that is worth a second embedding
_MIN_IN_ROI = 0.8  # fraction of the last masks that a keyframe's ROI must contain, or it is widened


@dataclass(kw_only=True, eq=False)
class KeyframeTracker:
    """Collects the id maps of the keyframes of a few seconds of video.

    Attributes:
        image: Returns a frame.
        roi: Returns the ROI in which a frame's objects are expected.
        ids: The result, by frame. Of overlapping masks, the earlier track or else the higher predicted IoU wins.
        num_searches: How often memory attention has run, which takes a third of the image encoder's time.
    """

    network: Sam2
    image: Callable[[int], Image]
    roi: Callable[[int], Roi]
    ids: dict[int, Ids] = field(default_factory=dict)
    num_searches: int = 0
    _embeddings: dict[int, Embedding] = field(default_factory=dict)

    def embedding(self, frame: int, tracks: Sequence[PromptedTrack] = ()) -> Embedding:
        """Return a frame's embedding. It is cached, unless its ROI has to be widened for the masks of ``tracks``."""
        known = self._embeddings.get(frame)
        roi = narrow = known.roi if known else self.roi(frame)
        for track in tracks:
            if track.is_cut_off or area(narrow.crop(track.mask)) < _MIN_IN_ROI * area(track.mask):
                roi = roi.hull(padded_roi(track.mask))
        if known is None or roi.area > _MIN_WIDENING * narrow.area:
            self._embeddings[frame] = Embedding.of(self.network, self.image(frame), roi)
        if known is None:
            self.ids[frame] = np.zeros(self._embeddings[frame].size, np.uint16)
        return self._embeddings[frame]

    def start(self, frame: int, found: Candidate, number: int) -> PromptedTrack:
        """Enter an object in the frame in which it was discovered, and return its track."""
        embedding = self.embedding(frame)
        self._claim(frame, found.mask, number)
        memory = embedding.encode_memory(found.mask)
        is_cut_off = found.roi.truncates(found.mask)
        return PromptedTrack(number=number, prompted=memory, mask=found.mask, is_cut_off=is_cut_off)

    def follow(self, tracks: Sequence[PromptedTrack], frames: Sequence[int]) -> list[PromptedTrack]:
        """Advance tracks through keyframes in the given order, and return those that have not ended."""
        alive = list(tracks)
        for frame in frames:
            if not alive:
                break
            embedding = self.embedding(frame, alive)
            found = [(track, embedding.find(track)) for track in alive]
            self.num_searches += len(alive)
            for track, each in sorted(found, key=lambda pair: -pair[1].quality if pair[1] else 0):
                track.misses += 1
                if each is not None and (mask := self._claim(frame, each.mask, track.number)).any():
                    track.recent = [embedding.encode_candidate(each, each.mask & ~mask)]
                    track.mask = mask
                    track.is_cut_off = embedding.roi.truncates(mask)
                    track.misses = 0
            alive = [track for track in alive if track.misses < _MAX_MISSES]
        return alive

    def erase(self, number: int) -> None:
        """Remove an object from all keyframes."""
        for ids in self.ids.values():
            ids[ids == number] = 0

    def _claim(self, frame: int, mask: Mask, number: int) -> Mask:
        """Give an object the pixels of ``mask`` that are still free, and return them."""
        free = mask & (self.ids[frame] == 0)
        self.ids[frame][free] = number
        return free
