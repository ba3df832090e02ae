"""Multi-object tracking over a whole chunk, for every kind of camera."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Container, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import compress, pairwise

import numpy as np
from jaxtyping import Float
from torch import Tensor

from model.masks.boxes import Box, mean_around
from model.masks.ids import MAX_ID
from model.masks.regions import regions_in
from model.masks.resize import resize_linear, resize_nearest
from model.masks.run_length import RunLengthIds
from model.masks.shapes import Image
from model.networks.foreground_network import InstanceNetwork
from model.video.batching import in_parallel
from model.video.camera import CameraMotion
from model.video.change import OBJECT_CHANGE
from model.video.chunk import ChunkMasks, Networks
from model.video.keyframes import Keyframes
from model.video.registration import Shift, shift_at
from model.video.spool import ObjectSpool, ProbabilitySpool
from model.video.tracking.appearance import with_appearance
from model.video.tracking.detection import Detections, detect
from model.video.tracking.identities import ChunkTracks, ClipIdentities, TrackFilter
from model.video.tracking.tracker import Tracker, TrackerConfig
from model.video.tracking.tracklets import Sighting, TrackletLinking, sightings_in

_MAX_FILLED_SECONDS = 0.8  # a longer gap in a track is not interpolated
_SMOOTHING_SECONDS = 0.25  # before and after a frame

# a track of a lower mean probability must last this long, and change this much
_SURE_CONFIDENCE = 0.85
_UNSURE_SECONDS = 0.8
_UNSURE_CHANGE = 1.0


@dataclass(frozen=True, kw_only=True)
class MultiObjectTracking:
    """Gives every object an id when it enters, and never reuses it.

    The online tracker of streams runs first. In hindsight, its tracks are linked anew, count from their first detection
    on, and are interpolated where they were missed. Only then are the pixels divided among them.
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
        network: InstanceNetwork | None = None,
        *,
        adds_mirror: bool = True,
        frames: Sequence[int] = (),
        cells_at: Callable[[int], Float[np.ndarray, "6 h w"] | None] = lambda frame: None,
    ) -> ChunkTracks:
        """Return the objects in masks of the size of the camera's images. Specks without a track have the id 0.

        Without a ``network``, each connected component is one detection. With ``adds_mirror``, the network also sees
        the mirror images of a moving camera. With ``frames``, only those are tracked and get an id map. ``cells_at``
        returns the centres and boxes that a ``DetectorNetwork`` has found in a frame.
        """
        adds_mirror = adds_mirror and not camera.is_static
        frames = frames or range(len(masks))

        def detected(frame: int) -> Detections:
            mask = masks.group(frame).numpy() > 0.5
            min_area = self.tracker.min_area
            return detect(camera.image(frame), mask, network, min_area, adds_mirror=adds_mirror, cells=cells_at(frame))

        detections = ObjectSpool(in_parallel(detected, frames))
        tracked = self.track_boxes(detections, [*camera.shifts()], frame_rate, frames)
        ids = RunLengthIds()
        numbers = dict[int, int]()
        for found, boxes in zip(detections, tracked, strict=True):
            labels = np.zeros(found.size, np.uint16)
            for number, region in found.divide(_covering(found, *boxes)).items():
                labels[region.box][region.mask] = numbers.setdefault(number, min(len(numbers) + 1, MAX_ID))
            ids.append(labels)
        confidence = _mean_probabilities(ids, map(masks.group, frames))
        return ChunkTracks(ids=ids, confidence=confidence, embeddings={}, is_exact=True)

    def track_segments(
        self,
        segments: ProbabilitySpool,
        foreground: tuple[int, ...],
        images: Sequence[Image],
        frame_rate: float,
        networks: Networks,
        keyframes: Keyframes | None = None,
    ) -> ChunkTracks:
        """Return the objects in some segments of an image model, whose size may differ from that of the images.

        Specks and brief fragments get no id of their own. They then join the nearest object instead of being removed,
        so that the foreground stays the model's. With ``keyframes``, the parts of a large object are joined.
        """
        found = ChunkMasks.of(CameraMotion.moving(images), segments.groups(foreground))
        tracks = self.track(found.masks, found.camera, frame_rate, networks.close_ups)
        tracks = with_appearance(tracks, keyframes, networks.instance_embedding)
        ids = RunLengthIds(resize_nearest(each, segments.frame_shape[1:]) for each in tracks.ids)
        confidence = _mean_probabilities(ids, segments.groups(foreground))
        tracks = replace(tracks, ids=ids, confidence=confidence, is_exact=False)
        lasting = ClipIdentities(TrackFilter(), frame_rate)
        if lasting.add_chunk(tracks):
            ids.renumber(np.arange(len(lasting.is_kept), dtype=np.uint16) * lasting.is_kept)
        return tracks

    def without_scenery(
        self,
        tracks: ChunkTracks,
        prior: Float[Tensor, "t h w"] | Sequence[Tensor],
        frame_rate: float,
        changes: Mapping[int, Float[np.ndarray, "_ _"]] | None = None,
        *,
        drops_unsure: bool = False,
    ) -> ChunkTracks:
        """Remove the tracks that neither travel nor lie on ``prior``, such as a branch or a spectator's arm.

        In a brief chunk, a swaying plant moves as far as a distant pedestrian, but its mask comes and goes. Such a
        track must move by its whole length, unless it stands out in ``changes``, which has some of the frames.
        With ``drops_unsure``, so must any track of low confidence. Since specks and glints travel too, it must also
        last, and show a change.
        """
        seen = dict[int, list[tuple[float, ...]]]()
        changed = defaultdict[int, list[float]](list)
        for frame, (labels, soft) in enumerate(zip(tracks.ids, prior, strict=True)):
            objects = regions_in(labels)
            if not objects:
                continue
            is_known = resize_linear(soft.numpy(), labels.shape) > 0.5
            for number, each in objects.items():
                known_px = is_known[each.box][each.mask].sum()
                seen.setdefault(number, []).append((*each.centre, max(each.mask.shape), each.area, known_px))
            if changes and frame in changes:
                change = resize_linear(changes[frame], labels.shape)
                for number, each in objects.items():
                    changed[number].append(change[each.box][each.mask].mean())
        scenery = set[int]()
        sizes_travelled = len(prior) / frame_rate / self.travel_seconds
        for number, rows in seen.items():
            x, y, length, area, known = np.array(rows).T
            travel = np.hypot(*np.ptp(np.quantile([x, y], [0.1, 0.9], axis=1), axis=0)) / 0.8
            min_travel = np.quantile(length, 0.9)
            usual_change = np.median(changed[number] or [np.inf])
            is_sure = not drops_unsure or tracks.confidence.get(number, 1) >= _SURE_CONFIDENCE
            if is_sure and (len(rows) == len(prior) or usual_change > OBJECT_CHANGE):
                min_travel = min(min_travel, sizes_travelled * area.mean() ** 0.5)
            travels = len(rows) < 3 or travel >= min_travel  # a still shows an object once
            is_steady = len(rows) >= _UNSURE_SECONDS * frame_rate and usual_change > _UNSURE_CHANGE
            if not ((travels and (is_sure or is_steady)) or 4 * known.sum() > area.sum()):
                scenery.add(number)
        return tracks.without(scenery)

    def track_boxes(
        self, detections: Iterable[Detections], shifts: Sequence[Shift], frame_rate: float, frames: Sequence[int]
    ) -> list[tuple[dict[int, Box], dict[int, Box]]]:
        """Return for each of the analysed ``frames`` the boxes of the confirmed objects, and the online tracker's.

        ``shifts`` are those of all frames.
        """
        tracker = Tracker(self.tracker)
        seen = defaultdict[int, list[Sighting]](list)
        online = dict[int, dict[int, Box]]()
        centre = np.array(next(iter(detections)).size[::-1]) / 2
        camera_px = np.cumsum([shift_at(centre, shift) for shift in shifts], 0)
        confirmed = dict[int, list[Sighting]]()
        for (previous, frame), found in zip(pairwise([-1, *frames]), detections, strict=True):
            found = tracker.without_splits(found)
            shift = shifts[frame] if frame == previous + 1 else camera_px[frame] - camera_px[previous]
            online[frame] = tracker.update(found, shift, (frame - previous) / frame_rate)
            tracks = {track.detection: track for track in tracker.tracks if track.detection is not None}
            sightings = sightings_in(frame, len(online), found, [*tracks], camera_px[frame])
            for track, each in zip(tracks.values(), sightings, strict=True):
                seen[track.number].append(each)
                if track.is_confirmed:
                    confirmed[track.number] = seen[track.number]
        pieces = self.linking.link(confirmed, frame_rate) if self.linking else {}

        def linked(number: int, frame: int) -> int:
            starts, numbers = pieces.get(number, ([0], [-number]))
            return int(numbers[np.searchsorted(starts, frame, "right") - 1])

        paths = defaultdict[int, dict[int, Box]](dict)
        sure = {frame: dict[int, Box]() for frame in frames}
        for number, own in confirmed.items():
            for each in own:
                paths[linked(number, each.frame)][each.frame] = each.box
        for number, path in paths.items():
            for frame, box in _smoothed(path, frame_rate, sure):
                sure[frame][number] = box + np.tile(camera_px[frame], 2)
        return [(sure[t], {linked(n, t): box for n, box in shown.items()}) for t, shown in online.items()]


