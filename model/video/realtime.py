"""The real-time model over time: frame by frame on a stream, and as the pipeline of a video."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import ClassVar

import numpy as np
import torch

from model.errors import InputError
from model.masks.ids import MAX_ID
from model.masks.regions import Region
from model.masks.resize import halved
from model.masks.run_length import RunLengthIds
from model.masks.shapes import Image
from model.masks.upsampling import paint_regions
from model.networks.foreground_network import ForegroundNetwork, InstanceNetwork
from model.video.camera import CameraEstimation
from model.video.chunk import MAX_BURST_FRAMES, ChunkResult, Networks, Observer, Pipeline, SegmentChunk
from model.video.foreground import ForegroundDetection, ForegroundDetector, FrameForeground
from model.video.pacing import LIVE, Pacing
from model.video.spool import ProbabilitySpool
from model.video.streams import PacedStream, StreamFrame
from model.video.tracking.detection import detect
from model.video.tracking.identities import ChunkTracks, ClipIdentities
from model.video.tracking.tracker import Tracker, TrackerConfig

_SPECK_AREA = 0.001
_MIN_TRAVEL_PX = 1.5
_MIN_FOLLOWED_TRAVEL_PX = 4.0  # against the scene, before a moving camera

# mean probabilities
_FAINT = 0.65
_FAINT_SPECK = 0.75

# In haze, specks drift and plants sway too. So the network must be sure, or more than a speck must travel.
_MIN_HAZY_PEAK = 0.985
_MIN_HAZY_TRAVEL = 0.5  # in sides of a square with the area of the object

CAMERA_MOVES = (
    "the camera moves too fast or too close to the scenery for a realtime model to follow it, so the masks are "
    "unreliable: the default pipeline is the better choice (segment it without --model)"
)
TOO_FEW_FRAMES = (
    "a realtime model learns the background from earlier frames, so it finds nothing in a single image and little in "
    "a burst of stills: the default pipeline is the better choice (segment it without --model)"
)

_REPORT_INTERVAL = 8  # frames


@dataclass(frozen=True, kw_only=True)
class StreamConfig:
    """The settings of a ``Stream``."""

    detection: ForegroundDetection = field(default_factory=ForegroundDetection)
    """The working resolution, and which parts of a frame the network skips."""
    camera: CameraEstimation = field(default_factory=CameraEstimation)
    """How far the camera may shake."""
    tracker: TrackerConfig = field(default_factory=TrackerConfig)
    """Assigns the ids."""
    pacing: Pacing = LIVE
    """Which frames the networks analyse."""


class Stream(PacedStream):
    """The state of one camera. Pass its frames to ``update`` in order.

    Args:
        network: from ``ForegroundNetwork.folded``; streams may share it.
        frame_rate: the usual number of frames per second.
        config: the settings.
        min_area_fraction: an object is reported from the frame on in which it covers this fraction of the frame.
        instances: folded; tells the objects of the foreground apart. With None, each connected component is one.
        following: folded; takes the place of ``network`` while the camera moves.
        faint: folded; takes its place in the hazy frames of a static camera.
    """

    def __init__(
        self,
        network: ForegroundNetwork,
        frame_rate: float,
        config: StreamConfig | None = None,
        min_area_fraction: float = 0.0,
        instances: InstanceNetwork | None = None,
        following: ForegroundNetwork | None = None,
        faint: ForegroundNetwork | None = None,
    ) -> None:
        self._config = config or StreamConfig()
        super().__init__(self._config.pacing, frame_rate)
        self._min_area = min_area_fraction
        self._detector = ForegroundDetector(network, self._config.detection, self._config.camera, following, faint)
        self._tracker = Tracker(self._config.tracker)
        self._size = (0, 0)
        self._id_of_track: dict[int, int] = {}
        self._num_ids = 0
        self._instances = instances

    def switch_to(
        self,
        network: ForegroundNetwork,
        instances: InstanceNetwork | None = None,
        faint: ForegroundNetwork | None = None,
    ) -> None:
        """Use other weights from the next frame on. The plate and the tracks stay."""
        self._detector.network = network
        self._detector.faint = faint
        self._instances = instances or self._instances

    def _resize(self, image: Image) -> Image:
        return self._config.detection.resize(image)

    def _analyse(self, small: Image, seconds: float) -> StreamFrame:
        found = self._detector.update(small, seconds, stride=self._pacer.stride)
        if small.shape[:2] != self._size:
            self._tracker = Tracker(self._config.tracker)
            self._size = small.shape[:2]
            self._id_of_track = {}
        mask = found.probability > 0.5
        self._pacer.observe(mask, found.camera_px)
        detections = detect(small, mask, self._instances, self._config.tracker.min_area, cells=found.cells)
        detections = self._tracker.without_splits(detections)
        boxes = self._tracker.update(detections, found.step or found.shift_px, seconds, jumps=not found.is_unreliable)
        regions = detections.divide(boxes)
        tracks = {track.number: track for track in self._tracker.tracks}
        known = self._id_of_track = {n: self._id_of_track[n] for n in tracks.keys() & self._id_of_track.keys()}
        confidence = {n: float(found.probability[each.box][each.mask].mean()) for n, each in regions.items()}
        for number, region in sorted(regions.items(), key=lambda item: -item[1].area):
            if number in known or region.area < self._min_area * mask.size:
                continue
            if _is_object(region, tracks[number].travel_px, found):
                known[number] = self._num_ids = self._num_ids + 1
        objects = {known[number]: region for number, region in regions.items() if number in known}
        return StreamFrame(
            probability=found.probability,
            objects=objects,
            confidence={known[n]: value for n, value in confidence.items() if n in known},
            alive=frozenset(known.values()),
            is_camera_moving=found.is_camera_moving,
            is_unreliable=found.is_unreliable,
        )


def _is_object(region: Region, travel_px: float, found: FrameForeground) -> bool:
    """Return whether a track gets an id, given its region in this frame and how far it has moved."""
    if found.is_camera_moving:
        return travel_px >= _MIN_FOLLOWED_TRAVEL_PX
    values = found.probability[region.box][region.mask]
    if found.is_hazy:
        is_large = region.area >= _SPECK_AREA * found.probability.size
        return bool(values.max() >= _MIN_HAZY_PEAK or (is_large and travel_px >= _MIN_HAZY_TRAVEL * region.area**0.5))
    return travel_px >= _MIN_TRAVEL_PX or _is_distinct(region, float(values.mean()), found.probability.shape)


def _is_distinct(region: Region, confidence: float, size: tuple[int, ...]) -> bool:
    """Return whether a region is an object even before it has moved, unlike a glint or a remnant at the border."""
    if region.area >= _SPECK_AREA * size[0] * size[1]:
        return confidence >= _FAINT
    return confidence >= _FAINT_SPECK and region.is_inside(size)


@dataclass(frozen=True, kw_only=True)
class Realtime(Pipeline):
    """Segments against a running plate, detects the objects, and tracks them. It never looks at later frames."""

    uses_flow: ClassVar[bool] = False
    reports_progress: ClassVar[bool] = False
    is_causal: ClassVar[bool] = True

    stream: StreamConfig = field(default_factory=StreamConfig)
    """The detector and the tracker."""

    def open_stream(self, networks: Networks, frame_rate: float, min_area_fraction: float = 0.0) -> Stream:
        """Return a new stream with these settings. The numbers are those of ``Stream``."""
        if networks.foreground is None:
            raise InputError("Realtime got no network: set Networks.foreground, or choose another preset")
        return Stream(
            networks.foreground,
            frame_rate,
            self.stream,
            min_area_fraction,
            networks.instances,
            networks.following,
            networks.faint,
        )

    def shrink(self, image: Image) -> Image:
        """Halve a large frame, as the stream would."""
        detection = self.stream.detection
        small = halved(image, size := detection.working_size(*image.shape[:2]))
        return small if detection.working_size(*small.shape[:2]) == size else image

    def start_shot(self) -> SegmentChunk:
        """Return a function that passes all chunks of a shot to one stream."""
        return _Shot(self)

    def segment(
        self, images: Iterable[Image], frame_rate: float, networks: Networks, observer: Observer
    ) -> ChunkResult:
        """Segment the frames with a new stream."""
        return _Shot(self)(images, frame_rate, networks, observer)


@dataclass(frozen=True, kw_only=True, eq=False)
class StreamTracks(ChunkTracks):
    """The objects that a stream found in one chunk."""

    continued: Mapping[int, int]
    """For each track that the stream knew before this chunk, its id in the previous chunk."""


class StreamIdentities(ClipIdentities):
    """Links ``StreamTracks`` as their stream did, so that an object may be hidden at the boundary of two chunks."""

    def _link(self, tracks: ChunkTracks) -> dict[int, int]:
        if not isinstance(tracks, StreamTracks):
            return super()._link(tracks)
        return {local: int(self._id_of_local[before]) for local, before in tracks.continued.items()}


class _Shot:
    """The state that the chunks of a shot share: the stream with its plate and its tracks."""

    def __init__(self, pipeline: Realtime) -> None:
        self._pipeline = pipeline
        self._local_before = dict[int, int]()
        self._stream: Stream | None = None

    def __call__(
        self, images: Iterable[Image], frame_rate: float, networks: Networks, observer: Observer
    ) -> ChunkResult:
        is_first = self._stream is None
        stream = self._stream or self._pipeline.open_stream(networks, frame_rate)
        masks = ProbabilitySpool()
        ids = RunLengthIds()
        local = dict[int, int]()
        num_moving = 0
        num_unreliable = 0
        confidences = defaultdict[int, list[float]](list)
        for image in images:
            found = stream.update(image, 1 / frame_rate)
            for number, confidence in found.confidence.items():
                confidences[local.setdefault(number, min(len(local) + 1, MAX_ID))].append(confidence)
            frame_ids = np.zeros(found.probability.shape, np.uint16)
            paint_regions({local[number]: region for number, region in found.objects.items()}, frame_ids)
            ids.append(frame_ids)
            masks.extend([torch.from_numpy(found.probability)])
            num_moving += found.is_camera_moving
            num_unreliable += found.is_unreliable
            if len(ids) % _REPORT_INTERVAL == 0:
                observer.on_frames(len(ids))
        observer.on_frames(len(ids))
        tracks = StreamTracks(
            ids=ids,
            confidence={number: float(np.mean(values)) for number, values in confidences.items()},
            embeddings={},
            is_exact=True,
            continued={local[number]: before for number, before in self._local_before.items() if number in local},
        )
        self._stream = stream
        self._local_before = local
        is_burst = is_first and len(ids) <= MAX_BURST_FRAMES
        return ChunkResult(
            segments=masks,
            tracks=tracks,
            has_static_camera=2 * num_moving < len(ids),
            is_stills=is_burst,
            flagged_frames={TOO_FEW_FRAMES: len(ids)} if is_burst else {CAMERA_MOVES: num_unreliable},
        )
