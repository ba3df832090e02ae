"""Groups of cameras, each in this process or in a Ray actor. The watcher talks to a group only by ``exchange``."""

from __future__ import annotations

import math
import queue
import threading
from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Any

from model.threads import use_serial_torch
from tasks.base.errors import ServiceError
from tasks.compute.allocation import num_cpus, use_threads
from tasks.watch.analysis import Outputs
from tasks.watch.camera import CameraRunner, Orders
from tasks.watch.models import WatchModel
from tasks.watch.records import Report
from tasks.watch.sources import Camera

_CAMERAS_PER_PROCESS = 4  # with more, the threads wait for the GIL
_CPUS_PER_CAMERA = 0.25  # that an actor reserves; the rest of a cluster stays free for training
_MAX_WAITING_REPORTS = 256  # beyond this the cameras wait, and drop frames
_POLL_SECONDS = 0.2
_ANSWER_SECONDS = 120.0


def assign_cameras(
    cameras: Sequence[Camera], *, num_cpus: int, num_nodes: int | None
) -> tuple[list[Camera], list[list[Camera]]]:
    """Return the cameras that stay in this process, and those of each Ray actor.

    Decoders are separate processes and the network releases the GIL, so one process fills a few cores without Ray.
    ``num_nodes`` is None without a cluster. Devices, stdin and recordings always stay in this process.
    """
    remote = [camera for camera in cameras if camera.is_remote]
    num_actors = math.ceil(len(remote) / _CAMERAS_PER_PROCESS)
    if num_nodes is not None:
        num_actors = max(num_actors, min(len(remote), num_nodes))
    elif (num_actors := min(num_actors, num_cpus // 2)) < 2:
        return list(cameras), []
    return [camera for camera in cameras if not camera.is_remote], [remote[at::num_actors] for at in range(num_actors)]


class CameraGroup:
    """Runs each live camera in a thread, and as many scans at a time as there are CPUs."""

    def __init__(self, cameras: Sequence[Camera], outputs: Outputs) -> None:
        self.cameras = cameras
        self._outputs = outputs
        self._reports: queue.Queue[Report] = queue.Queue(_MAX_WAITING_REPORTS)
        self._runners: list[CameraRunner] = []
        self._threads: list[threading.Thread] = []
        self._errors: list[Exception] = []

    def exchange(self, orders: Orders, model: WatchModel | None) -> list[Report] | None:
        """Pass on orders, and return the reports that arrive shortly; None once all cameras have ended.

        ``model`` is needed in the first call, and afterwards only when it changes.
        """
        if model and not self._runners:
            self._start(orders, model)
        for runner in self._runners:
            runner.orders = orders
            runner.model = model or runner.model
            if orders.should_stop or self._errors:
                runner.stop()
        is_running = any(thread.is_alive() for thread in self._threads)
        reports = []
        with suppress(queue.Empty):
            reports.append(self._reports.get(is_running, _POLL_SECONDS))
            while len(reports) < _MAX_WAITING_REPORTS:
                reports.append(self._reports.get_nowait())
        if reports or is_running:
            return reports
        if self._errors:
            raise self._errors[0]
        return None

    def _start(self, orders: Orders, model: WatchModel) -> None:
        self._runners = [CameraRunner(each, model, orders, self._outputs, self._reports.put) for each in self.cameras]
        scans = iter([runner for runner in self._runners if runner.camera.recordings])
        jobs = [iter([runner]) for runner in self._runners if not runner.camera.recordings]
        jobs += [scans] * min(num_cpus(), len(self._runners) - len(jobs))
        self._threads = [threading.Thread(target=self._run, args=(job,), name="camera", daemon=True) for job in jobs]
        for thread in self._threads:
            thread.start()

    def _run(self, runners: Iterator[CameraRunner]) -> None:
        use_serial_torch()
        try:
            for runner in runners:
                runner.run()
        except Exception as error:
            self._errors.append(error)


class _Actor(CameraGroup):
    def __init__(self, cameras: Sequence[Camera], outputs: Outputs) -> None:
        use_threads(1)
        super().__init__(cameras, outputs)


class RemoteGroup:
    """A ``CameraGroup`` in a Ray actor. If that dies or hangs, ``exchange`` raises ServiceError, then replaces it."""

    def __init__(self, cameras: Sequence[Camera], outputs: Outputs) -> None:
        self.cameras = cameras
        self._outputs = outputs
        self._actor: Any = None

    def exchange(self, orders: Orders, model: WatchModel | None) -> list[Report] | None:
        """See ``CameraGroup.exchange``."""
        import ray  # imported late, since most watchers need no Ray

        if self._actor is None:
            options = {"num_cpus": min(1, _CPUS_PER_CAMERA * len(self.cameras)), "enable_task_events": False}
            actor_class = ray.remote(_Actor).options(scheduling_strategy="SPREAD", **options)
            self._actor = actor_class.remote(self.cameras, self._outputs)
        try:
            reports = ray.get(self._actor.exchange.remote(orders, model), timeout=_ANSWER_SECONDS)
        except ray.exceptions.RayError as error:
            actor = self._actor
            self._actor = None
            with suppress(ray.exceptions.RayError):
                ray.kill(actor)
            what = "did not answer; has the cluster a free CPU?" if isinstance(error, TimeoutError) else "died"
            raise ServiceError(f"its Ray worker {what}") from error
        return reports
