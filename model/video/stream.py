"""Segments and tracks the frames of a camera as they arrive, without delay and in constant memory."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from itertools import starmap

import numpy as np
from jaxtyping import Float

from model.masks.regions import Region
from model.masks.shapes import Image
from model.networks.foreground_network import ForegroundNetwork
from model.networks.instance_network import InstanceNetwork
from model.threads import prefetched
from model.video.camera import CameraEstimation
from model.video.foreground import ForegroundDetection, ForegroundDetector, FrameForeground
from model.video.tracking.detection import detect
from model.video.tracking.tracker import Tracker, TrackerConfig

_FRAMES_AHEAD = 8
_SPECK_AREA = 0.001
_MIN_TRAVEL_PX = 1.5
_MIN_FOLLOWED_TRAVEL_PX = 4.0  # against the scene, before a moving camera

# mean probabilities
_FAINT = 0.65
_FAINT_SPECK = 0.75

# In haze, specks drift and plants sway too. So the network must be sure, or more than a speck must travel.
_MIN_HAZY_PEAK = 0.985
_MIN_HAZY_TRAVEL = 0.5  # in sides of a square with the area of the object


@dataclass(frozen=True, kw_only=True)
class StreamConfig:
    """The settings of a ``Stream``."""

    detection: ForegroundDetection = field(default_factory=ForegroundDetection)
    """The working resolution, and which parts of a frame the network skips."""
    camera: CameraEstimation = field(default_factory=CameraEstimation)
    """How far the camera may shake."""
    tracker: TrackerConfig = field(default_factory=TrackerConfig)
    """Assigns the ids."""
    search_seconds: float = 0.09
    """How often the network searches the changed parts of the view for new objects: in every third frame at 25 frames
    per second. In the frames between, it only follows the objects that it knows."""


@dataclass(frozen=True, kw_only=True, eq=False)
class StreamFrame:
    """The objects in one frame, at the working resolution of h x w pixels."""

    probability: Float[np.ndarray, "h w"]
    """Of the foreground. It also exceeds 0.5 on specks that are no object."""
    objects: dict[int, Region]
    """The visible objects by id. Ids count from 1 without limit, and are never reused."""
    confidence: dict[int, float]
    """The mean probability of each of these objects in this frame."""
    alive: frozenset[int]
    """The ids that may appear in later frames: the visible objects, and those that are briefly hidden."""
    is_camera_moving: bool
    """Whether the camera has left its position within the last second."""
    is_unreliable: bool = False
    """Whether the plate cannot follow it, mostly because of parallax. Near scenery then gets masks."""


class Stream:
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
        self._frame_rate = frame_rate
        self._min_area = min_area_fraction
        self._detector = ForegroundDetector(
            network, self._config.detection, self._config.camera, self._config.search_seconds, following, faint
        )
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

    def update(self, image: Image, seconds: float | None = None) -> StreamFrame:
        """Return the objects in the next RGB frame. The first frame has none.

        Args:
            image: of any size. If the working size changes, the plate starts again and all tracks end.
            seconds: the time since the last frame, above 0, if frames were dropped; by default one frame period.
        """
        return self._track(*self._segment(image, seconds))

    def update_all(self, images: Iterable[Image], seconds: float | None = None) -> Iterator[StreamFrame]:
        """Yield ``update`` of each frame. A second thread finds the foreground of the next frames meanwhile."""
        with prefetched((self._segment(image, seconds) for image in images), _FRAMES_AHEAD) as frames:
            yield from starmap(self._track, frames)

    def _segment(self, image: Image, seconds: float | None) -> tuple[Image, FrameForeground, float]:
        small = self._config.detection.resize(image)
        seconds = seconds or 1 / self._frame_rate
        return small, self._detector.update(small, seconds), seconds

    def _track(self, small: Image, found: FrameForeground, seconds: float) -> StreamFrame:
        if small.shape[:2] != self._size:
            self._tracker = Tracker(self._config.tracker)
            self._size = small.shape[:2]
            self._id_of_track = {}
        mask = found.probability > 0.5
        detections = detect(small, mask, self._instances, self._config.tracker.min_area, cells=found.cells)
        detections = self._tracker.without_splits(detections)
        regions = detections.divide(self._tracker.update(detections, found.step or found.shift_px, seconds))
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
