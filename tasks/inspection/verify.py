"""Check a dataset: every shard against the log, and a sample of videos against their footage.

::

    all shards        of frames and masks exist, match the hash in their names, and hold the rows in the log
    sampled videos    decoded again by their recipe; frames, masks and optical flow are compared

The sample depends only on the seed and the identity of the videos: every machine takes the same one, and a larger
sample contains the smaller one.
"""

from __future__ import annotations

import hashlib
import math
import re
import time
from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial

from tasks.base.errors import GwmError, InputError
from tasks.base.settings import Settings
from tasks.compute.cluster import resources
from tasks.compute.pool import pool_session, run_pool
from tasks.compute.scheduler import PoolResult
from tasks.dataset.clips import read_clips
from tasks.dataset.masks import read_masks
from tasks.dataset.snapshot import DatasetSnapshot, StoredVideo
from tasks.ingest.worker import is_small_job, needs_of
from tasks.inspection.rebuild import RebuildJob, RebuildWorker, VideoCheck, VideoToRebuild
from tasks.inspection.shards import Problem, check_shards
from tasks.inspection.visit import Progress, no_progress, visit

_SAMPLE = re.compile(r"(?P<number>\d+(?:\.\d+)?)\s*(?P<percent>%?)")


@dataclass(frozen=True, kw_only=True)
class VerifyReport:
    """What was checked and what differs.

    Attributes:
        num_compared: Videos that were rebuilt, with ``num_frames`` frames in all.
        num_equal: Frames whose image is bit-identical.
        max_flow_px: The largest difference in optical flow.
        not_compared: Sampled videos whose footage is gone; they do not count as problems.
    """

    uri: str
    version: int
    num_shards: int
    num_bytes: int
    num_sampled: int
    num_compared: int
    num_frames: int
    num_equal: int
    max_flow_px: float
    problems: tuple[Problem, ...]
    not_compared: tuple[Problem, ...]
    seconds: float

    @property
    def is_sound(self) -> bool:
        """Whether nothing differs, and at least one video of the sample could be compared."""
        return not self.problems and (self.num_compared > 0 or self.num_sampled == 0)


def verify_dataset(
    snapshot: DatasetSnapshot,
    settings: Settings,
    *,
    sample: str = "1%",
    seed: int = 0,
    weights: str | None = None,
    on_progress: Progress = no_progress,
) -> VerifyReport:
    """Check all shards of a version, and rebuild a sample of its videos in Ray actors.

    ``sample`` is a percentage such as 1% or a number of videos; only videos with intact shards are sampled. ``weights``
    locates custom flow weights; raises WeightsError if they are not those of the recipe.
    """
    started = time.monotonic()
    size = sample_size(sample, len(snapshot.videos))
    found = list(visit(partial(check_shards, snapshot.frames), snapshot.videos, on_progress, lambda video: video.clip))
    latest = {video.source: video for video in sorted(snapshot.videos, key=lambda video: video.published_ms)}
    sound = [video for video, problems in zip(snapshot.videos, found, strict=True) if not problems]
    sound = [video for video in sound if latest[video.source] is video]  # the others' names were reused
    checks = _rebuild(snapshot, choose_sample(sound, size, seed), settings, weights, on_progress)
    clips = {clip.key: clip for clip in snapshot.clips}
    masks = [each.of(clips[each.clip]) for each in read_masks(snapshot.uri) if each.clip in clips]
    of_masks = list(visit(partial(check_shards, snapshot.mask_folder), masks, on_progress, lambda clip: clip.clip))
    shards = [shard for video in snapshot.videos for shard in video.shards]
    shards += [shard for clip in masks for shard in clip.shards]
    different = [problem for check in checks for problem in check.problems]
    return VerifyReport(
        uri=snapshot.uri,
        version=snapshot.version,
        num_shards=len(shards),
        num_bytes=sum(shard.num_bytes for shard in shards),
        num_sampled=len(checks),
        num_compared=sum(check.num_frames > 0 for check in checks),
        num_frames=sum(check.num_frames for check in checks),
        num_equal=sum(check.num_equal for check in checks),
        max_flow_px=max((check.max_flow_px for check in checks), default=0.0),
        problems=(*sum([*found, *of_masks], ()), *(problem for problem in different if problem.kind != "source_gone")),
        not_compared=tuple(problem for problem in different if problem.kind == "source_gone"),
        seconds=time.monotonic() - started,
    )


