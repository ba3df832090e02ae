"""Check a dataset: every shard against the log, and a sample of videos against their footage.

All shards of frames and masks must exist, match the hash in their names, and hold the rows in the log. The writer
validated every shard before publishing it, so the hash proves the content, and only the key columns are read.

The sampled videos are decoded again by their recipe, and compared with the stored rows:

- The number of frames, their sizes, their timestamps and every pixel of their annotations must be equal.
- Images may differ by MAX_MEAN_DIFFERENCE, since other builds of FFmpeg and libjpeg round colours differently.
- Optical flow may differ by MAX_FLOW_DIFFERENCE_PX in every component of every pixel.

The sample depends only on the seed and the identity of the videos: every machine takes the same one, and a larger
sample contains the smaller one.
"""

from __future__ import annotations

import hashlib
import math
import re
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field, replace
from functools import cache, partial
from itertools import islice, zip_longest
from typing import Literal

import cv2
import numpy as np

from tasks.base.errors import DatasetError, FootageError, GwmError, InputError, StorageError
from tasks.base.progress import OnProgress, no_progress, visit
from tasks.base.settings import Settings
from tasks.base.text import plural
from tasks.compute.allocation import use_threads
from tasks.compute.pool import run_pool
from tasks.compute.scheduler import PoolResult
from tasks.dataset.clips import read_clips
from tasks.dataset.flow_codec import decode_flow
from tasks.dataset.kept import SAME_TIME_SECONDS
from tasks.dataset.masks import read_masks
from tasks.dataset.rows import StoredRow, read_rows, read_shard_rows, report_damage, time_range
from tasks.dataset.schema import STEPS_PER_PIXEL, flow_column
from tasks.dataset.snapshot import DatasetSnapshot, StoredFootage, StoredShard, StoredVideo, matches_name
from tasks.dataset.tables import FRAMES_TABLE
from tasks.dataset.writer import FrameRow
from tasks.footage.frames import Frame, iterate_frames
from tasks.footage.identity import check_source
from tasks.footage.search import FootageItem
from tasks.ingest.repair import from_time, stored_options
from tasks.ingest.rows import frame_rows
from tasks.ingest.worker import IngestJob, estimator_of, rebuild_pool
from tasks.storage.hashing import read_digest
from tasks.storage.location import Location, location

MAX_FLOW_DIFFERENCE_PX = 1 / STEPS_PER_PIXEL
"""One quantisation step of stored flow: nearly equal values may be rounded to neighbouring steps."""

MAX_MEAN_DIFFERENCE = 1.0
"""Tolerated mean absolute difference of two images, in grey levels of 255."""

_COLUMNS = ("time_seconds", "width", "height", "jpeg", "annotation")
_SAMPLE = re.compile(r"(?P<number>\d+(?:\.\d+)?)\s*(?P<percent>%?)")

ProblemKind = Literal[
    "shard_missing",  # the log names a file that does not exist
    "shard_bytes",  # its bytes do not hash to its name
    "shard_unreadable",  # it is not Parquet, or can not be read
    "shard_rows",  # it holds other rows than the log says
    "source_gone",  # the footage is no longer there, so nothing can be compared
    "source_changed",  # the file at that URI has different content now
    "source_rejected",  # the same file can not be decoded any more
    "frames",  # decoding gives another number of frames, other times or sizes
    "pictures",
    "annotations",
    "flow",  # optical flow differs by more than the tolerance
]


@dataclass(frozen=True, kw_only=True)
class Problem:
    """A failed check. ``place`` is the URI of the shard or of the footage."""

    kind: ProblemKind
    clip: str
    place: str
    detail: str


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
    on_progress: OnProgress = no_progress,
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


def check_shards(folder: Location, video: StoredFootage) -> tuple[Problem, ...]:
    """Check all shards of a video, or of a clip's masks; return at most one problem per shard."""
    found = [(folder / shard.path, _fault(folder / shard.path, video, shard)) for shard in video.shards]
    return tuple(
        Problem(kind=fault[0], clip=video.clip, place=place.uri, detail=fault[1]) for place, fault in found if fault
    )


