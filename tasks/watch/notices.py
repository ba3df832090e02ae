"""What the watcher tells the user: the recordings that it is about to scan, and problems.

A lasting problem is reported so rarely that it does not fill the log.
"""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence

from tasks.base.errors import GwmError
from tasks.base.limits import DecodeLimits
from tasks.base.text import plural
from tasks.decoding.feed_session import Feed
from tasks.footage.files import base_name
from tasks.watch.recordings import Recording, Span, recording_span
from tasks.watch.records import CameraStatus, FileReport, local_time
from tasks.watch.regions import Regions
from tasks.watch.sources import Camera
from tasks.watch.tracks import EventRules

_REPEAT_SECONDS = 3600.0
_LOAD_WINDOW_SECONDS = 10.0
_MAX_DELAY_SECONDS = 60.0
_OVERLOAD = 0.1  # fraction of frames dropped; a few are dropped whenever a long clip is cut
_ORIGINS = {
    "metadata": "the video's creation time",
    "modified": "the modification time (a guess)",
    "sequence": "the end of the previous file",
}


class Notices:
    """Passes messages to ``say``."""

    def __init__(self, say: Callable[[str], None]) -> None:
        self.say = say
        self._said: dict[str, float] = {}
        self._outages: dict[str, set[str]] = {}  # by camera, the states that were reported since it was last live
        self._windows: dict[str, tuple[float, CameraStatus]] = {}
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

    def update(self, status: CameraStatus, now: float) -> None:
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

    def _check_load(self, status: CameraStatus, now: float) -> None:
        since, old = self._windows.setdefault(status.camera, (now, status))
        if now - since >= _LOAD_WINDOW_SECONDS:
            self._windows[status.camera] = now, status
            dropped = status.num_dropped - old.num_dropped
            total = dropped + status.num_analysed - old.num_analysed
            if dropped > max(0, _OVERLOAD * total):
                text = f"dropped {dropped} of {total} frames to keep up; use the camera's sub-stream, or a lower fps"
                self.say_hourly(f"{status.camera}: {text}", key=f"overload {status.camera}")


def describe_recordings(camera: Camera, limits: DecodeLimits) -> str:
    """Return one line about a camera's recordings."""
    files = camera.recordings
    spans = list(_spans(camera.recordings, limits))
    names = " to ".join(base_name(each.uri) for each in dict.fromkeys((files[0], files[-1])))
    text = f"{camera.name}: {plural(len(files), 'file')} ({names})"
    if not spans:
        return f"{text}, unreadable"
    start = local_time(min(span.start for _, span in spans))
    end = local_time(max(span.end for _, span in spans))
    counts = Counter(_ORIGINS.get(span.source, f"the path ({each.facts.origin})") for each, span in spans)
    origins = ", ".join(origin if n == len(files) else f"{origin} for {n}" for origin, n in counts.items())
    return f"{text}, {start:%Y-%m-%d %H:%M:%S %Z} to {end:%Y-%m-%d %H:%M:%S %Z}; times from {origins}"


def _spans(files: Sequence[Recording], limits: DecodeLimits) -> Iterator[tuple[Recording, Span]]:
    """Read only the headers that matter: of files without a time in their path, and of the last recording."""
    span = None
    for each in files:
        duration = None
        created = ""
        modified = 0.0
        if each.facts.start in (None, files[-1].facts.start):
            try:
                with (
                    each.open(limits) as file,
                    Feed(file, base_name(each.uri), limits, max_side=32, interval=1) as feed,
                ):
                    duration, created = feed.open()
                    modified = each.modified()
            except (GwmError, OSError):  # the scan reports it
                continue
        span = recording_span(each.facts, created=created, modified=modified, duration=duration or 0.0, previous=span)
        yield each, span
