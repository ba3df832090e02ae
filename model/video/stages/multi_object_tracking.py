"""Multi-object tracking for a static camera, where many objects enter and leave."""

from __future__ import annotations

from dataclasses import dataclass, field

import numpy as np
import torch

from model.video._chunk import Chunk, Stage
from model.video._identities import ChunkTracks
from model.video.stages._tracker import Tracker, TrackerConfig


@dataclass(frozen=True, kw_only=True)
class MultiObjectTracking(Stage):
    """Gives every object an id when it enters, and never reuses it. Runs only after ``BackgroundSubtraction``."""

    tracker: TrackerConfig = field(default_factory=TrackerConfig)
    """The tracker's thresholds."""

    def run(self, chunk: Chunk) -> None:
        """Set ``chunk.tracks``, and remove the specks that belong to no track from the foreground."""
        if chunk.static_frames is None:
            return
        tracker, ids = Tracker(self.tracker), np.zeros((chunk.num_frames, *chunk.segments.frame_shape[1:]), np.uint16)
        for frame, (image, soft) in enumerate(zip(chunk.static_frames, chunk.foregrounds(), strict=True)):
            ids[frame] = tracker.update(image, soft.numpy() > 0.5)
        roots = np.array(tracker.merged_into)
        for _ in range(len(roots).bit_length()):  # a fragment may have joined another fragment
            roots = roots[roots]
        numbers = np.unique(roots, return_inverse=True)[1].astype(np.uint16)
        sums, areas = np.zeros((2, int(numbers.max()) + 1))
        for each, soft in zip(ids, chunk.foregrounds(), strict=True):
            each[:] = numbers[each]
            sums += np.bincount(each[each > 0], soft.numpy()[each > 0], len(sums))
            areas += np.bincount(each[each > 0], minlength=len(areas))
        masks = zip(chunk.foregrounds(), ids, strict=True)
        chunk.set_foreground(soft * (torch.from_numpy(each > 0) | (soft <= 0.5)) for soft, each in masks)
        confidence = {int(number): float(sums[number] / areas[number]) for number in np.flatnonzero(areas)}
        chunk.tracks = ChunkTracks(ids=ids, confidence=confidence, embeddings={})