def _fault(place: Location, video: StoredFootage, shard: StoredShard) -> tuple[ProblemKind, str] | None:
    try:
        if not place.exists():
            return "shard_missing", "the log names it, but there is no such file"
        with place.open_input() as stream:
            digest, num_bytes = read_digest(stream)
        if num_bytes != shard.num_bytes:
            return "shard_bytes", f"{num_bytes} bytes, the log says {shard.num_bytes}"
        if not matches_name(place, digest.hex()):
            report_damage(place)  # its size and its time may be unchanged
            return "shard_bytes", f"its SHA-256 is {digest.hex()}, which does not match its name"
        rows = [tuple(row.values()) for row in read_shard_rows(place, ("video_id", "recipe_hash", "frame_index"))]
    except (StorageError, DatasetError, OSError) as error:
        return "shard_unreadable", str(error)
    if len(rows) != shard.num_rows:
        return "shard_rows", f"{plural(len(rows), 'row')}, the log says {shard.num_rows}"
    for number, row in enumerate(rows):
        expected = (video.video_id, video.recipe_hash, shard.first_frame + number)
        if row != expected:
            return "shard_rows", f"row {number} is {row}, the log says {expected} (video, recipe, frame)"
    return None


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
    on_progress: OnProgress,
) -> list[VideoCheck]:
    checks: list[VideoCheck] = []

    def on_result(result: PoolResult[VideoToRebuild]) -> None:
        video = result.item.video
        if isinstance(result.error, GwmError):  # it would affect every video
            raise result.error
        crash = f"decoding it again crashed the process {result.attempts} times: {result.error}"
        checks.append(result.value if result.status == "done" else _one_problem(video, "source_rejected", crash))
        on_progress(len(checks), len(videos), video.clip)

    if videos:
        left_out = left_out_shots(snapshot.uri, videos)
        items = [VideoToRebuild(video=video, left_out=left_out[video.video_id]) for video in videos]
        reads = {"the dataset": [snapshot.uri], "the footage": [video.source for video in videos]}
        with rebuild_pool(videos, snapshot.uri, settings, weights) as (job, share):
            run_pool(RebuildWorker, (job,), items, resources=share, on_result=on_result, reads=reads)
    return checks


@dataclass(frozen=True, kw_only=True)
class VideoToRebuild:
    """A stored video. ``left_out`` holds the indices of its shots that ingest skipped as duplicates."""

    video: StoredVideo
    left_out: frozenset[int] = frozenset()


@dataclass(kw_only=True)
class VideoCheck:
    """The comparison of one video's stored and rebuilt rows.

    Attributes:
        num_equal: Frames whose image is bit-identical.
        differences: For each kind of difference, the number of such frames and the first as an example.
    """

    problems: tuple[Problem, ...] = ()
    num_frames: int = 0
    num_equal: int = 0
    max_flow_px: float = 0.0
    differences: dict[ProblemKind, tuple[int, str]] = field(default_factory=dict)

    def add(self, stored: StoredRow | None, made: FrameRow | None) -> None:
        """Compare one frame; None stands for a missing row."""
        found = dict(reversed(list(self._differences(stored, made))))  # one of each kind, the first
        for kind, detail in found.items():
            count, example = self.differences.get(kind, (0, f"frame {self.num_frames}: {detail}"))
            self.differences[kind] = count + 1, example
        self.num_frames += 1

    def _differences(self, stored: StoredRow | None, made: FrameRow | None) -> Iterator[tuple[ProblemKind, str]]:
        if stored is None or made is None:
            yield "frames", "not stored" if stored is None else "stored, but not in the footage"
            return
        if abs(stored["time_seconds"] - made.time_seconds) > SAME_TIME_SECONDS:
            yield "frames", f"stored at {stored['time_seconds']} s, now at {made.time_seconds} s"
        if (stored["width"], stored["height"]) != (made.width, made.height):
            yield "frames", f"stored as {stored['width']}x{stored['height']}, now {made.width}x{made.height}"
        self.num_equal += stored["jpeg"] == made.jpeg
        if (difference := _difference(stored["jpeg"], made.jpeg)) > MAX_MEAN_DIFFERENCE:
            yield "pictures", f"{difference:.2f} grey levels off on average"
        if _difference(stored["annotation"], made.annotation) > 0:
            yield "annotations", "pixels differ"
        for gap, flow in made.flows.items():
            difference = _flow_difference(stored[flow_column(gap)], flow)
            if difference < math.inf:
                self.max_flow_px = max(self.max_flow_px, difference)
            if difference > MAX_FLOW_DIFFERENCE_PX:
                yield "flow", f"gap {gap}: up to {difference:.3f} px off"


