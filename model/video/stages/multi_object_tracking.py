"""Multi-object tracking for a static camera, where many objects enter and leave."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field

import numpy as np
from torch import Tensor

from model.masks import MAX_ID, Image, RunLengthIds
from model.video._chunk import Chunk, Stage
from model.video._identities import ChunkTracks
from model.video.stages._tracker import Tracker, TrackerConfig


@dataclass(frozen=True, kw_only=True)
class MultiObjectTracking(Stage):
    """Gives every object an id when it enters, and never reuses it. Runs only if ``static_frames`` is set."""

    tracker: TrackerConfig = field(default_factory=TrackerConfig)
    """The tracker's thresholds."""
    max_split_frames: int = 50
    """Two objects that separate are tracked back into their common blob for at most this many frames."""

    def run(self, chunk: Chunk) -> None:
        """Set ``chunk.tracks``. Specks of foreground that belong to no track have the id 0."""
        if chunk.static_frames is None:
            return
        tracker, ids, (sums, areas) = Tracker(self.tracker), RunLengthIds(), np.zeros((2, MAX_ID + 1))
        for image, soft in zip(chunk.static_frames, map(Tensor.numpy, chunk.foregrounds()), strict=True):
            frame_ids = np.zeros(soft.shape, np.uint16)
            for number, region in tracker.update(image, soft > 0.5).items():
                frame_ids[region.box][region.mask] = number
                sums[number] += soft[region.box][region.mask].sum()
                areas[number] += region.area
            ids.append(frame_ids)
        roots = np.array(tracker.merged_into)
        for _ in range(len(roots).bit_length()):  # a fragment may have joined another fragment
            roots = roots[roots]
        numbers = np.unique(roots, return_inverse=True)[1].astype(np.uint16)
        ids.renumber(numbers)
        for child, (frame, parent) in sorted(tracker.diverged.items(), reverse=True):
            if roots[child] == child != roots[parent]:
                self._split_backwards(ids, chunk.static_frames, frame, int(numbers[child]), int(numbers[parent]))
        total, area = (np.bincount(numbers, each[: len(numbers)]) for each in (sums, areas))
        confidence = {int(number): float(total[number] / area[number]) for number in np.flatnonzero(area)}
        chunk.tracks = ChunkTracks(ids=ids, confidence=confidence, embeddings={}, is_exact=True)

    def _split_backwards(self, ids: RunLengthIds, images: Sequence[Image], birth: int, child: int, parent: int) -> None:
        """Track two objects back in time from their separation, and divide the blob that they formed before it."""
        tracker, own = Tracker(self.tracker), set[int]()
        start = min(birth + self.tracker.confirmation_frames, len(ids) - 1)
        for frame in range(start, max(-1, birth - self.max_split_frames), -1):
            labels = ids[frame]
            shown = tracker.update(images[frame], (labels == child) | (labels == parent))
            if frame >= birth:
                own = {n for n, region in shown.items() if (labels[region.box][region.mask] == child).mean() > 0.5}
                continue
            if not own & shown.keys() or own >= shown.keys():
                return
            for number in own & shown.keys():
                labels[shown[number].box][shown[number].mask] = child
            ids[frame] = labels
