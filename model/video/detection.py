"""The pipeline of a trained detector: its boxes and foreground in each frame, and tracks in hindsight."""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from itertools import chain, islice
from typing import ClassVar, NamedTuple

import numpy as np
import torch

from model.errors import InputError
from model.masks.boxes import Box
from model.masks.ids import MAX_ID
from model.masks.resize import downscale
from model.masks.shapes import Image
from model.methods.detector import Detector, FrameDetector
from model.networks.small_unet import folded
from model.video.batching import batch_size, batches, in_parallel, on_device, uses_batches
from model.video.chunk import MAX_BURST_FRAMES, ChunkResult, Networks, Observer, Pipeline
from model.video.familiarity import UNTESTED, why_unsuited
from model.video.footage import Footage
from model.video.kinds import Kind
from model.video.objects import (
    DetectorOutput,
    as_detections,
    find_objects,
    painted,
    scores_of,
    track_score,
    within,
)
from model.video.pacing import Pacer, Pacing
from model.video.propagation import in_all_frames
from model.video.registration import shift_at
from model.video.spool import ObjectSpool, ProbabilitySpool
from model.video.tracking.detection import Detections
from model.video.tracking.identities import ChunkTracks
from model.video.tracking.multi_object import MultiObjectTracking
from model.video.tracking.tracklets import TrustingLinking

_MAX_SIDE_PX = 960
_NUM_PREVIEWED = 17  # the first and the last of these frames tell the field
_NO_SPECKS = np.inf  # as a zoom, it lifts the default limit on an object's area, which the threshold replaces
_STILLS_RATE = 1.0  # frames per second; at the rate of a video, one detection would not confirm a track


class BoxTrack(NamedTuple):
    """An object that a detector has followed."""

    boxes: dict[int, Box]
    """By analysed frame."""
    score: float


def find_tracks(
    network: FrameDetector,
    footage: Footage,
    tracking: MultiObjectTracking,
    on_frames: Callable[[int], None] = lambda count: None,
    pacing: Pacing | None = None,
) -> tuple[dict[int, int], ProbabilitySpool, list[BoxTrack]]:
    """Return the analysed frames with their places, their foregrounds, and all tracks, whatever their scores."""
    probabilities = ProbabilitySpool()
    places = dict[int, int]()

    def detected() -> Iterator[Detections]:
        for frame, found in _paced(network, footage, pacing) if pacing else _in_every_frame(network, footage):
            places[frame] = len(places)
            probabilities.extend([torch.from_numpy(found.probability)])
            on_frames(frame + 1)
            yield as_detections(footage.frames[frame], found)

    detections = ObjectSpool(detected())
    frame_rate = footage.frame_rate if len(footage) > MAX_BURST_FRAMES else _STILLS_RATE
    frames = list(places)
    durations = np.gradient([-1, *frames, len(footage)])[1:-1] / frame_rate
    paths = defaultdict[int, dict[int, Box]](dict)
    totals = defaultdict[int, np.ndarray](lambda: np.zeros(2))
    tracked = tracking.track_boxes(detections, footage.shifts, frame_rate, frames)
    for frame, seconds, found, (boxes, _) in zip(frames, durations, detections, tracked, strict=True):
        for number, score in scores_of(boxes, found).items():
            paths[number][frame] = boxes[number]
            totals[number] += score * seconds, seconds
    return places, probabilities, [BoxTrack(path, track_score(*totals[n].tolist())) for n, path in paths.items()]


def _in_every_frame(network: FrameDetector, footage: Footage) -> Iterator[tuple[int, DetectorOutput]]:
    device = network.detector_head.weight.device
    frames = batches(range(len(footage)), batch_size(device, footage.size, 2**22))
    outputs = on_device(lambda batch: find_objects(network, list(map(footage.pair, batch))), frames, device)
    return enumerate(chain.from_iterable(outputs))


def _paced(network: FrameDetector, footage: Footage, pacing: Pacing) -> Iterator[tuple[int, DetectorOutput]]:
    pacer = Pacer(pacing)
    centre = np.array(footage.size[::-1]) / 2
    shift_px = np.zeros(2)
    for frame, image in enumerate(footage.frames):
        shift_px = shift_px + shift_at(centre, footage.shifts[frame])
        is_last = not (footage.has_plate(frame) and footage.has_plate(frame + 1))
        if pacer.is_due(image, 1 / footage.frame_rate) or is_last:
            (found,) = find_objects(network, [footage.pair(frame)])
            pacer.observe(found.foreground, math.inf if is_last else math.hypot(*shift_px))
            shift_px = np.zeros(2)
            yield frame, found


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
    pacing: Pacing = field(default_factory=Pacing)
    """Which frames of a static camera a CPU analyses. A GPU is faster on batches of all frames."""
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
        is_paced = footage.camera.is_static and len(footage) > MAX_BURST_FRAMES and not uses_batches(networks.device)
        pacing = self.pacing if is_paced else None
        network = folded(model.network)
        tracking = trusting(self.tracking) if model.scenery.holds_on_same_setup else self.tracking
        places, probabilities, tracks = find_tracks(network, footage, tracking, observer.on_frames, pacing)
        threshold = float(model.threshold) if self.threshold is None else self.threshold
        kept = dict(zip(range(1, MAX_ID + 1), (each for each in tracks if each.score > threshold), strict=False))
        boxes = {frame: dict[int, Box]() for frame in places}
        for number, track in kept.items():
            for frame, box in track.boxes.items():
                boxes[frame][number] = box

        def objects_in(frame: int) -> tuple[int, np.ndarray, np.ndarray]:
            probability = probabilities.group(places[frame]).numpy()
            own = painted(probability, boxes[frame])
            return frame, within(probability, own), own

        masks, ids = in_all_frames(in_parallel(objects_in, places), footage.frames.__getitem__)
        confidence = {number: track.score for number, track in kept.items()}
        return ChunkResult(
            segments=masks,
            tracks=ChunkTracks(ids=ids, confidence=confidence, embeddings={}, is_exact=True, zoom=_NO_SPECKS),
            kinds=_single_kind(networks, confidence),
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


def trusting(tracking: MultiObjectTracking) -> MultiObjectTracking:
    """Return the same tracking for a detector that has learned from labels."""
    return replace(tracking, linking=TrustingLinking(**vars(tracking.linking))) if tracking.linking else tracking


def _single_kind(networks: Networks, scores: Mapping[int, float]) -> dict[int, Kind]:
    """Return the kinds of a detector that has learned to find a single one, which saves their embeddings."""
    known = networks.kinds and networks.kinds.prototypes
    if not (known and known.is_detected and known.names_all and len(known.names) == 1):
        return {}
    return {number: Kind(known.names[0], round(score, 3)) for number, score in scores.items()}


def detector_of(networks: Networks) -> Detector:
    """Return the trained detector; raises InputError if there is none."""
    if not isinstance(networks.segmenter, Detector):
        raise InputError("the preset detector got no such model: set Networks.segmenter, or choose another preset")
    return networks.segmenter
