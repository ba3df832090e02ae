"""The thread of one camera: it connects and reconnects, or opens one recording after another."""

from __future__ import annotations

import importlib
import logging
import math
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, replace
from typing import Any, BinaryIO

import cv2
import numpy as np

from model.masks.resize import downscale
from model.masks.shapes import Image
from tasks.base.credentials import redact
from tasks.base.errors import FootageError, GwmError
from tasks.base.text import plural
from tasks.decoding.feed_session import Feed, FeedFrame
from tasks.footage.files import base_name
from tasks.watch.analysis import Analysis, Outputs
from tasks.watch.models import WatchModel
from tasks.watch.policies import retry_seconds
from tasks.watch.recordings import Recording, Span, fingerprint, recording_span
from tasks.watch.records import CameraStatus, FileReport, Report, StatusReport
from tasks.watch.regions import Regions
from tasks.watch.sources import STDIN, Camera
from tasks.watch.tracks import Moment

logger = logging.getLogger(__name__)

_FRAME_SIDE = 800  # twice the usual working resolution, for previews and thumbnails
_STATUS_SECONDS = 0.18
_STATUS_CLOCK_SECONDS = 1.0  # of a pipe that is faster than real time; a longer step would count as a gap
_UNWATCHED_PREVIEW_SECONDS = 60.0
_STABLE_SECONDS = 30.0  # a connection that lasted this long resets the backoff
_MAX_SEAM_LEVELS = 12  # the median difference between consecutive frames of one view
_OVERLAP = "some files cover the same time; if they are from several cameras, give each its own source in a YAML file"


@dataclass(frozen=True, kw_only=True)
class Orders:
    """What the watcher may change while the cameras run. ``wants_previews`` says that the page is open."""

    regions: Mapping[str, Regions]
    wants_previews: bool = False
    should_stop: bool = False