class RebuildWorker:
    """Rebuilds one video after another, in a process of its own."""

    def __init__(self, job: IngestJob) -> None:
        use_threads(job.num_threads)
        self._job = job
        self._estimator = cache(lambda recipe: estimator_of(replace(job, recipe=recipe)))  # a dataset has few recipes

    def run(self, wanted: VideoToRebuild) -> VideoCheck:
        """Rebuild the rows of a stored video and compare them. Raises WeightsError if the flow weights differ."""
        video = wanted.video
        source = check_source(video.source, video.video_id)
        if source.item is None:
            return _one_problem(video, "source_gone", source.detail)
        if source.state == "changed":
            return _one_problem(video, "source_changed", source.detail)
        check = VideoCheck()
        try:
            for stored, made in self._rows(wanted, source.item):
                check.add(stored, made)
        except FootageError as error:
            return _one_problem(video, "source_rejected", f"the file is unchanged, but decoding it fails now: {error}")
        except DatasetError as error:
            return _one_problem(video, "shard_unreadable", str(error))
        for kind, (count, example) in check.differences.items():
            detail = f"{count} of {plural(check.num_frames, 'frame')} differ, first {example}"
            check.problems += (Problem(kind=kind, clip=video.clip, place=video.source, detail=detail),)
        return check

    def _rows(self, wanted: VideoToRebuild, item: FootageItem) -> Iterator[tuple[StoredRow | None, FrameRow | None]]:
        """Yield pairs of a stored and a rebuilt row; None where one side has no such row."""
        video = wanted.video
        recipe = video.recipe
        columns = (*_COLUMNS, *(flow_column(gap) for gap in recipe.gaps))
        folder = location(self._job.dataset_uri) / FRAMES_TABLE
        options = stored_options(video, item, (time_range(folder, clip) for clip in video.clips), self._job.limits)
        frames: Iterator[Frame] = iterate_frames(item, options, self._job.limits)
        estimator = self._estimator(recipe)
        # Split at the stored shot boundaries: the release that ingested the video may have detected other cuts.
        for clip in video.clips:
            if clip.shot - 1 in wanted.left_out:
                (first,) = read_rows(folder, clip, ["time_seconds"], frames=[0])
                frames = from_time(frames, first["time_seconds"])
            rebuilt = frame_rows(estimator, islice(frames, clip.num_frames), recipe)
            yield from zip_longest(read_rows(folder, clip, columns), rebuilt)
        if video.clips[-1].shot + 1 not in wanted.left_out:
            yield from ((None, row) for row in frame_rows(estimator, frames, recipe))


def _one_problem(video: StoredVideo, kind: ProblemKind, detail: str) -> VideoCheck:
    return VideoCheck(problems=(Problem(kind=kind, clip=video.clip, place=video.source, detail=detail),))


def _difference(stored: bytes | None, made: bytes | None) -> float:
    """Mean absolute difference of two encoded images in grey levels; infinite when they can not be compared."""
    if stored == made:
        return 0.0
    if stored is None or made is None:
        return math.inf
    before, after = (cv2.imdecode(np.frombuffer(data, np.uint8), cv2.IMREAD_UNCHANGED) for data in (stored, made))
    if before is None or after is None or before.shape != after.shape:
        return math.inf
    return float(cv2.absdiff(before, after).mean())


def _flow_difference(stored: bytes | None, made: bytes | None) -> float:
    """Largest difference of two encoded flow fields in pixels; infinite when they can not be compared."""
    if stored == made:
        return 0.0
    if stored is None or made is None:
        return math.inf
    before = decode_flow(stored)
    after = decode_flow(made)
    return float(np.abs(before - after).max()) if before.shape == after.shape else math.inf
