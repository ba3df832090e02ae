"""The watcher: starts the cameras, stores what they report, and tells them about new models and regions."""

from __future__ import annotations

import logging
import math
import queue
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from dataclasses import replace
from pathlib import Path

from tasks.base.errors import FootageError, ServiceError, StorageError, printable
from tasks.base.options import ObjectOptions
from tasks.base.settings import Settings
from tasks.compute.allocation import num_cpus
from tasks.prediction.spec import wanted_kinds
from tasks.storage.location import location, prove_writable
from tasks.watch.analysis import Outputs
from tasks.watch.camera import Orders
from tasks.watch.models import ModelFollower
from tasks.watch.notices import Notices, describe_recordings
from tasks.watch.options import WatchOptions
from tasks.watch.policies import GapFinder, retry_seconds
from tasks.watch.records import CameraStatus, Event, EventReport, FileReport, Gap, Report, SampleReport, StatusReport
from tasks.watch.regions import Regions, validated
from tasks.watch.rescans import Rescans
from tasks.watch.sources import Camera, named
from tasks.watch.store import EventStore
from tasks.watch.upgrade import adopt_former_cameras
from tasks.watch.workers import CameraGroup, RemoteGroup, assign_cameras

_MODEL_CHECK_SECONDS = 10.0
_FIRST_CHECK_SECONDS = 30.0  # after which the cameras start without an answer from the registry
_SAVE_SECONDS = 10.0
_PAGE_OPEN_SECONDS = 3.0  # since the last request for a picture
_MAX_DECODER_THREADS = 8


