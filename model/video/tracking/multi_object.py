"""Multi-object tracking for a static camera, where many objects enter and leave."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field, replace

import numpy as np
from jaxtyping import Bool, Float
from torch import Tensor

from model.masks import MAX_ID, Ids, Image, RunLengthIds, regions_in, resize_linear
from model.video._spool import ProbabilitySpool
from model.video.camera import CameraMotion
from model.video.tracking._tracker import Tracker, TrackerConfig
from model.video.tracking._tracklets import Sighting, TrackletLinking, sightings_in
from model.video.tracking.identities import ChunkTracks

_Frame = tuple[Image, Bool[np.ndarray, "H W"] | Ids, Float[np.ndarray, " 2"], Float[np.ndarray, "4 h w"] | None]
"""The arguments of ``Tracker.update``."""


@dataclass(frozen=True, kw_only=True)
class MultiObjectTracking:
    """Gives every object an id when it enters, and never reuses it.

    An online tracker keeps two objects apart after they have met, but not before they part. It therefore runs backwards
    first, and its ids are the detections of a second run, forwards.
    """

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
        frames = range(len(masks))

        def image(frame: int) -> Image:
            return places[frame][0][places[frame][1]]

        backward = self._run(
            ((image(t), masks.group(t).numpy() > 0.5, -shifts[t + 1], distances_px(t)) for t in frames[::-1]),
            frame_rate,
        )
        last = len(masks) - 1
        ids = self._run(((image(t), backward[last - t], shifts[t], distances_px(t)) for t in frames), frame_rate)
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

    def _run(self, frames: Iterable[_Frame], frame_rate: float) -> RunLengthIds:
        """Run the online tracker, and give each fragment the id of the track that it has joined."""
        tracker, ids, roots = Tracker(self.tracker, frame_rate), RunLengthIds(), np.arange(MAX_ID + 1)
        for image, mask, shift, distances_px in frames:
            frame_ids = np.zeros(mask.shape, np.uint16)
            for number, region in tracker.update(image, mask, shift, distances_px).items():
                frame_ids[region.box][region.mask] = number if number <= MAX_ID else 0
            ids.append(frame_ids)
            if tracker.num_tracks <= MAX_ID:
                roots[list(tracker.merged_into)] = list(tracker.merged_into.values())
        roots = roots[: tracker.num_tracks + 1]
        for _ in range(len(roots).bit_length()):  # a fragment may have joined another fragment
            roots = roots[roots]
        ids.renumber(np.unique(roots, return_inverse=True)[1].astype(np.uint16))
        return ids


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
