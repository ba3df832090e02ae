"""The analysis of one uninterrupted sequence of frames: segmentation, events, their clips, and training samples."""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Callable, Iterable, Mapping
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass, field, replace
from functools import partial

import cv2
import numpy as np

from model.masks.boxes import boxes_of
from model.masks.regions import Region, components
from model.masks.resize import downscale
from model.masks.shapes import Image
from model.video.detector_stream import DetectorStream
from model.video.familiarity import UNKNOWN_SCENE
from model.video.foreground import ForegroundDetection
from model.video.realtime import Stream, StreamConfig
from model.video.streams import StreamFrame
from tasks.base.errors import GwmError
from tasks.base.limits import DecodeLimits
from tasks.decoding.channel import Packet, PacketFormat
from tasks.decoding.feed_session import FeedFrame, mux_clip
from tasks.prediction.networks import kind_classifier
from tasks.visualisation.pictures import jpeg_bytes, object_colour
from tasks.watch.models import WatchModel, bundled_model
from tasks.watch.policies import SAMPLE_SECONDS, sample_path
from tasks.watch.records import EventReport, Report, SampleReport
from tasks.watch.regions import Regions
from tasks.watch.sources import Camera
from tasks.watch.tracks import EventDetector, EventSighting, EventTrack, Moment

_ROLL_SECONDS = 3.0  # of a clip, before and after its event
_MAX_LEAD_SECONDS = 12.0  # of a clip, before the event was confirmed; an object may stand for long before it moves
_MAX_CLIP_SECONDS = 120.0
_MAX_WAITING_JOBS = 16  # of the muxing thread; with more, the analysis waits
_MIN_PAUSE_SECONDS = 10.0  # between two frames; it ends the open events

# length over thickness, and thickness as a fraction of the frame
_THIN_RATIO = 7.0
_MAX_THIN = 0.06

_QUIET_FPS = 3.0
_QUIET_AFTER_SECONDS = 2.0

_MAX_BUFFER_BYTES = 256 << 20
_THUMBNAIL_SIDE = 320
_CONTEXT = 1.6  # a thumbnail shows this many times the object's box
_MASK_OPACITY = 0.4
_DIMMED = 0.55  # the brightness of a thumbnail outside its object

_Cut = tuple[list[Packet], PacketFormat] | None


@dataclass(frozen=True, kw_only=True)
class Outputs:
    """What the cameras produce besides events. ``record_minutes`` is per camera and day; 0 records no samples."""

    limits: DecodeLimits
    has_media: bool
    record_minutes: float = 0.0
    only: tuple[str, ...] = ()
    """The kinds whose events are reported, while the model knows kinds; empty reports all."""


@dataclass(eq=False)
class _OpenEvent:
    track: EventTrack
    clip_start: float
    clip: bytes | None = None
    is_cut: bool = False
    has_ended: bool = False
    is_partial: bool = False
    is_announced: bool = False
    crops: list[Image] = field(default_factory=list)

    @property
    def clip_end(self) -> float:
        end = self.clip_start + _MAX_CLIP_SECONDS
        return min(end, self.track.last_seconds + _ROLL_SECONDS) if self.has_ended else end


class _PacketBuffer:
    """Whole groups of pictures (GOPs), since a copied clip has to start at an I-frame."""

    def __init__(self) -> None:
        self._groups: deque[tuple[PacketFormat, list[Packet]]] = deque()
        self._num_bytes = 0

    def add(self, packets: Iterable[Packet], packet_format: PacketFormat, *, shift: float, keep_from: float) -> None:
        """Append packets, whose times ``shift`` is added to, and forget what no clip from ``keep_from`` on needs."""
        groups = self._groups
        for packet in packets:
            if packet.is_keyframe:
                groups.append((packet_format, []))
            if groups:
                groups[-1][1].append(packet._replace(seconds=packet.seconds + shift))
                self._num_bytes += len(packet.data)
        while self._num_bytes > _MAX_BUFFER_BYTES or (len(groups) > 1 and groups[1][1][0].seconds <= keep_from):
            self._num_bytes -= sum(len(packet.data) for packet in groups.popleft()[1])

    def cut(self, start: float, end: float) -> _Cut:
        """Return the packets from the last I-frame at or before ``start`` up to ``end``; None if there are none."""
        first = max((at for at, (_, group) in enumerate(self._groups) if group[0].seconds <= start), default=0)
        groups = [each for each in list(self._groups)[first:] if each[1][0].seconds <= end]
        if not groups:
            return None
        packets = [packet for kind, group in groups if kind.codec == groups[0][0].codec for packet in group]
        last = max(at for at, packet in enumerate(packets) if packet.seconds <= end)
        return packets[: last + 1], groups[0][0]


