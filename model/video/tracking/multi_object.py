"""Multi-object tracking for a static camera, where many objects enter and leave."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field

import numpy as np
from jaxtyping import Float

from model.masks import MAX_ID, Image, RunLengthIds
from model.video._spool import ProbabilitySpool
from model.video.camera import CameraMotion
from model.video.tracking._tracker import Split, Tracker, TrackerConfig
from model.video.tracking.identities import ChunkTracks


@dataclass(frozen=True, kw_only=True)
class MultiObjectTracking:
    """Gives every object an id when it enters, and never reuses it."""

    tracker: TrackerConfig = field(default_factory=TrackerConfig)
    """The tracker's thresholds."""

    def track(
        self,
        masks: ProbabilitySpool,
        camera: CameraMotion,
        frame_rate: float,
        distances_px: Callable[[int], Float[np.ndarray, "4 h w"] | None] = lambda frame: None,
    ) -> ChunkTracks:
        """Return the objects in masks of the size of the camera's images. Specks without a track have the id 0.

        ``distances_px`` returns the boxes of a frame's ``Detection``, if it has one.
        """
        places = [(stretch.images, index) for stretch in camera.stretches for index in range(len(stretch.frames))]
        shifts = [*camera.shifts(), np.zeros(2)]
        tracker, ids, (sums, areas) = Tracker(self.tracker, frame_rate), RunLengthIds(), np.zeros((2, MAX_ID + 1))
        roots, diverged = np.arange(MAX_ID + 1), dict[int, Split]()

        def image(frame: int) -> Image:
            return places[frame][0][places[frame][1]]

        for frame, soft in enumerate(mask.numpy() for mask in masks.groups()):
            frame_ids = np.zeros(soft.shape, np.uint16)
            shown = tracker.update(image(frame), soft > 0.5, shifts[frame], distances_px(frame))
            for number, region in ((number, region) for number, region in shown.items() if number <= MAX_ID):
                frame_ids[region.box][region.mask] = number
                sums[number] += soft[region.box][region.mask].sum()
                areas[number] += region.area
            ids.append(frame_ids)
            if tracker.num_tracks <= MAX_ID:
                roots[list(tracker.merged_into)] = list(tracker.merged_into.values())
                diverged |= tracker.diverged
        roots = roots[: tracker.num_tracks + 1]
        for _ in range(len(roots).bit_length()):  # a fragment may have joined another fragment
            roots = roots[roots]
        numbers = np.unique(roots, return_inverse=True)[1].astype(np.uint16)
        ids.renumber(numbers)
        for child, (frame, parent) in sorted(diverged.items(), reverse=True):
            if roots[child] == child != roots[parent]:
                self._split_backwards(ids, image, shifts, frame_rate, frame, int(numbers[child]), int(numbers[parent]))
        total, area = (np.bincount(numbers, each[: len(numbers)]) for each in (sums, areas))
        confidence = {int(number): float(total[number] / area[number]) for number in np.flatnonzero(area)}
        return ChunkTracks(ids=ids, confidence=confidence, embeddings={}, is_exact=True)

    def _split_backwards(
        self,
        ids: RunLengthIds,
        image: Callable[[int], Image],
        shifts: list[Float[np.ndarray, " 2"]],
        frame_rate: float,
        birth: int,
        child: int,
        parent: int,
    ) -> None:
        """Track two objects back in time from their separation, and divide the blob that they formed before it."""
        tracker, own = Tracker(self.tracker, frame_rate), set[int]()
        start = min(birth + tracker.confirmation_frames, len(ids) - 1)
        for frame in range(start, max(-1, birth - tracker.max_lost_frames), -1):
            labels = ids[frame]
            shown = tracker.update(image(frame), (labels == child) | (labels == parent), -shifts[frame + 1])
            if frame >= birth:
                own = {n for n, region in shown.items() if (labels[region.box][region.mask] == child).mean() > 0.5}
                continue
            if not own & shown.keys() or own >= shown.keys():
                return
            for number in own & shown.keys():
                labels[shown[number].box][shown[number].mask] = child
            ids[frame] = labels
