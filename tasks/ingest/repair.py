"""Rebuilds damaged shards from their footage, with the recipe and the clips that their video was stored with.

Usually that gives the same bytes, which repairs every version of the dataset. Otherwise a new version has the video.
"""

from __future__ import annotations

import logging
import shlex
from collections import deque
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from itertools import dropwhile, islice

from model.masks.resize import scaled_size
from tasks.base.errors import DatasetError, FootageError, GwmError, StorageError, describe_all
from tasks.base.limits import DecodeLimits
from tasks.base.settings import Settings
from tasks.compute.allocation import use_threads
from tasks.compute.pool import run_pool
from tasks.compute.scheduler import PoolResult
from tasks.dataset.catalog import clip_times, present_videos
from tasks.dataset.kept import SAME_TIME_SECONDS
from tasks.dataset.publish import publish, remove_videos
from tasks.dataset.rows import damaged_shards
from tasks.dataset.snapshot import StoredClip, StoredVideo, WrittenShard
from tasks.dataset.tables import FRAMES_TABLE
from tasks.dataset.writer import Outbox, VideoLabel, write_video
from tasks.footage.frames import DecodeOptions, Frame, iterate_frames, probe
from tasks.footage.identity import check_source
from tasks.footage.search import FootageItem
from tasks.ingest.outcome import VideoOutcome
from tasks.ingest.rows import StaleRowsError, copied_rows, frame_rows
from tasks.ingest.worker import IngestJob, estimator_of, rebuild_pool
from tasks.storage.location import location
from tasks.storage.retries import with_retries

_logger = logging.getLogger(__name__)


@dataclass(frozen=True, kw_only=True)
class DamagedVideo:
    """A stored video and the paths of its damaged shards."""

    video: StoredVideo
    paths: frozenset[str]


def find_damaged(dataset_uri: str, *, read_only: bool = False) -> list[DamagedVideo]:
    """Return the videos of the newest version that have a missing, truncated or altered shard."""
    videos = present_videos(dataset_uri)
    published = ((shard, video.published_ms) for video in videos for shard in video.shards)
    paths = damaged_shards(location(dataset_uri) / FRAMES_TABLE, published, read_only=read_only) if videos else set()
    found = ((video, frozenset(shard.path for shard in video.shards if shard.path in paths)) for video in videos)
    return [DamagedVideo(video=video, paths=own) for video, own in found if own]


def repair_videos(dataset_uri: str, settings: Settings, weights: str | None, *, prune: bool) -> list[VideoOutcome]:
    """Rebuild all damaged videos. With ``prune``, those whose footage is gone are removed.

    Raises DatasetError for such a video otherwise, after the others are rebuilt.
    """
    outcomes: list[VideoOutcome] = []
    lost: list[tuple[DamagedVideo, str]] = []

    def take(result: PoolResult[DamagedVideo]) -> None:
        video = result.item.video
        if isinstance(result.error, GwmError):
            raise result.error
        if result.status != "done":
            raise StorageError(f"rebuilding {video.clip} from {video.source} failed: {result.error}; ingest again")
        if isinstance(result.value, str):
            lost.append((result.item, result.value))
            return
        publish(dataset_uri, result.value, replaced=[video])
        outcome = _outcome(video, "damaged: rebuilt from its source")
        outcomes.append(replace(outcome, num_frames=video.num_frames, num_bytes=video.num_bytes))

    if damaged := with_retries(lambda: find_damaged(dataset_uri)):
        videos = [each.video for each in damaged]
        _logger.warning("rebuilding the damaged shards of %s", describe_all([video.clip for video in videos]))
        writes = {"the dataset": dataset_uri}
        with rebuild_pool(videos, dataset_uri, settings, weights) as (job, share):
            run_pool(RepairWorker, (job,), damaged, resources=share, on_result=take, writes=writes)
    if lost and not prune:
        raise DatasetError(_explain_loss(lost, dataset_uri))
    if lost:
        remove_videos(dataset_uri, [each.video for each, _ in lost])
    removed = (replace(_outcome(each.video, f"damaged: removed, as {why}"), status="removed") for each, why in lost)
    return [*outcomes, *removed]