class CameraRunner:
    """Analyses a camera in ``run``. Other threads may assign ``model`` and ``orders``, and call ``stop``."""

    def __init__(
        self, camera: Camera, model: WatchModel, orders: Orders, outputs: Outputs, report: Callable[[Report], None]
    ) -> None:
        self.camera = camera
        self.model = model
        self.orders = orders
        self._outputs = outputs
        self._report = report
        self._status = CameraStatus(camera=camera.name)
        self._stopped = threading.Event()
        self._feed: Feed | None = None
        self._analysis: Analysis | None = None
        self._last_image: Image | None = None
        self._scanned: list[FileReport] = []  # read to their end, but the analysis may still hold events of theirs
        self._reported = -math.inf
        self._reported_clock = -math.inf
        self._previewed = -math.inf
        self._period = 0.0
        self._analysed = time.monotonic()

    def stop(self) -> None:
        """Make ``run`` end the open events and return."""
        self._stopped.set()
        if feed := self._feed:
            feed.interrupt()

    def run(self) -> None:
        """Return at the end of the recordings or of stdin, or when stopped."""
        if self.camera.address is None:
            self._scan()
        else:
            self._watch(self.camera.address)

    def _watch(self, address: str) -> None:
        importlib.import_module("scipy.optimize")  # the tracker would drop seconds of frames to import it at first use
        num_failures = 0
        while not self._stopped.is_set():
            began = time.monotonic()
            problem = None
            try:
                with self._open(0 if address == STDIN else address, "the camera") as feed:
                    feed.open()
                    self._read(feed, lambda frame: Moment(frame.seconds, frame.clock or time.time()), "live")
            except Exception as error:  # whatever the cause, the other cameras go on and this one is retried
                problem = error
            self._end_analysis()
            reason = _describe(problem) if problem else "the stream ended"
            if self._stopped.is_set() or address == STDIN:
                has_failed = problem is not None and not self._stopped.is_set()
                self._set_status(state="failed" if has_failed else "done", detail=reason if has_failed else "")
                return
            kind = problem.reason if isinstance(problem, FootageError) else "internal"
            is_refused = kind == "forbidden" or (kind == "too_short" and not self._status.num_analysed)  # a still
            self._status = replace(self._status, reason=kind)
            self._set_status(state="refused" if is_refused else "offline", detail=reason, fps=0.0, delay_seconds=None)
            num_failures = 1 if time.monotonic() - began > _STABLE_SECONDS else num_failures + 1
            self._stopped.wait(retry_seconds(num_failures, is_refused=is_refused))

    def _scan(self) -> None:
        seconds = 0.0
        span = None
        items = self.camera.recordings
        problem = ""
        for number, item in enumerate(items):
            if self._stopped.is_set():
                break
            self._status = replace(self._status, detail=base_name(item.uri), progress=number / len(items))
            num_damaged = self._status.num_damaged
            try:
                seconds, span = self._scan_file(item, seconds, span)
            except Exception as error:  # one file must not end the scan
                self._end_analysis()
                if not self._stopped.is_set():
                    self._report(problem := f"{item.uri} could not be scanned to its end: {_describe(error)}")
            if num_damaged := self._status.num_damaged - num_damaged:
                self._report(f"{item.uri}: {plural(num_damaged, 'damaged frame')} left out")
        self._end_analysis()
        has_failed = problem and not self._status.num_analysed
        self._set_status(
            state="failed" if has_failed else "done", detail="no recording is readable" if has_failed else ""
        )

    def _scan_file(self, item: Recording, shift: float, previous: Span | None) -> tuple[float, Span]:
        """Scan a file from the time ``shift`` on. Returns its end on the camera's timeline, and its span."""
        with ExitStack() as stack:
            file = stack.enter_context(item.open(self._outputs.limits))
            content = fingerprint(file, item.stream)
            feed = stack.enter_context(self._open(file, base_name(item.uri), item.stream))
            duration, created = feed.open()
            span = recording_span(
                item.facts, created=created, modified=item.modified(), duration=duration or 0.0, previous=previous
            )
            if not span.continues:
                self._end_analysis()
            if span.overlaps:
                self._report(f"{self.camera.name}: {_OVERLAP}")
            self._report(report := FileReport(self.camera.name, item.uri, content, span.start, span.source))
            before = self._status.progress or 0.0

            def moment_of(frame: FeedFrame) -> Moment:
                fraction = min(1.0, frame.seconds / duration) if duration else 0.0
                self._status = replace(self._status, progress=before + fraction / len(self.camera.recordings))
                return Moment(
                    shift + frame.seconds, span.start + frame.seconds, item.uri, frame.seconds, content, span.source
                )

            try:
                self._read(feed, moment_of, "scanning")
            except Exception:
                self._end_analysis(has_failed=True)
                raise
            self._scanned.append(report)
            if self._analysis:
                self._analysis.add_packets(feed.last_packets, shift)
        return shift + feed.duration_seconds, span._replace(end=span.start + feed.duration_seconds)

    @contextmanager
    def _open(self, source: BinaryIO | str | int, name: str, stream: int | None = None) -> Iterator[Feed]:
        settings = self.camera.settings
        side = max(_FRAME_SIDE, round(math.sqrt(2 * (settings.max_pixels or self.model.max_pixels or 0))))
        with Feed(
            source,
            name,
            self._outputs.limits,
            max_side=side,
            interval=1 / settings.fps,
            certificates=self.camera.certificates,
            stream=stream,
        ) as feed:
            self._feed = feed
            if self._stopped.is_set():
                feed.interrupt()
            yield feed

    def _read(self, feed: Feed, moment_of: Callable[[FeedFrame], Moment], state: str) -> None:
        frame = feed.read(1 / self.camera.settings.fps)
        if frame and self._last_image is not None and not _is_same_view(self._last_image, frame.image):
            self._end_analysis()
        analysis = self._analysis = self._analysis or Analysis(self.camera, self.model, self._outputs, self._report)
        while frame:
            if not analysis.is_quiet:  # otherwise this frame may show an object, and the next one must follow sooner
                feed.request(analysis.interval)
            moment = moment_of(frame)
            old = self._status
            found = analysis.update(frame, moment, self.model, self.orders.regions[self.camera.name])
            now = time.monotonic()
            self._period += (now - self._analysed - self._period) / 8 if old.state == state else -self._period
            self._analysed = now
            changes: dict[str, Any] = {
                "state": state,
                "detail": old.detail if moment.file else "",
                "clock": moment.clock,
                "delay_seconds": None if frame.clock is None else max(0.0, time.time() - frame.clock),
                "fps": self._period and 1 / self._period,
                "num_analysed": old.num_analysed + 1,
                "num_dropped": old.num_dropped + frame.num_dropped,
                "num_damaged": old.num_damaged + frame.num_damaged,
                "is_camera_moving": found.is_camera_moving,
                "model": analysis.model.name,
            }
            self._status = replace(old, **changes)
            has_hurried = state == "live" and moment.clock - self._reported_clock >= _STATUS_CLOCK_SECONDS
            if old.state != state or has_hurried or now - self._reported >= _STATUS_SECONDS:
                is_due = self.orders.wants_previews or now - self._previewed > _UNWATCHED_PREVIEW_SECONDS
                self._reported = now
                self._reported_clock = moment.clock
                self._previewed = now if is_due else self._previewed
                self._report(StatusReport(self._status, analysis.preview(frame, found) if is_due else None))
            self._last_image = frame.image
            frame = feed.read(analysis.interval)

    def _end_analysis(self, *, has_failed: bool = False) -> None:
        analysis = self._analysis
        self._analysis = None
        scanned = self._scanned
        self._scanned = []
        is_interrupted = has_failed or self._stopped.is_set()
        if analysis:
            analysis.finish(is_interrupted=is_interrupted)
        for report in scanned[:-1] if is_interrupted else scanned:  # an object at the last seam may be unconfirmed
            self._report(report._replace(is_complete=True))

    def _set_status(self, **changes: Any) -> None:
        self._status = replace(self._status, **changes)
        self._report(StatusReport(self._status))


def _describe(error: Exception) -> str:
    if isinstance(error, FootageError):
        return error.detail
    logger.debug("unexpected error", exc_info=error)
    return redact(str(error) if isinstance(error, GwmError) else f"{type(error).__name__}: {error}")


def _is_same_view(first: Image, second: Image) -> bool:
    """Return whether one clip may join two frames."""
    small = [downscale(each, 64) for each in (first, second)]
    return first.shape == second.shape and bool(np.median(cv2.absdiff(small[0], small[1])) <= _MAX_SEAM_LEVELS)
