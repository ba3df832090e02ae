"""Decides what the watcher tells the user, so that a lasting problem does not fill the log."""

from __future__ import annotations

import time
from collections.abc import Callable

from tasks.watch._records import Status

_REPEAT_SECONDS = 3600.0
_LOAD_WINDOW_SECONDS = 10.0
_OVERLOAD = 0.1  # fraction of frames dropped; a few are dropped whenever a long clip is cut


class Notices:
    """Passes messages to ``say``."""

    def __init__(self, say: Callable[[str], None]) -> None:
        self.say = say
        self._said: dict[str, float] = {}
        self._outages: dict[str, set[str]] = {}  # by camera, the states that were reported since it was last live
        self._windows: dict[str, tuple[float, Status]] = {}

    def say_hourly(self, text: str, key: str | None = None) -> None:
        """Say a text, unless it or its ``key`` was said within the last hour."""
        now = time.monotonic()
        self._said = {each: at for each, at in list(self._said.items()) if now - at < _REPEAT_SECONDS}
        if (key or text) not in self._said:
            self._said[key or text] = now
            self.say(text)

    def update(self, status: Status, now: float) -> None:
        """Report each outage and its end once, and overload once an hour."""
        camera = status.camera
        if status.state in ("offline", "refused", "failed"):
            if status.state not in (said := self._outages.setdefault(camera, set())):
                said.add(status.state)
                plan = {"offline": "; reconnecting", "refused": "; trying again every 10 minutes"}.get(status.state, "")
                self.say(f"{camera}: {status.detail}{plan}")
        elif status.state == "live":
            if self._outages.pop(camera, None):
                self.say(f"{camera}: connected")
            self._check_load(status, now)
        if status.is_camera_moving:
            self.say_hourly(f"{camera}: the camera moves, so its events are unreliable; expected a fixed camera")

    def _check_load(self, status: Status, now: float) -> None:
        since, old = self._windows.setdefault(status.camera, (now, status))
        if now - since >= _LOAD_WINDOW_SECONDS:
            self._windows[status.camera] = now, status
            dropped = status.num_dropped - old.num_dropped
            total = dropped + status.num_analysed - old.num_analysed
            if dropped > max(0, _OVERLOAD * total):
                text = f"dropped {dropped} of {total} frames to keep up; use the camera's sub-stream, or a lower fps"
                self.say_hourly(f"{status.camera}: {text}", key=f"overload {status.camera}")
