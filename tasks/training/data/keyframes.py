"""Streams the keyframe cache as a source of frame pairs."""

from __future__ import annotations

import math
import time
from collections.abc import Sequence

from model.types import FramePair, PairPart
from tasks.base.errors import DatasetError
from tasks.dataset.frames import ClipIndex
from tasks.dataset.keyframes import read_view, renew_lease, training_views
from tasks.dataset.windows import Window

_RENEW_SECONDS = 3600


class KeyframeReader:
    """Presents each window as a clip, whose pairs at gap 1 are its cached views."""

    def __init__(self, windows: Sequence[Window], producer: str) -> None:
        self._views = [views for views in map(training_views, windows) if views]
        self._producer = producer
        self._windows = windows
        self._leased_at = -math.inf
        if not self._views:
            raise DatasetError("the dataset has only single images: expected videos, so ingest some")
        self.clips = tuple(ClipIndex(num_frames=len(views) + 1, gaps=(1,)) for views in self._views)

    def require_gaps(self, gaps: tuple[int, ...]) -> None:
        """Do nothing, since every view has its optical flow."""

    def read_pair(self, clip: int, frame: int, gap: int, parts: Sequence[PairPart] = ()) -> FramePair:
        """Return a view with all its parts. Reading keeps the lease on all views alive."""
        if time.monotonic() - self._leased_at > _RENEW_SECONDS:
            self._leased_at = time.monotonic()
            renew_lease(self._windows, self._producer)
        return read_view(self._views[clip][frame], self._producer)