def sample_size(sample: str, num_videos: int) -> int:
    """Return how many videos ``1%`` or ``20`` stand for, rounded up. Raises InputError for anything else."""
    found = _SAMPLE.fullmatch(sample.strip())
    number = float(found["number"]) if found else math.nan
    if found and found["percent"] and number <= 100:
        return math.ceil(num_videos * number / 100)
    if found and not found["percent"] and number.is_integer():
        return min(int(number), num_videos)
    raise InputError(f"sample {sample!r}: expected a percentage such as 1% (at most 100%), or a number of videos")


def choose_sample(videos: Sequence[StoredVideo], size: int, seed: int) -> list[StoredVideo]:
    """Choose ``size`` videos at random; their order does not matter."""

    def sort_key(video: StoredVideo) -> bytes:
        return hashlib.sha256(f"{seed} {video.video_id} {video.recipe_hash}".encode()).digest()

    return sorted(videos, key=sort_key)[:size]


def left_out_shots(uri: str, videos: Sequence[StoredVideo]) -> dict[str, frozenset[int]]:
    """Return, by video, the shots that ingest skipped as duplicates of other clips.

    The clips table records them per recipe. A recipe that needs no decoding copies only the stored shots and records
    nothing about the others, so a shot skipped under any recipe counts, unless the video's current recipe kept it.
    """
    recipes = {video.video_id: video.recipe_hash for video in videos}
    left_out: dict[str, set[int]] = {video_id: set() for video_id in recipes}
    kept: dict[str, set[int]] = {video_id: set() for video_id in recipes}
    for row in read_clips(uri, ["video_id", "recipe_hash", "shot", "kept"]).to_pylist():
        if not row["kept"] and row["video_id"] in recipes:
            left_out[row["video_id"]].add(row["shot"])
        elif row["recipe_hash"] == recipes.get(row["video_id"]):
            kept[row["video_id"]].add(row["shot"])
    return {video_id: frozenset(shots - kept[video_id]) for video_id, shots in left_out.items()}


def _rebuild(
    snapshot: DatasetSnapshot,
    videos: Sequence[StoredVideo],
    settings: Settings,
    weights: str | None,
    on_progress: Progress,
) -> list[VideoCheck]:
    checks: list[VideoCheck] = []

    def on_result(result: PoolResult[VideoToRebuild]) -> None:
        checks.append(_check_of(result))
        on_progress(len(checks), len(videos), result.item.video.clip)

    if videos:
        left_out = left_out_shots(snapshot.uri, videos)
        items = [VideoToRebuild(video=video, left_out=left_out[video.video_id]) for video in videos]
        if is_small_job(((video.recipe, video.num_frames * video.width * video.height) for video in videos), settings):
            settings = settings.model_copy(update={"ingest_actors": 0})
        with pool_session(settings):
            share = resources(needs_of(video.recipe for video in videos), len(videos), settings)
            job = RebuildJob(
                dataset_uri=snapshot.uri,
                weights=weights,
                device=share.device,
                num_threads=share.num_threads,
                limits=settings.decode,
            )
            reads = {"the dataset": [snapshot.uri], "the footage": [video.source for video in videos]}
            run_pool(RebuildWorker, (job,), items, resources=share, on_result=on_result, reads=reads)
    return checks


def _check_of(result: PoolResult[VideoToRebuild]) -> VideoCheck:
    """Return the result of a video, or a problem if its process died. Raises errors that would affect every video."""
    if result.status == "done":
        check: VideoCheck = result.value
        return check
    if isinstance(result.error, GwmError):
        raise result.error
    detail = f"decoding it again crashed the process {result.attempts} times: {result.error}"
    video = result.item.video
    return VideoCheck(problems=(Problem(kind="source_rejected", clip=video.clip, place=video.source, detail=detail),))
