"""Commits the masks that workers have written, in batches and beside the loop that hands out clips."""

from __future__ import annotations

import time
from concurrent.futures import Future, ThreadPoolExecutor

from tasks.dataset.masks import WrittenMasks, publish_masks
from tasks.storage.retries import with_retries

_MAX_TIME_FRACTION = 0.1  # spent on commits, each of which reads the log of the whole table


class MaskCommitter:
    """Commits in a thread every ``interval_seconds``, or more rarely if the table is large. Call ``flush`` last."""

    def __init__(self, dataset_uri: str, interval_seconds: float) -> None:
        self._uri = dataset_uri
        self._interval_seconds = interval_seconds
        self._due = time.monotonic() + interval_seconds
        self._uncommitted: list[WrittenMasks] = []
        self._thread = ThreadPoolExecutor(1, "commit")
        self._running: Future[None] | None = None

    def add(self, masks: WrittenMasks) -> None:
        """Accept the masks of a clip. Raises the error of an earlier commit, whose masks the next one includes."""
        self._uncommitted.append(masks)
        if self._running and not self._running.done():
            return
        self._wait()
        if time.monotonic() >= self._due:
            self._running = self._thread.submit(self._commit)

    def flush(self) -> None:
        """Commit all masks that were added."""
        self._wait()
        self._commit()

    def _wait(self) -> None:
        if running := self._running:
            self._running = None
            running.result()

    def _commit(self) -> None:
        batch = list(self._uncommitted)
        started = time.monotonic()
        with_retries(lambda: publish_masks(self._uri, batch))
        del self._uncommitted[: len(batch)]
        self._due = started + max(self._interval_seconds, (time.monotonic() - started) / _MAX_TIME_FRACTION)
