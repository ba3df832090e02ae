"""The watcher's decisions about retries, gaps, disk space and training samples, without I/O."""

from __future__ import annotations

import re
from collections.abc import Mapping

from tasks.base.errors import InputError
from tasks.watch.records import CameraStatus, Gap, file_name, local_time

SAMPLE_SECONDS = 10.0
"""The length of a training sample."""

RESERVED_BYTES = 64 << 20
"""Free space that clips leave to the event log."""

_MAX_RETRY_SECONDS = 30.0
_REFUSED_RETRY_SECONDS = 600.0  # cameras lock an account after a few wrong passwords
_MIN_GAP_SECONDS = 3.0  # between the frames of one connection
_NOT_RUNNING = "gwm watch was not running"
_UNITS = {"mb": 10**6, "gb": 10**9, "tb": 10**12}


def retry_seconds(num_failures: int, *, is_refused: bool = False) -> float:
    """Return the wait before the next connection, after this many consecutive failures, counted from 1."""
    return _REFUSED_RETRY_SECONDS if is_refused else min(_MAX_RETRY_SECONDS, 2.0 ** min(num_failures - 2, 10))


def parse_size(text: str) -> int:
    """Return the bytes of a size such as ``500MB`` or ``1.5 TB``. Raises InputError."""
    found = re.fullmatch(r"(\d+(?:\.\d+)?) ?([mgt])b?", text.strip().lower())
    num_bytes = round(float(found[1]) * _UNITS[f"{found[2]}b"]) if found else 0
    if num_bytes < _UNITS["mb"]:
        raise InputError(f"keep={text!r}: expected a size of at least 1MB, such as 500MB, 20GB or 1TB")
    return num_bytes


def bytes_to_delete(incoming: int, *, stored: int, budget: int, free: int) -> int | None:
    """Return how many bytes of old clips must go to make room for a new one; None if deleting all is not enough."""
    excess = max(0, stored + incoming - budget, incoming + RESERVED_BYTES - free)
    return excess if excess <= stored else None


def sample_path(camera: str, clock: float, *, has_event: bool, minutes_per_day: float) -> str:
    """Return the path for a training sample that ends at this time.

    The day is divided into equal slots, each with one path for a sample with an event and one for a sample without. A
    path is written only once. So the samples cover all hours, and no restart can exceed the budget.
    """
    time = local_time(clock)
    num_slots = max(1, int(60 * minutes_per_day / SAMPLE_SECONDS / 2))
    minute = (60 * time.hour + time.minute) * num_slots // 1440 * 1440 // num_slots
    name = file_name(camera)
    kind = "event" if has_event else "quiet"
    return f"{name}/{name}-{time:%Y%m%d}-{minute // 60:02d}{minute % 60:02d}-{kind}.mp4"


class GapFinder:
    """Derives the gaps of live cameras from their statuses.

    Args:
        covered: By camera, the Unix time up to which an earlier run has analysed frames or recorded gaps.
        now: The start of this run.
    """

    def __init__(self, covered: Mapping[str, float], now: float) -> None:
        self.covered = dict(covered)
        self._started = now
        self._reasons = dict.fromkeys(covered, _NOT_RUNNING)
        self._offline: set[str] = set()

    def update(self, status: CameraStatus) -> list[Gap]:
        """Return the gaps that this status closes."""
        camera = status.camera
        gaps = []
        if status.state in ("offline", "refused"):
            if self._reasons.get(camera) == _NOT_RUNNING:
                gaps = self._close(camera, self._started)
            self.covered[camera] = max(self.covered.get(camera, self._started), status.clock or 0.0)
            self._reasons.setdefault(camera, status.detail)
            self._offline.add(camera)
        elif status.state == "live" and status.clock is not None:
            if status.clock - self.covered.get(camera, status.clock) > _MIN_GAP_SECONDS:
                self._reasons.setdefault(camera, "no frame was analysed")
            gaps = self._close(camera, status.clock)
        return gaps

    def finish(self, now: float) -> list[Gap]:
        """Return the gaps of the cameras that are offline when the run ends."""
        return [gap for camera in sorted(self._offline) for gap in self._close(camera, now)]

    def _close(self, camera: str, end: float) -> list[Gap]:
        start = self.covered.get(camera, end)
        reason = self._reasons.pop(camera, None)
        self.covered[camera] = end
        self._offline.discard(camera)
        if reason is None or end <= start:
            return []
        return [Gap(camera=camera, start=local_time(start), end=local_time(end), reason=reason)]
