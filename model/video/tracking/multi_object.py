"""Multi-object tracking for a static camera, where many objects enter and leave."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace

import numpy as np
from jaxtyping import Float
from torch import Tensor

from model.masks import MAX_ID, Image, RunLengthIds, regions_in, resize_linear
from model.video._spool import ProbabilitySpool
from model.video.camera import CameraMotion
from model.video.tracking._tracker import Split, Tracker, TrackerConfig
from model.video.tracking._tracklets import Sighting, TrackletLinking, sightings_in
from model.video.tracking.identities import ChunkTracks


@dataclass(frozen=True, kw_only=True)
class MultiObjectTracking:
    """Gives every object an id when it enters, and never reuses it."""

    tracker: TrackerConfig = field(default_factory=TrackerConfig)
    """The tracker's thresholds."""
    linking: TrackletLinking | None = field(default_factory=TrackletLinking)
    """Corrects its ids in hindsight."""
    travel_seconds: float = 3.0
    """A track must travel by its size for each such period of the chunk, but by no more than its length in all.
    Otherwise it is scenery, unless the other cues take it for an object."""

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
        tracker, ids = Tracker(self.tracker, frame_rate), RunLengthIds()
        roots, diverged = np.arange(MAX_ID + 1), dict[int, Split]()

        def image(frame: int) -> Image:
            return places[frame][0][places[frame][1]]

        for frame, soft in enumerate(mask.numpy() for mask in masks.groups()):
            frame_ids = np.zeros(soft.shape, np.uint16)
            shown = tracker.update(image(frame), soft > 0.5, shifts[frame], distances_px(frame))
            for number, region in ((number, region) for number, region in shown.items() if number <= MAX_ID):
                frame_ids[region.box][region.mask] = number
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
        if self.linking:
            _relink(ids, self.linking, image, shifts, frame_rate)
        return ChunkTracks(ids=ids, confidence=_mean_probabilities(ids, masks), embeddings={}, is_exact=True)

    def without_scenery(self, tracks: ChunkTracks, prior: Float[Tensor, "t h w"], frame_rate: float) -> ChunkTracks:
        """Remove the tracks that neither travel nor lie on ``prior``, such as a branch or a spectator's arm."""
        seen = dict[int, list[tuple[float, ...]]]()
        for labels, soft in zip(tracks.ids, prior, strict=True):
            objects = regions_in(labels)
            is_known = resize_linear(soft.numpy(), labels.shape) > 0.5
            for number, each in objects.items():
                known_px = is_known[each.box][each.mask].sum()
                seen.setdefault(number, []).append((*each.centre, max(each.mask.shape), each.area, known_px))
        numbers = np.zeros(max(seen, default=0) + 1, np.uint16)
        sizes_travelled = len(prior) / frame_rate / self.travel_seconds
        for number, rows in seen.items():
            x, y, length, area, known = np.array(rows).T
            travel = np.hypot(*np.ptp(np.quantile([x, y], [0.1, 0.9], axis=1), axis=0)) / 0.8
            min_travel = min(sizes_travelled * area.mean() ** 0.5, np.quantile(length, 0.9))
            travels = len(rows) < 3 or travel >= min_travel  # a still shows an object once
            numbers[number] = number * (travels or 4 * known.sum() > area.sum())
        confidence = {number: value for number, value in tracks.confidence.items() if numbers[number]}
        return replace(tracks, ids=RunLengthIds(numbers[labels] for labels in tracks.ids), confidence=confidence)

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


def _relink(
    ids: RunLengthIds,
    linking: TrackletLinking,
    image: Callable[[int], Image],
    shifts: Sequence[Float[np.ndarray, " 2"]],
    frame_rate: float,
) -> None:
    tracks, numbers_in = dict[int, list[Sighting]](), list[list[int]]()
    for frame, (labels, camera_px) in enumerate(zip(ids, np.cumsum(shifts[:-1], 0), strict=True)):
        numbers_in.append(list(objects := regions_in(labels)))
        for number, sighting in sightings_in(frame, image(frame), objects, camera_px) if objects else ():
            tracks.setdefault(number, []).append(sighting)
    pieces, table = linking.link(tracks, frame_rate), np.zeros(max(tracks, default=0) + 1, np.uint16)
    for frame, present in enumerate(numbers_in):
        for number in present:
            starts, numbers = pieces[number]
            table[number] = min(MAX_ID, numbers[np.searchsorted(starts, frame, "right") - 1])
        ids[frame] = table[ids[frame]]


def _mean_probabilities(ids: RunLengthIds, masks: ProbabilitySpool) -> dict[int, float]:
    sums, areas = np.zeros((2, MAX_ID + 1))
    for labels, soft in zip(ids, masks.groups(), strict=True):
        inside = labels > 0
        for total, weights in ((sums, soft.numpy()[inside]), (areas, None)):
            counts = np.bincount(labels[inside], weights)
            total[: len(counts)] += counts
    return {int(number): float(sums[number] / areas[number]) for number in np.flatnonzero(areas)}