def _open_stream(camera: Camera, model: WatchModel) -> Stream | DetectorStream:
    max_pixels = camera.settings.max_pixels or model.max_pixels or ForegroundDetection.max_pixels
    if model.detector:
        return DetectorStream(model.detector, camera.settings.fps, max_pixels)
    config = StreamConfig(detection=ForegroundDetection(max_pixels=max_pixels))
    fps = camera.settings.fps
    return Stream(model.network, fps, config, instances=model.instances, following=model.following, faint=model.faint)


class Analysis:
    """Receives the frames of a connection or of consecutive files, and passes what it finds to ``report``."""

    def __init__(self, camera: Camera, model: WatchModel, outputs: Outputs, report: Callable[[Report], None]) -> None:
        self._camera = camera
        self.model = model
        """The one in use: the ordered one, or the bundled one in a scene for which that must not be used."""
        self._ordered = model
        self._refused: WatchModel | None = None
        self._monitor = model.field_monitor()
        self._outputs = outputs
        self._report = report
        self._stream = _open_stream(camera, model)
        self._detector = EventDetector(camera.settings)
        self._buffer = _PacketBuffer()
        self._events = list[_OpenEvent]()
        self._best: dict[int, tuple[Image, Region, tuple[int, ...]]] = {}  # the arguments of each track's thumbnail
        self._seconds: float | None = None
        self._began = self._last_object = self._last_event = 0.0
        self._step = float("inf")
        self._format: PacketFormat | None = None
        self._sampled: dict[bool, str] = {}
        self._muxer = ThreadPoolExecutor(1, "gwm-muxer")
        self._jobs = deque[Future[None]]()

    @property
    def is_quiet(self) -> bool:
        """Whether no object has been in view for a while."""
        return (self._seconds or 0.0) - self._last_object > _QUIET_AFTER_SECONDS

    @property
    def interval(self) -> float:
        """The time that should pass until the next frame."""
        return 1 / min(self._camera.settings.fps, _QUIET_FPS if self.is_quiet else float("inf"))

    def update(self, frame: FeedFrame, moment: Moment, model: WatchModel, regions: Regions) -> StreamFrame:
        """Analyse a frame. The model and the regions may differ from those of the previous frame."""
        if self._seconds is None:
            self._began = self._last_object = self._last_event = moment.seconds
        step = None if self._seconds is None else max(1e-3, moment.seconds - self._seconds)
        self._choose_model(model, frame.image, step or 0.0)
        self._seconds = moment.seconds
        self._format = frame.format
        self.add_packets(frame.packets, moment.seconds - frame.seconds)
        if step and step > max(_MIN_PAUSE_SECONDS, 4 * self._step):  # unlike the steady steps of a time-lapse
            self._end_events()
        self._step = step or self._step
        found = self._stream.update(frame.image, step)
        size = found.probability.shape
        thin = _thin_objects(found)
        sightings = {
            n: _sighting(each, size, found.confidence[n], is_thin=n in thin) for n, each in found.objects.items()
        }
        started, ended = self._detector.update(moment, sightings, found.alive, regions)
        for number, track in self._detector.tracks.items():
            self._last_object = max(self._last_object, track.last_seconds)
            if track.best is sightings.get(number):
                self._best[number] = frame.image, found.objects[number], size
        for track in started:
            start = max(track.first.seconds - _ROLL_SECONDS, moment.seconds - _MAX_LEAD_SECONDS)
            self._events.append(event := _OpenEvent(track, start))
            if report := self._event_report(event):
                self._report(report)
        self._advance_events(ended, moment.seconds)
        if self._outputs.record_minutes:
            self._sample(moment)
        return found

    def add_packets(self, packets: Iterable[Packet], shift: float) -> None:
        """Keep packets for clips; ``shift`` moves them onto the camera's timeline."""
        if self._format and self._seconds is not None and (self._outputs.has_media or self._outputs.record_minutes):
            starts = [self._seconds - _MAX_LEAD_SECONDS, *(each.clip_start for each in self._events if not each.is_cut)]
            self._buffer.add(packets, self._format, shift=shift, keep_from=min(starts))

    def preview(self, frame: FeedFrame, found: StreamFrame) -> bytes:
        """Return the last frame with the masks of the objects that are not ignored, as JPEG."""
        seen = [number for number, track in self._detector.tracks.items() if track.last_seconds == self._seconds]
        return _preview(frame.image, {n: found.objects[n] for n in seen if n in found.objects}, found.probability.shape)

    def finish(self, *, is_interrupted: bool = False) -> None:
        """End all events, and wait for their clips."""
        for event in self._events:
            event.is_partial = is_interrupted
        with self._muxer:
            self._end_events()
            while self._jobs:
                self._jobs.popleft().result()

    def _choose_model(self, ordered: WatchModel, image: Image, seconds: float) -> None:
        if ordered is not self._ordered:
            self._ordered = ordered
            self._monitor = ordered.field_monitor()
        is_known = self._monitor is None or self._monitor.update(image, seconds)
        if not is_known and self._refused is not ordered:
            self._refused = ordered
            self._report(f"{self._camera.name}, with {ordered.name}: {UNKNOWN_SCENE}")
        if (model := ordered if is_known else bundled_model()) is not self.model:
            self._switch_to(model)

    def _switch_to(self, model: WatchModel) -> None:
        """Change the weights. A detector has a plate and tracks of its own, so the open events then end."""
        if isinstance(self._stream, Stream) and not model.detector:
            self._stream.switch_to(model.network, model.instances, model.faint)
        else:
            self._end_events()
            self._stream = _open_stream(self._camera, model)
        self.model = model

    def _end_events(self) -> None:
        self._advance_events(self._detector.end(list(self._detector.tracks)), float("inf"))

    def _submit(self, job: Callable[[], None]) -> None:
        """Run a job on the muxing thread, after the earlier ones, so that no frame is dropped while a clip is made."""
        self._jobs.append(self._muxer.submit(job))
        while self._jobs and (self._jobs[0].done() or len(self._jobs) > _MAX_WAITING_JOBS):
            self._jobs.popleft().result()

    def _advance_events(self, ended: list[EventTrack], seconds: float) -> None:
        """Cut the clips that are complete, and report the events that have both ended and got their clip."""
        for event in list(self._events):
            event.has_ended = event.has_ended or event.track in ended
            if not event.is_cut and seconds >= event.clip_end:
                event.is_cut = True
                if self._outputs.has_media:
                    self._submit(partial(self._attach_clip, event, self._buffer.cut(event.clip_start, event.clip_end)))
            if event.has_ended and event.is_cut:
                self._events.remove(event)
                if report := self._event_report(event):
                    self._submit(partial(self._send_with_clip, event, report))
        needed = self._detector.tracks.keys() | {event.track.number for event in self._events}
        self._best = {number: best for number, best in self._best.items() if number in needed}

    def _event_report(self, event: _OpenEvent) -> EventReport | None:
        """Return the report of a start or an end; None if it is of an unwanted kind, and has not been announced."""
        image, region, size = self._best[event.track.number]
        record = event.track.event(self._camera.name, self.model.name, has_ended=event.has_ended)
        if classifier := kind_classifier(self._ordered.kinds):
            crop = classifier.crop(image, boxes_of([region])[0], size)
            event.crops = [*(each for each in event.crops if each.shape == crop.shape), crop]
            kind = classifier.classify({0: event.crops})[0]
            record = replace(record, kind=kind.name, kind_confidence=kind.confidence)
            only = {name.casefold() for name in self._outputs.only}
            if only and kind.name.casefold() not in only and not event.is_announced:
                return None
        event.is_announced = True
        picture = _thumbnail(image, region, size) if self._outputs.has_media else None
        return EventReport(record, picture, None, event.is_partial)

    def _attach_clip(self, event: _OpenEvent, cut: _Cut) -> None:
        event.clip = self._mux(cut)

    def _send_with_clip(self, event: _OpenEvent, report: EventReport) -> None:
        self._report(report._replace(clip=event.clip))

    def _send_sample(self, path: str, cut: _Cut) -> None:
        if clip := self._mux(cut):
            self._report(SampleReport(path, clip))

    def _mux(self, cut: _Cut) -> bytes | None:
        try:
            return cut and mux_clip(*cut, self._outputs.limits)
        except GwmError as error:
            self._report(f"{self._camera.name}: a clip could not be made: {error}")
            return None

    def _sample(self, moment: Moment) -> None:
        """Report the last seconds as a training sample if they clearly have an event or clearly have none."""
        start = moment.seconds - SAMPLE_SECONDS
        self._last_event = moment.seconds if self._events else self._last_event
        has_event = any(moment.seconds - each.clip_start >= 2 * _ROLL_SECONDS for each in self._events)
        if start < self._began or (not has_event and start < self._last_event):
            return
        minutes = self._outputs.record_minutes
        path = sample_path(self._camera.name, moment.clock, has_event=has_event, minutes_per_day=minutes)
        if self._sampled.get(has_event) != path:
            self._sampled[has_event] = path
            self._submit(partial(self._send_sample, path, self._buffer.cut(start, moment.seconds)))


