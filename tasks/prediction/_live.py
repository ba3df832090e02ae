"""Runs a ``realtime`` model or a detector on frames that a program passes one at a time."""

from __future__ import annotations

import math
from typing import Any, NamedTuple

import numpy as np
from numpy.typing import NDArray

from model.masks import paint_regions, upsample_regions
from model.video import Realtime, Stream, VideoPredictor
from model.video._internal import Detection, DetectorStream, detector_of
from tasks.errors import InputError
from tasks.footage.arrays import check_frame_rate, rgb_frame
from tasks.settings import Settings

_MAX_ID = 2**31 - 1


class LiveObjects(NamedTuple):
    """The objects in one frame, at its resolution. The fields are those of ``gwm.Prediction``."""

    mask: NDArray[np.bool_]
    ids: NDArray[np.int32]
    boxes: dict[int, tuple[int, int, int, int]]
    confidence: dict[int, float]


class LiveSegmenter:
    """Validates frames and timestamps, passes them to a ``Stream``, and scales its objects to the frame.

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
        networks = predictor.networks
        min_area = config.track_filter.min_area(math.inf if isinstance(config.pipeline, Detection) else 1.0)
        self._stream: Stream | DetectorStream
        if isinstance(config.pipeline, Detection):
            self._stream = DetectorStream(detector_of(networks), frame_rate, config.pipeline.max_pixels, min_area)
        else:
            self._stream = config.pipeline.open_stream(networks, frame_rate, min_area)
        self._limits = Settings().decode
        self._size: tuple[int, ...] | None = None
        self._timestamp: float | None = None
        self.num_frames = 0
        self.is_camera_moving = False
        self.is_unreliable = False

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
        found = self._stream.update(image, seconds)
        self._size = size
        self._timestamp = timestamp
        self.is_camera_moving = found.is_camera_moving
        self.is_unreliable = found.is_unreliable
        self.num_frames += 1
        scaled = upsample_regions(found.objects, found.probability, size)
        ids = np.zeros(size, np.int32)
        own = {(number - 1) % _MAX_ID + 1: number for number in scaled}
        return LiveObjects(
            mask=paint_regions({shown: scaled[number] for shown, number in own.items()}, ids),
            ids=ids,
            boxes={shown: scaled[number].xywh for shown, number in own.items()},
            confidence={shown: found.confidence[number] for shown, number in own.items()},
        )
