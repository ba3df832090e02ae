"""SAM 2 tracking: the label-free foreground prompts SAM 2, whose memory then follows each object through the clip.

SAM 2 was trained on human masks, so a preset with it is not label-free.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import lru_cache, partial
from itertools import count, pairwise

import numpy as np
import torch
from jaxtyping import Float, UInt
from torch import Tensor

from model.errors import InputError
from model.masks.ids import label_mask
from model.masks.propagation import interpolate_ids
from model.masks.resize import downscale, resize_nearest
from model.masks.roi import Roi
from model.masks.run_length import RunLengthIds
from model.masks.shapes import Ids, Image, area, select_components
from model.masks.soft import resize_mask, roi_slices
from model.matting import MattingConfig, VideoMatting
from model.sam2.discovery import FrameProposals, ObjectDiscovery
from model.sam2.embedding import KeyframeTracker, PromptedTrack
from model.threads import mapped
from model.video.chunk import ChunkResult, Networks, OnProgress, frames_in
from model.video.keyframes import RoiSelection
from model.video.spool import ProbabilitySpool
from model.video.tracking.identities import ChunkTracks

_PROBES_PER_WINDOW = 10  # the embeddings and id maps of a window take up to 250 MB


@dataclass(frozen=True, kw_only=True)
class Sam2Tracking:
    """Replaces the masks and tracks of the large objects with SAM 2's. It runs after the label-free tracking.

    Objects are proposed in a few probe frames, and tracked in both directions from the frame that can be trusted most.
    Proposals that these tracks do not cover start further ones. Optical flow fills the frames between keyframes.
    Objects that SAM 2 does not take keep their label-free masks.
    """

    probe_seconds: float = 0.5
    """Objects are proposed in frames this far apart."""
    schedules: tuple[tuple[int, float], ...] = ((2, 1 / 8), (4, 1 / 6), (7, 1 / 4))
    """Pairs of a number of objects and the seconds between keyframes at which tracking them takes about equally long.
    The first pair that leaves room for one more object than the probes show is used."""
    long_chunk_seconds: float = 5.3
    """In longer chunks, probes and keyframes are twice as far apart."""
    max_side_px: int = 854
    """Frames are downscaled to this longer side."""
    output_side_px: int = 480
    """Longer side of the stored soft masks."""
    min_static_area: float = 0.04
    """With a static camera, SAM 2 runs only if the objects are few, and each covers this fraction of the frame on
    average. Background subtraction sees every frame, which small and fast objects need."""
    subject_fraction: float = 0.9
    """One track with this fraction of all foreground needs only half that area, whatever fragments lie around it."""
    min_late_support: float = 0.5
    """An object that the first tracks left over must lie in the label-free foreground with this fraction of its
    pixels. Otherwise it is a bystander that the foreground touched now and then, and the search ends."""
    min_explained: float = 0.15
    """A label-free track, or a component of it, is replaced if SAM 2's objects cover this fraction of it."""
    discovery: ObjectDiscovery = field(default_factory=ObjectDiscovery)
    """Chooses the prompts."""
    matting: MattingConfig = field(default_factory=lambda: MattingConfig(smoothing_px=1.2, history_weight=0.0))
    """Moves the boundary onto colour edges, which SAM 2's coarse output and the optical flow miss by a few pixels."""
    roi: RoiSelection = field(default_factory=lambda: RoiSelection(outlier_fraction=0.01, smoothing_seconds=0.125))
    """Selects the part of each frame that SAM 2 sees."""

    @torch.no_grad()
    def track(
        self,
        result: ChunkResult,
        images: Sequence[Image],
        frame_rate: float,
        networks: Networks,
        on_progress: OnProgress,
    ) -> ChunkResult:
        """Return the label-free ``result`` of these frames with SAM 2's objects in the place of those that it takes."""
        if networks.sam2 is None:
            raise InputError("Sam2Tracking got no network: set Networks.sam2, or choose another preset")
        before = result.tracks
        foreground = result.grouping.segments
        if not before.confidence or (result.has_static_camera and not self._has_few_large_objects(before)):
            return result
        image = lru_cache(8)(lambda frame: images[frame])
        size = image(0).shape[:2]

        def label_free(frame: int) -> Ids:
            soft = result.segments.group(frame, foreground)
            ids = before.ids[frame]
            soft = soft * torch.from_numpy((ids > 0) | (soft.numpy() <= 0.5)) if before.is_exact else soft
            return label_mask(resize_mask(soft, size).numpy() > 0.5, ids)

        coarse = torch.stack([resize_mask(mask, (128, 224)) for mask in result.segments.groups(foreground)])
        rois = self.roi.select(coarse, frame_rate)
        new_tracker = partial(
            KeyframeTracker, network=networks.sam2, image=image, roi=lambda frame: Roi(*roi_slices(size, rois[frame]))
        )
        keyframes = self._track(new_tracker, label_free, result, frame_rate, on_progress)
        return self._merge(result, RunLengthIds(_all_frames(keyframes, image)), label_free, image)

    def _has_few_large_objects(self, tracks: ChunkTracks) -> bool:
        areas = np.stack([np.bincount(ids.ravel(), minlength=max(tracks.confidence) + 1) for ids in tracks.ids])
        areas = areas[:, 1:] / tracks.ids[0].size
        largest = areas[:, areas.sum(0).argmax()]
        if largest.sum() >= self.subject_fraction * areas.sum():
            return bool(largest[largest > 0].mean() >= self.min_static_area / 2)
        return len(tracks.confidence) <= self.schedules[-1][0] and bool(areas[areas > 0].mean() >= self.min_static_area)

    def _track(
        self,
        new_tracker: Callable[[], KeyframeTracker],
        label_free: Callable[[int], Ids],
        result: ChunkResult,
        frame_rate: float,
        on_progress: OnProgress,
    ) -> Iterator[tuple[int, Ids]]:
        """Yield each keyframe's index and id map in order. Tracks continue from one window of probes into the next."""
        num_frames = len(result.segments)
        factor = 2 if num_frames > self.long_chunk_seconds * frame_rate else 1
        all_probes = sorted({*range(0, num_frames, factor * frames_in(self.probe_seconds, frame_rate)), num_frames - 1})
        windows = np.array_split(all_probes, math.ceil(len(all_probes) / _PROBES_PER_WINDOW))
        alive = list[PromptedTrack]()
        numbers = count(1)
        last = list[int]()
        for probes in (window.tolist() for window in windows):
            tracker = new_tracker()
            proposals = {
                frame: self.discovery.propose(tracker.embedding(frame), tracker.image(frame), label_free(frame))
                for frame in probes
            }
            wanted = max(len(self.discovery.choose(proposals, {})[1]), len(alive))
            capacity, seconds = next((each for each in self.schedules if each[0] > wanted), self.schedules[-1])
            stride = 1 if result.is_stills else factor * frames_in(seconds, frame_rate)
            frames = [frame for frame in _keyframes([*last, *probes], stride) if frame not in last]
            alive = tracker.follow(alive[:capacity], frames)
            alive += self._start_tracks(tracker, proposals, frames, capacity, numbers)
            for frame in frames:
                yield frame, tracker.ids.get(frame, np.zeros_like(tracker.ids[probes[0]]))
                on_progress((frame + 1) / num_frames)
            last = probes[-1:]

    def _start_tracks(
        self,
        tracker: KeyframeTracker,
        proposals: Mapping[int, FrameProposals],
        frames: Sequence[int],
        capacity: int,
        numbers: Iterator[int],
    ) -> list[PromptedTrack]:
        """Track the proposals that no track covers, while time is left; return the tracks that reach the last frame."""
        alive: list[PromptedTrack] = []
        for _ in range(capacity):
            is_first = not any(ids.any() for ids in tracker.ids.values())
            tracked = {} if is_first else {frame: tracker.ids[frame] > 0 for frame in proposals}
            seed, found = self.discovery.choose(proposals, tracked)
            room = round(capacity - tracker.num_searches / len(frames))
            if not found or room < 1:
                break
            tracks = [tracker.start(seed, each, next(numbers)) for each in found[:room]]
            tracker.follow([replace(each) for each in tracks], [frame for frame in frames[::-1] if frame < seed])
            alive += tracker.follow(tracks, [frame for frame in frames if frame > seed])
            for number in () if is_first else (each.number for each in tracks):
                support = [each.foreground[tracker.ids[frame] == number] for frame, each in proposals.items()]
                if np.concatenate(support).mean() < self.min_late_support:
                    tracker.erase(number)
                    return [track for track in alive if track.number != number]
        return alive

    def _merge(
        self, result: ChunkResult, found: RunLengthIds, label_free: Callable[[int], Ids], image: Callable[[int], Image]
    ) -> ChunkResult:
        """Return SAM 2's id maps as a result, plus the label-free objects that those do not explain."""
        before = result.tracks
        if not (offset := max(len(areas) for areas in found.areas()) - 1):
            return result
        shared = _overlaps(found, before.ids)
        is_explained = shared[1:].sum(0) >= self.min_explained * shared.sum(0)
        ids = RunLengthIds()
        matting = VideoMatting(self.matting)

        def merged(frame: int) -> Float[Tensor, "h w"]:
            new = found[frame]
            old = label_free(frame).astype(np.uint16)
            tracked = new > 0
            apart = select_components(
                old > 0, tracked, lambda size, inside: (inside < self.min_explained * size) & (2 * size > area(tracked))
            )
            kept = (apart | ((old > 0) & ~is_explained[old])) & ~tracked
            new[kept] = old[kept] + offset
            alpha = matting.cut_out(image(frame), new > 0)[..., 3]
            soft = downscale(np.ascontiguousarray(alpha), self.output_side_px) / np.float32(255)
            ids.append(resize_nearest(new, soft.shape).astype(np.uint16))
            return torch.from_numpy(soft)

        masks = ProbabilitySpool(map(merged, range(len(found))))
        present = {int(number) for areas in ids.areas() for number in np.flatnonzero(areas[1:]) + 1}
        origin = {new: new - offset if new > offset else int(shared[new, 1:].argmax()) + 1 for new in sorted(present)}
        tracks = replace(
            before,
            ids=ids,
            is_exact=False,
            confidence={new: before.confidence.get(old, 0.5) for new, old in origin.items()},
            embeddings={new: before.embeddings[old] for new, old in origin.items() if old in before.embeddings},
        )
        grouping = replace(result.grouping, segments=(1,))
        return replace(result, segments=masks, grouping=grouping, tracks=tracks, sharp_frames=range(len(masks)))


