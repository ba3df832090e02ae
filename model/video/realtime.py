"""The pipeline of the ``realtime`` models: it passes the frames of a file to a ``Stream``, as live input does."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import ClassVar

import numpy as np
import torch

from model.errors import InputError
from model.masks.ids import MAX_ID
from model.masks.resize import halved
from model.masks.run_length import RunLengthIds
from model.masks.shapes import Image
from model.masks.upsampling import paint_regions
from model.video.chunk import MAX_BURST_FRAMES, ChunkResult, Networks, Observer, Pipeline, SegmentChunk
from model.video.spool import ProbabilitySpool
from model.video.stream import Stream, StreamConfig
from model.video.tracking.identities import ChunkTracks, ClipIdentities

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
        for found in stream.update_all(images, 1 / frame_rate):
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
