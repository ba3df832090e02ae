"""The pipeline of a trained detector: its boxes and foreground in each frame, and tracks in hindsight."""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import chain, islice
from typing import ClassVar, NamedTuple

import numpy as np
import torch
from jaxtyping import Float, Int

from model.errors import InputError
from model.masks.boxes import Box, Boxes, intersections
from model.masks.ids import MAX_ID
from model.masks.resize import downscale
from model.masks.run_length import RunLengthIds
from model.masks.shapes import Image
from model.methods.detector import Detector, FrameDetector, tone_of
from model.networks.foreground_network import CELL_PX, NUM_CELL_PLANES, SIZE_MULTIPLE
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
    read_output,
    scores_of,
    track_score,
    within,
)
from model.video.spool import ObjectSpool, ProbabilitySpool
from model.video.tracking.detection import Detections
from model.video.tracking.identities import ChunkTracks
from model.video.tracking.multi_object import MultiObjectTracking
from model.video.tracking.tracklets import TrustingLinking

_MARGIN_PX = 8  # by which an object may move from one frame to the next, beside a share of its size
_MARGIN_SHARE = 0.33
_STEP_TILES = 2  # few distinct sizes, because the convolution library prepares its kernels for each
_SURE_SCORE = 0.4  # a weaker detection often vanishes anyway
_NO_OBJECT = -20.0  # a logit


def find_from_middle(network: FrameDetector, pairs: Sequence[tuple[Image, Image]]) -> list[DetectorOutput]:
    """Search the middle one of consecutive frames, each with its plate, and follow its objects in both directions.

    This speeds up a CPU. A frame in which an object is lost is searched too, because the object may be fast.
    """
    middle = len(pairs) // 2
    found = {middle: find_objects(network, [pairs[middle]])[0]}
    for frame in (*range(middle + 1, len(pairs)), *reversed(range(middle))):
        known = found[frame - 1 if frame > middle else frame + 1]
        near = _find_near(network, pairs[frame], np.vstack([known.boxes, found[middle].boxes]))
        has_all = intersections(known.boxes[known.scores > _SURE_SCORE], near.boxes).any(1).all()
        found[frame] = near if has_all else find_objects(network, [pairs[frame]])[0]
    return [found[frame] for frame in range(len(pairs))]


@torch.inference_mode()
def _find_near(network: FrameDetector, pair: tuple[Image, Image], boxes: Boxes) -> DetectorOutput:
    """Run the network on a frame without the rows and columns that are far from all boxes."""
    height, width = pair[0].shape[:2]
    probability = np.zeros((height, width), np.float32)
    if not len(boxes):
        return DetectorOutput(probability, boxes, np.zeros(0))
    rows = _lines_near(boxes[:, 1::2], height)
    columns = _lines_near(boxes[:, ::2], width)
    image, plate = (torch.from_numpy(each.take(rows, 0).take(columns, 1))[None] for each in pair)
    found = network.find(image, plate, tone_of(torch.tensor(pair[0])[None]))
    probability[np.ix_(rows, columns)] = found.logits[0].sigmoid().numpy()
    cells = np.full((NUM_CELL_PLANES, height // CELL_PX, width // CELL_PX), _NO_OBJECT, np.float32)
    cells[:, rows[::CELL_PX, None] // CELL_PX, columns[::CELL_PX] // CELL_PX] = found.cells[0].numpy()
    return read_output(torch.from_numpy(probability), torch.from_numpy(cells))


def _lines_near(spans_px: Float[np.ndarray, "n 2"], length_px: int) -> Int[np.ndarray, " m"]:
    """Return the rows or the columns within a margin of the spans, in whole tiles of the network."""
    first, last = spans_px.T
    tiles_px = np.arange(0, length_px, SIZE_MULTIPLE)[:, None]
    distances_px = np.maximum(first - tiles_px - SIZE_MULTIPLE, tiles_px - last)
    beyond_px = (distances_px - _MARGIN_SHARE * (last - first)).min(1)
    count = _STEP_TILES * math.ceil(np.count_nonzero(beyond_px < _MARGIN_PX) / _STEP_TILES)
    nearest = np.sort(np.argsort(beyond_px, kind="stable")[:count])
    return np.ravel(tiles_px[nearest] + np.arange(SIZE_MULTIPLE))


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
        tracking = trusting(self.tracking) if model.scenery.holds_on_same_setup else self.tracking
        probabilities, tracks = find_tracks(network, footage, tracking, observer.on_frames, search_seconds)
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