def one_track(masks: ProbabilitySpool) -> ChunkTracks:
    """Give the whole foreground one id."""
    ids = RunLengthIds((each.numpy() > 0.5).astype(np.uint16) for each in masks.groups())
    return ChunkTracks(ids=ids, confidence=_mean_probabilities(ids, masks.groups()), embeddings={})


def _smoothed(path: dict[int, Box], frame_rate: float, frames: Container[int]) -> Iterator[tuple[int, Box]]:
    """Fill the short gaps of a track, and return the moving average of its boxes in those of ``frames`` that it has."""
    boxes = dict(path)
    radius = round(_SMOOTHING_SECONDS * frame_rate)
    for start, stop in pairwise(sorted(path)):
        if 1 < stop - start <= _MAX_FILLED_SECONDS * frame_rate:
            boxes.update(enumerate(np.linspace(path[start], path[stop], stop - start + 1), start))
    return ((t, mean_around(boxes, t, radius)) for t in boxes if t in frames)


def _covering(found: Detections, sure: dict[int, Box], others: dict[int, Box]) -> dict[int, Box]:
    """Return the ``sure`` boxes, and those of the others that lie on foreground that would be left without one."""
    first, second = (found.claims(np.reshape([*each.values()], (-1, 4))) for each in (sure, others))
    return sure | dict(compress(others.items(), np.any(second & ~first.any(0), axis=1)))


def _mean_probabilities(ids: RunLengthIds, masks: Iterable[Tensor]) -> dict[int, float]:
    sums, areas = np.zeros((2, MAX_ID + 1))
    for labels, soft in zip(ids, masks, strict=True):
        inside = labels > 0
        for total, weights in ((sums, soft.numpy()[inside]), (areas, None)):
            counts = np.bincount(labels[inside], weights)
            total[: len(counts)] += counts
    return {int(number): float(sums[number] / areas[number]) for number in np.flatnonzero(areas)}
