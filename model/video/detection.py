"""The pipeline of a trained detector: its boxes and foreground in each frame, and tracks in hindsight."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field, replace
from itertools import chain, islice
from typing import ClassVar, NamedTuple

import numpy as np
import torch

from model.errors import InputError
from model.masks.boxes import Box
from model.masks.ids import MAX_ID
from model.masks.resize import downscale
from model.masks.run_length import RunLengthIds
from model.masks.shapes import Image
from model.methods.detector import Detector
from model.methods.detector_network import FrameDetector
from model.networks.small_unet import folded
from model.video.batching import batch_size, batches, in_parallel, on_device, uses_batches
from model.video.chunk import MAX_BURST_FRAMES, ChunkResult, Networks, Observer, Pipeline
from model.video.familiarity import UNTESTED, why_unsuited
from model.video.footage import Footage
from model.video.local_search import find_from_middle
from model.video.objects import as_detections, find_objects, painted, scores_of, track_score, within
from model.video.spool import ObjectSpool, ProbabilitySpool
from model.video.tracking.detection import Detections
from model.video.tracking.identities import ChunkTracks
from model.video.tracking.multi_object import MultiObjectTracking

_MAX_SIDE_PX = 960
_NUM_PREVIEWED = 17  # the first and the last of these frames tell the field
_NO_SPECKS = np.inf  # as a zoom, it lifts the default limit on an object's area, which the threshold replaces
_STILLS_RATE = 1.0  # frames per second; at the rate of a video, one detection would not confirm a track


class BoxTrack(NamedTuple):
    """An object that a detector has followed."""

    boxes: dict[int, Box]
    """By frame."""
    score: float


def find_tracks(
    network: FrameDetector,
    footage: Footage,
    tracking: MultiObjectTracking,
    on_frames: Callable[[int], None] = lambda count: None,
    search_seconds: float = 0.0,
) -> tuple[ProbabilitySpool, list[BoxTrack]]:
    """Return the foreground of every frame, and all tracks, whatever their scores.

    With a static camera, a CPU searches one whole frame per ``search_seconds``, and the others near its objects.
    """
    device = network.detector_head.weight.device
    probabilities = ProbabilitySpool()
    find = find_objects if uses_batches(device) else find_from_middle

    def group_size(first: int) -> int:
        if uses_batches(device):
            return batch_size(device, footage.size, 2**22)
        count = max(1, int(search_seconds * footage.frame_rate))
        return count if all(map(footage.has_plate, range(first, first + count))) else 1

    def run(frames: list[int]) -> list[tuple[np.ndarray, Detections]]:
        pairs = list(map(footage.pair, frames))
        outputs = zip(pairs, find(network, pairs), strict=True)
        return [(found.probability, as_detections(image, found)) for (image, _), found in outputs]

    def detected() -> Iterator[Detections]:
        frames = batches(range(len(footage)), group_size)
        for probability, detections in chain.from_iterable(on_device(run, frames, device)):
            probabilities.extend([torch.from_numpy(probability)])
            on_frames(len(probabilities))
            yield detections

    detections = ObjectSpool(detected())
    frame_rate = footage.frame_rate if len(footage) > MAX_BURST_FRAMES else _STILLS_RATE
    paths = defaultdict[int, dict[int, Box]](dict)
    totals = defaultdict[int, float](float)
    tracked = tracking.track_boxes(detections, footage.shifts, frame_rate)
    for frame, (found, (boxes, _)) in enumerate(zip(detections, tracked, strict=True)):
        for number, score in scores_of(boxes, found).items():
            paths[number][frame] = boxes[number]
            totals[number] += score
    return probabilities, [BoxTrack(path, track_score(totals[n], len(path), frame_rate)) for n, path in paths.items()]


@dataclass(frozen=True, kw_only=True)
class Detection(Pipeline):
    """Finds the objects of each frame with the user's detector, and keeps the tracks that reach its threshold."""

    uses_flow: ClassVar[bool] = False
    reports_progress: ClassVar[bool] = False

    tracking: MultiObjectTracking = field(default_factory=MultiObjectTracking)
    """Assigns the ids."""
    max_pixels: int | None = None
    """Replaces the model's own resolution."""
    threshold: float | None = None
    """Replaces the model's own least score of a track."""
    search_seconds: float = 0.22
    """With a static camera, a CPU searches one whole frame in this time, and the others only near its objects."""
    fallback: Pipeline | None = None
    """Segments footage that the detector may not suit. If ``refinement`` is its own, it applies only there."""
    fallback_without_features: Pipeline | None = None
    """Takes its place if DINOv2 is not available."""

    @property
    def max_side_px(self) -> int:
        """Enough for the largest resolution that a training chooses."""
        return max(_MAX_SIDE_PX, round((2 * (self.max_pixels or 0)) ** 0.5))

    def segment(
        self, images: Iterable[Image], frame_rate: float, networks: Networks, observer: Observer
    ) -> ChunkResult:
        """Store the frames, estimate their plates, detect the objects and track them; or run ``fallback``."""
        model = detector_of(networks)
        rest = iter(images)
        first = list(islice(rest, _NUM_PREVIEWED))
        images = chain(first, rest)
        if self.fallback and (reason := why_unsuited(first[:: _NUM_PREVIEWED - 1], model, networks)):
            return self._fall_back(reason, images, frame_rate, networks, observer)
        footage = Footage(images, frame_rate, self.max_pixels or int(model.max_pixels))
        search_seconds = self.search_seconds if len(footage) > MAX_BURST_FRAMES else 0.0
        network = folded(model.network)
        probabilities, tracks = find_tracks(network, footage, self.tracking, observer.on_frames, search_seconds)
        threshold = float(model.threshold) if self.threshold is None else self.threshold
        kept = dict(zip(range(1, MAX_ID + 1), (each for each in tracks if each.score > threshold), strict=False))
        boxes = [dict[int, Box]() for _ in range(len(footage))]
        for number, track in kept.items():
            for frame, box in track.boxes.items():
                boxes[frame][number] = box

        def objects_in(frame: int) -> tuple[np.ndarray, np.ndarray]:
            probability = probabilities.group(frame).numpy()
            own = painted(probability, boxes[frame])
            return own, within(probability, own)

        ids = RunLengthIds()
        masks = ProbabilitySpool()
        for own, soft in in_parallel(objects_in, range(len(footage))):
            ids.append(own)
            masks.extend([torch.from_numpy(soft)])
        confidence = {number: track.score for number, track in kept.items()}
        return ChunkResult(
            segments=masks,
            tracks=ChunkTracks(ids=ids, confidence=confidence, embeddings={}, is_exact=True, zoom=_NO_SPECKS),
            sharp_frames=range(len(footage)) if self.fallback and self.fallback.refinement == self.refinement else (),
            has_static_camera=footage.camera.is_static,
            is_stills=len(footage) <= MAX_BURST_FRAMES,
        )

    def _fall_back(
        self, reason: str, images: Iterable[Image], frame_rate: float, networks: Networks, observer: Observer
    ) -> ChunkResult:
        default = networks.default()
        assert default
        pipeline = self.fallback
        if default.head() is None:
            pipeline = self.fallback_without_features
            reason = UNTESTED
        assert pipeline
        default = replace(default, references=networks.references, cache=networks.cache)
        images = (downscale(each, pipeline.max_side_px) for each in images)
        result = pipeline.segment(images, frame_rate, default, observer)
        if reason == UNTESTED:
            return replace(result, warning="; ".join(filter(None, (result.warning, reason))))
        return replace(result, flagged_frames={**result.flagged_frames, reason: len(result.segments)})


def detector_of(networks: Networks) -> Detector:
    """Return the trained detector; raises InputError if there is none."""
    if not isinstance(networks.segmenter, Detector):
        raise InputError("the preset detector got no such model: set Networks.segmenter, or choose another preset")
    return networks.segmenter