def _thin_objects(found: StreamFrame) -> set[int]:
    """Return the objects that lie mostly on connected components in the shape of a thread."""
    if not found.objects:
        return set()
    labels, parts = components(found.probability > 0.5, 1)
    is_thin = [False]
    for part in parts:
        thickness = 2 * cv2.distanceTransform(np.pad(part.mask, 1).view(np.uint8), cv2.DIST_L2, 3).max() - 1
        length = math.hypot(*part.mask.shape)
        is_line = part.area < 1.2 * thickness * length  # unlike a row of people
        is_thin.append(is_line and thickness < min(length / _THIN_RATIO, _MAX_THIN * math.sqrt(labels.size)))
    return {n for n, each in found.objects.items() if np.take(is_thin, labels[each.box][each.mask]).mean() > 0.5}


def _sighting(region: Region, size: tuple[int, ...], confidence: float, *, is_thin: bool) -> EventSighting:
    rows, columns = size
    left, top, width, height = region.xywh
    x, y = region.centre.tolist()
    box = left / columns, top / rows, width / columns, height / rows
    return EventSighting(
        box, ((x + 0.5) / columns, (y + 0.5) / rows), region.area / (rows * columns), confidence, is_thin
    )


def _preview(image: Image, objects: Mapping[int, Region], working_size: tuple[int, ...]) -> bytes:
    """Return a frame with the masks of its objects, as JPEG."""
    filled = image.copy()
    outlines = {n: _outlines(region, working_size, image) for n, region in objects.items()}
    for number, each in outlines.items():
        cv2.fillPoly(filled, each, object_colour(number))
    picture = np.asarray(cv2.addWeighted(filled, _MASK_OPACITY, image, 1 - _MASK_OPACITY, 0), np.uint8)
    for number, each in outlines.items():
        cv2.polylines(picture, each, True, object_colour(number), 1, cv2.LINE_AA)
    return jpeg_bytes(picture)


