"""Prometheus metrics of an ingest. Every node of the Ray cluster exports them with Ray's own metrics.

=================================  =========  ===================================================================
name in Prometheus                 kind       meaning
=================================  =========  ===================================================================
ray_gwm_ingest_videos_total        counter    videos finished; labels ``status``, and ``reason`` when rejected
ray_gwm_ingest_frames_total        counter    frames written
ray_gwm_ingest_bytes_total         counter    bytes of the shards written
ray_gwm_ingest_video_seconds       histogram  time an actor worked on a video
ray_gwm_ingest_videos_left         gauge      videos of the running ingest that are not finished
=================================  =========  ===================================================================

All have the label ``dataset``. There are no metrics without Ray, that is with ``GWM_INGEST_ACTORS=0``.
"""

from __future__ import annotations

from functools import lru_cache

import ray
from ray.util.metrics import Counter, Gauge, Histogram

from tasks.ingest.outcome import VideoOutcome

_SECONDS = [0.1, 0.3, 1.0, 3.0, 10.0, 30.0, 100.0, 300.0, 1000.0, 3000.0]
"""Histogram bucket bounds, which span a few small frames to an hour of video on a CPU."""


def count_video(dataset: str, outcome: VideoOutcome, num_left: int) -> None:
    """Count a finished video, with its frames and bytes."""
    if not ray.is_initialized():
        return
    videos, frames, size, took, left = _metrics()
    tags = {"dataset": dataset}
    reason = outcome.reason if outcome.status == "rejected" else ""
    videos.inc(1, tags=tags | {"status": outcome.status, "reason": reason})
    for counter, amount in ((frames, outcome.num_frames), (size, outcome.num_bytes)):
        if amount:
            counter.inc(amount, tags=tags)
    took.observe(outcome.seconds, tags=tags)
    left.set(num_left, tags=tags)


@lru_cache(maxsize=1)
def _metrics() -> tuple[Counter, Counter, Counter, Histogram, Gauge]:
    """Create the metrics once per process."""
    keys = ("dataset",)
    return (
        Counter("gwm_ingest_videos", description="Videos finished.", tag_keys=("dataset", "status", "reason")),
        Counter("gwm_ingest_frames", description="Frames written.", tag_keys=keys),
        Counter("gwm_ingest_bytes", description="Bytes of shards written.", tag_keys=keys),
        Histogram("gwm_ingest_video_seconds", description="Seconds per video.", boundaries=_SECONDS, tag_keys=keys),
        Gauge("gwm_ingest_videos_left", description="Videos not finished.", tag_keys=keys),
    )