class Watcher:
    """Runs cameras inside a ``with`` block. Leaving it ends and stores the open events.

    Before a scan, ``announce`` gets a line about the recordings of each camera.

    Attributes:
        statuses: By camera, including the cameras of earlier runs in the same folder.
        drawn: By camera, the regions from the page.
    """

    def __init__(
        self,
        cameras: Sequence[Camera],
        options: WatchOptions,
        settings: Settings,
        logger: logging.Logger | None = None,
        announce: Callable[[str], None] | None = None,
    ) -> None:
        self._announce = announce
        self.cameras = {each.name: each for each in cameras}
        self._options = options
        self._settings = settings
        self._notices = Notices(lambda text: (logger or logging.getLogger(__name__)).warning("%s", printable(text)))
        self.store: EventStore | None = None
        self.statuses = {name: CameraStatus(camera=name) for name in self.cameras}
        self.drawn: dict[str, Regions] = {}
        self._regions = {name: self.configured_regions(name) for name in self.cameras}
        self._pictures: dict[str, bytes] = {}
        self._events: queue.SimpleQueue[Event | Exception | None] = queue.SimpleQueue()
        self._lock = threading.Lock()
        self._closed = threading.Event()
        self._should_stop = False
        self._pumps: list[threading.Thread] = []
        self._viewed = -math.inf
        self._saved = time.monotonic()
        self._gaps = GapFinder({}, time.time())

    def __enter__(self) -> Watcher:
        with ExitStack() as stack:
            if self._options.footage:
                prove_writable(self._options.footage)
            self._follower = ModelFollower(self._options.model, self._settings, self._notices.say)
            if not self._follower.follows_alias:
                wanted_kinds(ObjectOptions(only=self._options.only), self._follower.model.kinds)
            if self._options.out:
                self._open_store(self._options.out, stack)
            for camera in self.cameras.values():
                if self._announce and camera.recordings:
                    self._announce(printable(describe_recordings(camera, self._settings.decode)))
            self._use_regions(self.drawn)
            self._uploads = stack.enter_context(ThreadPoolExecutor(1, "samples"))
            groups = self._groups(stack)
            stack.callback(self._finish)
            if self._follower.follows_alias:
                checked = threading.Event()
                threading.Thread(target=self._follow_model, args=(checked,), name="models", daemon=True).start()
                checked.wait(_FIRST_CHECK_SECONDS)
            for group in groups:
                self._pumps.append(threading.Thread(target=self._pump, args=(group,), name="reports", daemon=True))
                self._pumps[-1].start()
            self._resources = stack.pop_all()
        return self

    def __exit__(self, *exception: object) -> None:
        self._resources.close()

    def events(self) -> Iterator[Event]:
        """Yield each event when it starts and when it ends, until all cameras have ended or ``stop`` was called.

        Raises:
            FootageError: No camera has delivered a frame, and none is worth retrying.
        """
        num_running = len(self._pumps) or 1  # without cameras, wait for ``stop``
        while num_running:
            if (item := self._events.get()) is None:
                num_running -= 1
            elif isinstance(item, Exception):
                raise item
            else:
                yield item

    def stop(self) -> None:
        """Make the cameras end. A signal handler may call this."""
        self._should_stop = True
        if not self._pumps:
            self._events.put(None)

    def picture(self, camera: str) -> bytes | None:
        """Return a camera's last frame with its masks, as JPEG. For a few seconds, the cameras then send more."""
        self._viewed = time.monotonic()
        if camera not in self._pictures and self.store:
            with suppress(OSError):
                return self.store.picture_path(camera).read_bytes()
        return self._pictures.get(camera)

    def configured_regions(self, camera: str) -> Regions:
        """Return a camera's regions from the YAML file."""
        return self.cameras[camera].settings.joined(Regions()) if camera in self.cameras else Regions()

    def draw(self, camera: str, regions: Regions) -> None:
        """Replace and store a camera's regions from the page. They apply from the next frame on."""
        with self._lock:
            drawn = self.drawn | {camera: regions}
            if self.store:
                self.store.write_document("regions", {name: each.model_dump() for name, each in drawn.items()})
            self._use_regions(drawn)

    def _use_regions(self, drawn: dict[str, Regions]) -> None:
        self.drawn = drawn
        self._regions = {name: each.settings.joined(drawn.get(name, Regions())) for name, each in self.cameras.items()}
        for name, camera in self.cameras.items():
            self._notices.check_rules(name, camera.settings, self._regions[name])

    def _open_store(self, folder: Path, stack: ExitStack) -> None:
        store = self.store = EventStore(folder, self._options.keep_bytes, self._notices.say_hourly)
        stack.callback(store.close)
        cameras, self.drawn = enrol(list(self.cameras.values()), store, self._notices.say)
        self.cameras = {each.name: each for each in cameras}
        state = store.read_document("state")
        self.statuses = {name: CameraStatus(camera=name) for name in self.cameras}
        self._gaps = GapFinder({name: clock for name, clock in state.items() if clock is not None}, time.time())
        self.statuses |= {name: CameraStatus(camera=name, state="done") for name in state if name not in self.cameras}
        self._rescans = Rescans(store.recorded_events(), cameras, lambda each: each.identify(self._settings.decode))

    def _groups(self, stack: ExitStack) -> list[CameraGroup | RemoteGroup]:
        cameras = list(self.cameras.values())
        options = self._options
        settings = self._settings
        here, actors = assign_cameras(cameras, num_cpus=num_cpus(), num_nodes=1 if settings.ray_address else None)
        if actors:
            from tasks.compute.cluster import ray_session, running_nodes  # importing Ray is slow

            stack.enter_context(ray_session(settings))
        if actors and settings.ray_address:
            nodes = [node for node in running_nodes(settings.model_copy(update={"device": "cpu"})) if node.get("CPU")]
            here, actors = assign_cameras(cameras, num_cpus=num_cpus(), num_nodes=len(nodes))
        minutes = options.record_minutes if options.footage else 0.0
        has_media = options.out is not None
        outputs = Outputs(limits=settings.decode, has_media=has_media, record_minutes=minutes, only=options.only)
        groups: list[CameraGroup | RemoteGroup] = [RemoteGroup(each, outputs) for each in actors]
        if here and all(camera.recordings for camera in here):  # each decoder thread would delay a live frame by one
            threads = max(settings.decode.threads, min(_MAX_DECODER_THREADS, num_cpus() // len(here)))
            outputs = replace(outputs, limits=replace(settings.decode, threads=threads))
        return [*groups, CameraGroup(here, outputs)] if here else groups

    def _follow_model(self, checked: threading.Event) -> None:
        while not self._closed.wait(_MODEL_CHECK_SECONDS if checked.is_set() else 0):
            self._follower.check()
            checked.set()

    def _pump(self, group: CameraGroup | RemoteGroup) -> None:
        """Exchange orders for reports until the group's cameras have ended."""
        sent = None
        num_failures = 0
        try:
            while not (self._should_stop and sent is None):
                is_viewed = time.monotonic() - self._viewed < _PAGE_OPEN_SECONDS
                model = self._follower.model
                orders = Orders(regions=self._regions, wants_previews=is_viewed, should_stop=self._should_stop)
                try:
                    reports = group.exchange(orders, None if model is sent else model)
                except ServiceError as error:
                    sent = None
                    num_failures += 1
                    for each in group.cameras:
                        self._handle(
                            StatusReport(replace(self.statuses[each.name], state="offline", detail=str(error)))
                        )
                    self._closed.wait(retry_seconds(num_failures))
                    continue
                if reports is None:
                    break
                sent = model
                num_failures = 0
                for report in reports:
                    try:
                        self._handle(report)
                    except StorageError as error:  # the loop goes on, so that the cameras end in order
                        self._events.put(error)
                        self._should_stop = True
        except Exception as error:
            self._events.put(error)
        self._events.put(None)

    def _handle(self, report: Report) -> None:
        if isinstance(report, str):
            self._notices.say_hourly(report)
        elif isinstance(report, EventReport):
            store = self.store
            event = report.event
            self._events.put(store.add_event(report, self._rescans.take_earlier(event)) if store else event)
        elif isinstance(report, FileReport):
            self._notices.check_time(report)
            if self.store:
                self.store.remove_events(self._rescans.update(report))
        elif isinstance(report, SampleReport):
            self._uploads.submit(self._upload, report)
        else:
            with self._lock:
                self._update_status(*report)

    def _update_status(self, status: CameraStatus, picture: bytes | None) -> None:
        self.statuses[status.camera] = status
        if picture:
            self._pictures[status.camera] = picture
        self._store_gaps(self._gaps.update(status))
        own = [self.statuses[name] for name in self.cameras]
        if all(each.state in ("refused", "failed") and not each.num_analysed for each in own):
            detail = f"{status.camera}: {status.detail}"
            self._events.put(FootageError(status.reason, detail))
        else:
            self._notices.update(status, time.monotonic())
        if time.monotonic() - self._saved > _SAVE_SECONDS:
            self._save()

    def _store_gaps(self, gaps: list[Gap]) -> None:
        if self.store and gaps:
            for gap in gaps:
                self.store.add_gap(gap)
            self._save()  # or a restart would record these times again

    def _save(self) -> None:
        self._saved = time.monotonic()
        if self.store:
            self.store.flush()
            with suppress(StorageError):  # the store reports a full disk
                self.store.write_document("state", {name: self._gaps.covered.get(name) for name in self.statuses})

    def _upload(self, sample: SampleReport) -> None:
        assert self._options.footage is not None
        try:
            (self._options.footage / sample.path).write_new(sample.clip)
        except StorageError as error:
            self._notices.say_hourly(f"a training sample is lost: {error}", key="sample")

    def _finish(self) -> None:
        self._should_stop = True
        self._closed.set()
        for pump in self._pumps:
            pump.join()
        self._store_gaps(self._gaps.finish(time.time()))
        self._save()
        if self.store:
            with suppress(StorageError):
                for camera, picture in self._pictures.items():
                    location(self.store.picture_path(camera)).write_bytes(picture)


def enrol(
    cameras: Sequence[Camera], store: EventStore, warn: Callable[[str], None]
) -> tuple[list[Camera], dict[str, Regions]]:
    """Return the cameras with the names by which the folder knows them, and their drawn regions. Records new names."""
    stored = {name: validated(Regions, each, "regions.json") for name, each in store.read_document("regions").items()}
    known, drawn = adopt_former_cameras(cameras, stored, store, warn)
    cameras = named(cameras, known)
    known |= {each.name: each.identity.hashes if each.identity else known.get(each.name, ()) for each in cameras}
    with suppress(StorageError):  # a watcher must start on a full disk too
        if drawn != stored:
            store.write_document("regions", {name: each.model_dump() for name, each in drawn.items()})
        if cameras:
            store.write_document("sources", known)
    return cameras, drawn
