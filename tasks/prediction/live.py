"""Runs a ``realtime`` model or a detector on frames that a program passes one at a time."""

from __future__ import annotations

import math
from dataclasses import replace
from typing import Any, NamedTuple

import numpy as np
from numpy.typing import NDArray

from model.masks.boxes import boxes_of
from model.masks.upsampling import paint_regions, upsample_regions
from model.video.detection import Detection, detector_of
from model.video.detector_stream import DetectorStream
from model.video.familiarity import UNKNOWN_SCENE, FieldMonitor
from model.video.foreground import ForegroundDetection
from model.video.kinds import Kind, StreamKinds
from model.video.predictor import VideoPredictor
from model.video.realtime import Realtime, Stream, StreamConfig
from tasks.base.errors import InputError
from tasks.base.settings import Settings
from tasks.footage.arrays import check_frame_rate, rgb_frame

_MAX_ID = 2**31 - 1


class LiveObjects(NamedTuple):
    """The objects in one frame, at its resolution. The fields are those of ``gwm.Prediction``."""

    mask: NDArray[np.bool_]
    ids: NDArray[np.int32]
    boxes: dict[int, tuple[int, int, int, int]]
    confidence: dict[int, float]
    kinds: dict[int, Kind]


class LiveSegmenter:
    """Validates frames and timestamps, passes them to a ``Stream``, and scales its objects to the frame.

    In a scene for which a detector must not be used, the bundled real-time model takes its place.

    Raises:
        InputError: if the predictor cannot stream, or the frame rate is out of range.
    """

    def __init__(self, predictor: VideoPredictor, frame_rate: float) -> None:
        config = predictor.config
        if not isinstance(config.pipeline, Realtime | Detection) or config.sam2:
            raise InputError(
                "this predictor looks at a whole shot before it returns a mask, so it can not stream: expected "
                'from_pretrained("realtime"), a model that was fine-tuned from that one, or a detector, without sam2'
            )
        check_frame_rate(frame_rate)
        self._config = config
        self._networks = predictor.networks
        self._frame_rate = frame_rate
        self._monitor = None
        self._kinds = self._networks.kinds and StreamKinds(self._networks.kinds)
        if isinstance(config.pipeline, Detection) and config.pipeline.fallback:
            self._monitor = FieldMonitor(detector_of(self._networks), self._networks)
        self.is_scene_unknown = False
        self._stream = self._open_stream()
        self._id_offset = self._highest_id = 0
        self._limits = Settings().decode
        self._size: tuple[int, ...] | None = None
        self._timestamp: float | None = None
        self.num_frames = 0
        self.is_camera_moving = False
        self.is_unreliable = False

    @property
    def scene_warning(self) -> str | None:
        """Why the bundled model has segmented the last frame in place of the detector; None if it has not."""
        return UNKNOWN_SCENE if self.is_scene_unknown else None

    def _open_stream(self) -> Stream | DetectorStream:
        pipeline = self._config.pipeline
        networks = self._networks
        min_area = self._config.track_filter.min_area
        if isinstance(pipeline, Realtime):
            return pipeline.open_stream(networks, self._frame_rate, min_area(1.0))
        assert isinstance(pipeline, Detection)
        if self.is_scene_unknown:
            detection = ForegroundDetection(max_pixels=pipeline.max_pixels or ForegroundDetection.max_pixels)
            bundled = Realtime(stream=StreamConfig(detection=detection))
            return bundled.open_stream(replace(networks, faint=networks.foreground), self._frame_rate, min_area(1.0))
        return DetectorStream(detector_of(networks), self._frame_rate, pipeline.max_pixels, min_area(math.inf))

    def update(self, frame: Any, timestamp: float | None) -> LiveObjects:
        """Segment the next frame. If it is refused with InputError, the state is unchanged."""
        name = f"frame {self.num_frames}"
        last = self._timestamp
        image = rgb_frame(frame, name)
        height, width = size = image.shape[:2]
        if self._size is None:
            self._limits.check_frame_size(width, height, name)
        elif size != self._size:
            before = f"frame 0 is {self._size[1]}x{self._size[0]}"
            raise InputError(f"{name} is {width}x{height}, but {before}: resize the frames, or start a new stream")
        seconds = None if timestamp is None or last is None else timestamp - last
        if timestamp is not None and not (math.isfinite(timestamp) and (seconds is None or seconds > 0)):
            raise InputError(f"timestamp={timestamp} after {last}: expected increasing seconds, as of time.monotonic()")
        if self._monitor and self._monitor.update(image, seconds or 1 / self._frame_rate) == self.is_scene_unknown:
            self.is_scene_unknown = not self.is_scene_unknown
            self._stream = self._open_stream()
            self._id_offset = self._highest_id
        found = self._stream.update(image, seconds)
        self._highest_id = max(self._highest_id, self._id_offset + max(found.objects, default=0))
        self._size = size
        self._timestamp = timestamp
        self.is_camera_moving = found.is_camera_moving
        self.is_unreliable = found.is_unreliable
        self.num_frames += 1
        scaled = upsample_regions(found.objects, found.probability, size)
        ids = np.zeros(size, np.int32)
        own = {(self._id_offset + number - 1) % _MAX_ID + 1: number for number in scaled}
        kinds = {}
        if self._kinds:
            boxes = dict(zip(own, boxes_of(scaled[number] for number in own.values()), strict=True))
            kinds = self._kinds.update(image, boxes, (self._id_offset + number for number in found.alive))
        return LiveObjects(
            kinds=kinds,
            mask=paint_regions({shown: scaled[number] for shown, number in own.items()}, ids),
            ids=ids,
            boxes={shown: scaled[number].xywh for shown, number in own.items()},
            confidence={shown: found.confidence[number] for shown, number in own.items()},
        )