def _thumbnail(image: Image, region: Region, working_size: tuple[int, ...]) -> bytes:
    """Return a 4:3 crop around an object, which is outlined while all else is dimmed, as JPEG."""
    outlines = _outlines(region, working_size, image)
    inside = np.zeros_like(image)
    cv2.fillPoly(inside, outlines, (1, 1, 1))
    picture = np.where(inside, image, cv2.convertScaleAbs(image, alpha=_DIMMED))
    left, top, width, height = cv2.boundingRect(np.concatenate(outlines))
    rows = round(max(_CONTEXT * height, _CONTEXT * width * 3 / 4, min(image.shape[:2]) / 3))
    rows = min(rows, image.shape[0])
    columns = min(max(width, rows * 4 // 3), image.shape[1])
    top = min(max(0, top + (height - rows) // 2), image.shape[0] - rows)
    left = min(max(0, left + (width - columns) // 2), image.shape[1] - columns)
    cv2.polylines(picture, outlines, True, (255, 210, 63), max(1, round(columns / 120)), cv2.LINE_AA)
    return jpeg_bytes(downscale(picture[top : top + rows, left : left + columns], _THUMBNAIL_SIDE))


def _outlines(region: Region, working_size: tuple[int, ...], image: Image) -> list[Image]:
    scale = np.array(image.shape[1::-1]) / working_size[::-1]
    contours, _ = cv2.findContours(region.mask.astype(np.uint8), cv2.RETR_EXTERNAL, cv2.CHAIN_APPROX_SIMPLE)
    return [((each + np.array((region.left, region.top)) + 0.5) * scale).astype(np.int32) for each in contours]