def _outcome(video: StoredVideo, explanation: str) -> VideoOutcome:
    return VideoOutcome(
        source=video.source, clip=video.clip, status="ingested", reason="damaged", explanation=explanation
    )


def _explain_loss(lost: list[tuple[DamagedVideo, str]], dataset_uri: str) -> str:
    listed = describe_all([f"{min(each.paths)} of {each.video.source}, as {why}" for each, why in lost])
    command = shlex.join(
        ["gwm", "ingest", lost[0][0].video.source, "--dataset", dataset_uri, "--keep-recipe", "--prune"]
    )
    return (
        f"{dataset_uri} has damaged shards that can not be rebuilt: {listed}. Restore the shards or their footage, "
        f"ingest it from its new place, or remove these videos from the dataset by `{command}`"
    )


class RepairWorker:
    """An actor that writes the shards of one damaged video at a time. Each has its own recipe."""

    def __init__(self, job: IngestJob) -> None:
        use_threads(job.num_threads)
        self._job = job

    def run(self, damaged: DamagedVideo) -> list[WrittenShard] | str:
        """Return all shards of the video, or why its footage does not give them."""
        video = damaged.video
        source = check_source(video.source, video.video_id)
        if source.item is None or source.state != "same":
            return f"the footage {'is gone' if source.item is None else 'has changed'}"
        try:
            return self._write(damaged, source.item)
        except (FootageError, StaleRowsError) as error:
            return f"the footage does not give the stored frames ({error})"

    def _write(self, damaged: DamagedVideo, item: FootageItem) -> list[WrittenShard]:
        video = damaged.video
        uri = self._job.dataset_uri
        estimator = estimator_of(replace(self._job, recipe=video.recipe))
        shards: list[WrittenShard] = []
        with Outbox() as outbox:
            for clip, frames in _stored_clips(video, item, clip_times(uri, video), self._job.limits):
                if any(shard.path in damaged.paths for shard in clip.shards):
                    rows = frame_rows(estimator, frames, video.recipe)
                else:
                    rows = copied_rows(location(uri) / FRAMES_TABLE, clip)
                label = VideoLabel(
                    video_id=video.video_id, recipe=video.recipe, clip=video.clip, source=video.source, shot=clip.shot
                )
                shards += write_video(uri, label, rows, outbox=outbox)
            if (num_frames := sum(shard.num_rows for shard in shards)) != video.num_frames:
                raise StaleRowsError(f"{num_frames} frames, expected {video.num_frames}")
            outbox.flush()
        return shards


def _stored_clips(
    video: StoredVideo, item: FootageItem, times: Mapping[int, tuple[float, float]], limits: DecodeLimits
) -> Iterator[tuple[StoredClip, Iterator[Frame]]]:
    """Yield each clip with its decoded frames. ``times`` has the seconds of each shot's first and last frame."""
    frames: Iterator[Frame] = iterate_frames(item, stored_options(video, item, list(times.values()), limits), limits)
    for number, clip in enumerate(video.clips):
        if clip.shot != number:  # an earlier shot was left out as a near-duplicate
            if clip.shot not in times:
                raise StaleRowsError(f"the start of shot {clip.shot} was not recorded")
            frames = from_time(frames, times[clip.shot][0])
        own = islice(frames, clip.num_frames)
        yield clip, own
        deque(own, maxlen=0)


def stored_options(
    video: StoredVideo, item: FootageItem, times: Iterable[tuple[float, float]], limits: DecodeLimits
) -> DecodeOptions:
    """Return how the ingest decoded a video whose clips span ``times``. Earlier releases left its pixels oblong."""
    options = DecodeOptions(fps=video.recipe.fps, max_side=video.recipe.max_side)
    if item.kind != "video":
        return options
    header = probe(item, limits)
    if scaled_size(header.height, header.width, options.max_side) != (video.height, video.width):
        options = replace(options, pixel_aspect=header.stretch)
    spans = times if video.recipe.excerpt_budget else ()
    return replace(options, spans=tuple((first, last + SAME_TIME_SECONDS) for first, last in spans))


def from_time(frames: Iterator[Frame], seconds: float) -> Iterator[Frame]:
    """Skip the frames before a time."""
    return dropwhile(lambda frame: frame.time_seconds < seconds - SAME_TIME_SECONDS, frames)
