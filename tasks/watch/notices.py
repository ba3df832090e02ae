"""Decides what the watcher tells the user, so that a lasting problem does not fill the log."""

from __future__ import annotations

import time
from collections.abc import Callable

from tasks.watch.records import FileReport, Status
from tasks.watch.regions import Regions
from tasks.watch.tracks import EventRules

_REPEAT_SECONDS = 3600.0
_LOAD_WINDOW_SECONDS = 10.0
_MAX_DELAY_SECONDS = 60.0
_OVERLOAD = 0.1  # fraction of frames dropped; a few are dropped whenever a long clip is cut


class Notices:
    """Passes messages to ``say``."""

    def __init__(self, say: Callable[[str], None]) -> None:
        self.say = say
        self._said: dict[str, float] = {}
        self._outages: dict[str, set[str]] = {}  # by camera, the states that were reported since it was last live
        self._windows: dict[str, tuple[float, Status]] = {}
        self._has_guessed = False

    def say_hourly(self, text: str, key: str | None = None) -> None:
        """Say a text, unless it or its ``key`` was said within the last hour."""
        now = time.monotonic()
        self._said = {each: at for each, at in list(self._said.items()) if now - at < _REPEAT_SECONDS}
        if (key or text) not in self._said:
            self._said[key or text] = now
            self.say(text)

    def check_time(self, file: FileReport) -> None:
        """Say once that times are guessed."""
        if file.time_source == "modified" and not self._has_guessed:
            self._has_guessed = True
            self.say(
                f"found no time in the path or the metadata of {file.uri}, so such files are dated by their "
                "modification time, which copying changes; if the path has a time, set time_pattern in a YAML file"
            )

    def check_rules(self, camera: str, rules: EventRules, regions: Regions) -> None:
        """Report settings that no object can satisfy."""
        if rules.require_zone and not (regions.zones or regions.lines):
            self.say_hourly(f"{camera}: require_zone is set, so it can have no event until a zone or a line is drawn")
        for key in ("min_size", "min_confidence"):
            if getattr(rules, key) == 1:
                self.say_hourly(f"{camera}: {key} is 1, so it can hardly have an event; expected a smaller fraction")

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
            if (status.delay_seconds or 0.0) > _MAX_DELAY_SECONDS:  # only a pipe waits for the analysis
                text = "the analysis is over a minute behind the stream; unless that has paused, choose a lower fps"
                self.say_hourly(f"{camera}: {text}")
        if status.is_camera_moving:
            self.say_hourly(
                f"{camera}: the camera moves: zones and lines do not follow it, and near scenery can cause false events"
            )

    def _check_load(self, status: Status, now: float) -> None:
        since, old = self._windows.setdefault(status.camera, (now, status))
        if now - since >= _LOAD_WINDOW_SECONDS:
            self._windows[status.camera] = now, status
            dropped = status.num_dropped - old.num_dropped
            total = dropped + status.num_analysed - old.num_analysed
            if dropped > max(0, _OVERLOAD * total):
                text = f"dropped {dropped} of {total} frames to keep up; use the camera's sub-stream, or a lower fps"
                self.say_hourly(f"{status.camera}: {text}", key=f"overload {status.camera}")