def _keyframes(probes: Sequence[int], stride: int) -> list[int]:
    """Return the probes, and every n-th frame after each."""
    return [frame for first, last in pairwise(probes) for frame in range(first, last, stride)] + [probes[-1]]


def _all_frames(keyframes: Iterator[tuple[int, Ids]], image: Callable[[int], Image]) -> Iterator[Ids]:
    """Yield the id map of every frame, given those of keyframes that include the first and the last frame."""
    start, first = next(keyframes)
    yield first
    for end, last in keyframes:

        def between(frame: int, start: int = start, end: int = end, ids: tuple[Ids, Ids] = (first, last)) -> Ids:
            weight = (frame - start) / (end - start)
            return interpolate_ids([(image(start), ids[0], 1 - weight), (image(end), ids[1], weight)], image(frame))

        yield from mapped(between, range(start + 1, end), torch.get_num_threads())
        yield last
        start = end
        first = last


def _overlaps(new: RunLengthIds, old: UInt[np.ndarray, "t h w"] | RunLengthIds) -> Float[np.ndarray, "n m"]:
    """Return the number of pixels for each pair of ids in two sequences of id maps."""
    rows, columns = (max(int(ids.max()) for ids in each) + 1 for each in (new, old))
    table = np.zeros(rows * columns)
    for first, second in zip(new, old, strict=True):
        pairs = resize_nearest(first, second.shape).astype(np.int64) * columns + second
        table += np.bincount(pairs.ravel(), minlength=len(table))
    return table.reshape(rows, columns)
