"""Estimate the cost of an ingest, or of other work on footage, by processing a small sample of it.

The sample gives the time and bytes per pixel, which are multiplied by the pixel count of all videos. The reported range
runs from the cheapest to the most expensive sampled video; it is not a confidence interval. Videos whose stored optical
flow can be reused are sampled separately, because copying costs almost nothing.
"""

from __future__ import annotations

import math
import tempfile
import time
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from itertools import islice
from typing import Protocol, TypeVar

from model.masks.resize import scaled_size
from model.threads import mapped
from tasks.base.errors import FootageError, InputError
from tasks.base.progress import OnProgress, no_progress
from tasks.base.settings import Settings
from tasks.base.text import clock_time
from tasks.compute.pool import run_pool
from tasks.compute.scheduler import PoolResult
from tasks.dataset.recipe import Recipe
from tasks.dataset.writer import FrameRow, Outbox, write_video
from tasks.decoding.channel import VideoInfo
from tasks.footage.frames import DecodeOptions, probe
from tasks.footage.search import FootageItem
from tasks.ingest.excerpts import EXCERPT_SECONDS, excerpt_budget, is_short, max_excerpts
from tasks.ingest.plan import IngestPlan, PlannedVideo
from tasks.ingest.recipes import recipe_for
from tasks.ingest.reuse import copied_gaps, find_stored
from tasks.ingest.rows import StaleRowsError
from tasks.ingest.worker import IngestJob, IngestWorker, ingest_pool, is_small_job

SAMPLE_PERCENT = 1.0
MIN_SAMPLES = 3
MAX_SAMPLES = 8
"""Three videos are enough to show a spread; a cap of eight keeps the plan for a million videos within minutes."""

SAMPLE_FRAMES = 48
"""Frames processed per sampled video, about two seconds of footage."""

_MAX_SMALL_VIDEOS = 32  # the headers of more are not read before Ray starts
_JPEG_BYTES_PER_PIXEL = 0.2  # typical of 1080p video, like the next
_FLOW_BYTES_PER_PIXEL = 0.3
_THREADS = 4  # reading headers is I/O-bound
_PER_VIDEO_ERRORS = (FootageError, InputError, StaleRowsError)


class PlannedClip(Protocol):
    """A clip in a plan, either of an ingest or of a segmentation."""

    @property
    def item(self) -> FootageItem:
        """The footage to decode."""

    @property
    def source(self) -> str:
        """The URI of the footage."""


AnyClip = TypeVar("AnyClip", bound=PlannedClip)


@dataclass(frozen=True, kw_only=True)
class ExpectedSize:
    """The expected size of a video, according to its header.

    Attributes:
        num_frames: None if the header does not give it.
        num_pixels: Pixels per frame.
        seconds: Duration of the footage.
        kept: What is kept of a long video; ``num_frames`` is then an upper bound.
        problem: Why the video cannot be opened; the other fields are then zero or None.
    """

    num_frames: int | None = None
    num_pixels: int = 0
    seconds: float | None = None
    kept: str | None = None
    problem: str | None = None

    @property
    def work(self) -> int:
        """The total pixel count, to which the cost of decoding, optical flow and storage is proportional."""
        return (self.num_frames or 0) * self.num_pixels


@dataclass(frozen=True, kw_only=True)
class CostSample:
    """The measured cost of the first frames of one video; ``num_pixels`` is the total over these frames.

    In an ingest the first frame includes the start-up time, so it is counted only in ``num_frames``. A long video
    is scanned whole: ``kept`` describes its excerpts, and ``seconds`` includes these frames' part of the scan.
    """

    num_frames: int
    num_pixels: int
    seconds: float
    num_bytes: int
    kept: str | None = None


Samples = dict[str, CostSample | str]
"""The measurement of each sampled video, or why it failed, by source."""


@dataclass(frozen=True, kw_only=True)
class Range:
    """An expected value, and its extrapolations from the cheapest and the most expensive sampled video."""

    low: float = 0.0
    expected: float = 0.0
    high: float = 0.0

    def __add__(self, other: Range) -> Range:
        return Range(low=self.low + other.low, expected=self.expected + other.expected, high=self.high + other.high)


@dataclass(frozen=True, kw_only=True)
class Cost:
    """The expected cost of processing many videos.

    Attributes:
        worker_seconds: Total time over all workers; ``num_workers`` of them will run in parallel.
        num_unknown: Videos not included, because their length is unknown or no sample of their group succeeded.
        problems: Errors of the samples that could not be processed.
        kept: The excerpts of the sampled videos, by source.
    """

    worker_seconds: Range
    stored_bytes: Range
    num_workers: int
    num_samples: int
    num_sampled_frames: int
    num_videos: int
    num_unknown: int
    problems: tuple[str, ...]
    kept: Mapping[str, str]


def read_headers(
    videos: Sequence[PlannedClip], recipe: Recipe | DecodeOptions, on_progress: OnProgress = no_progress
) -> Mapping[str, ExpectedSize]:
    """Read the header of every video and return the results by source.

    ``on_progress`` is called with the number of videos read so far and their total.
    """
    footage: dict[str, ExpectedSize] = {}
    for video, found in zip(videos, mapped(partial(_read, recipe=recipe), videos, _THREADS), strict=True):
        footage[video.source] = found
        on_progress(len(footage), len(videos))
    return footage


def _read(video: PlannedClip, recipe: Recipe | DecodeOptions) -> ExpectedSize:
    try:
        whole = rows_of(probe(video.item, recipe.limits() if isinstance(recipe, DecodeOptions) else None), recipe)
    except FootageError as error:
        return ExpectedSize(problem=str(error))
    budget = excerpt_budget(video.item, recipe) if isinstance(recipe, Recipe) else None
    if not (budget and whole.seconds and whole.num_frames) or is_short(whole.seconds):
        return whole
    min_frames = video.min_frames if isinstance(video, PlannedVideo) else 0
    min_seconds = whole.seconds * min(1, min_frames / whole.num_frames)
    seconds = max(EXCERPT_SECONDS * max_excerpts(whole.seconds, budget), min_seconds)
    kept = f"keeps at most {clock_time(seconds)} of {clock_time(whole.seconds)}"
    return replace(whole, num_frames=round(whole.num_frames * seconds / whole.seconds), kept=kept)


def rows_of(info: VideoInfo, recipe: Recipe | DecodeOptions) -> ExpectedSize:
    """Return the number and size of the frames that a video with this header will have under a recipe."""
    stretch = info.stretch if isinstance(recipe, Recipe) else 1
    height, width = scaled_size(info.height, round(info.width * stretch), recipe.max_side)
    seconds = info.duration_seconds
    num_frames = info.num_frames
    if info.frame_rate:
        seconds = num_frames / info.frame_rate if seconds is None and num_frames is not None else seconds
        num_frames = round(seconds * info.frame_rate) if num_frames is None and seconds is not None else num_frames
    if recipe.fps is not None and seconds is not None:
        kept = math.ceil(seconds * recipe.fps)
        num_frames = kept if num_frames is None else min(num_frames, kept)
    return ExpectedSize(num_frames=num_frames, num_pixels=height * width, seconds=seconds)


def settings_for(videos: Sequence[PlannedClip], recipe: Recipe, settings: Settings) -> Settings:
    """Return ``settings``, changed to ingest without Ray if the headers of the videos announce little work."""

    def work(video: PlannedClip) -> tuple[Recipe, float]:
        found = _read(video, DecodeOptions())  # all frames are decoded at their full size, whatever the recipe keeps
        is_unknown = found.num_frames is None and not found.problem
        return recipe_for(video.source, recipe), math.inf if is_unknown else found.work

    is_small = len(videos) <= _MAX_SMALL_VIDEOS and is_small_job(map(work, videos), settings)
    return settings.model_copy(update={"ingest_actors": 0}) if is_small else settings


def size_notice(videos: Sequence[PlannedVideo], recipe: Recipe) -> str | None:
    """Return a warning if the headers of a sample of the videos announce gigabytes that excerpts would save."""
    videos = [video for video in videos if video.wanted.num_bytes]
    if recipe.excerpt_budget or not videos:
        return None
    sample = videos[:: math.ceil(len(videos) / MAX_SAMPLES)]
    num_pixels = sum(_read(video, recipe).work for video in sample) * len(videos) / len(sample)
    num_bytes = num_pixels * (_JPEG_BYTES_PER_PIXEL + len(recipe.gaps) * _FLOW_BYTES_PER_PIXEL / recipe.flow_stride)
    if num_bytes < 1e9:
        return None
    return (
        f"this ingest keeps every frame, and may write about {num_bytes / 1e9:.0f} GB; --excerpts stores only what "
        "training needs, and gwm plan measures the size of either"
    )


class SampleWorker:
    """An actor that ingests the first frames of a video to measure the cost."""

    def __init__(self, job: IngestJob) -> None:
        self._recipe = job.recipe
        self._worker = IngestWorker(job)

    def run(self, video: PlannedVideo) -> CostSample:
        """Write the first rows of a video into a temporary folder. Raises FootageError."""
        sizes: list[tuple[int, int]] = []
        stored = find_stored(video, self._recipe)
        before_scan = time.perf_counter()
        video = replace(video, excerpts=self._worker.scan(video, stored))
        scan_seconds = time.perf_counter() - before_scan
        started = 0.0

        def counted(rows: Iterator[FrameRow]) -> Iterator[FrameRow]:
            nonlocal started
            for row in islice(rows, SAMPLE_FRAMES - len(sizes)):
                yield row  # resumes once the row has been written
                started = started or time.perf_counter()
                sizes.append((row.width * row.height, _row_bytes(row)))

        with tempfile.TemporaryDirectory(prefix="gwm-plan-") as folder, Outbox() as outbox:
            for label, rows, _ in self._worker.clips(video, stored):
                write_video(folder, label, counted(rows), outbox=outbox)
                if len(sizes) == SAMPLE_FRAMES:
                    break
        pixels = sum(num_pixels for num_pixels, _ in sizes[1:])
        num_bytes = sum(size for _, size in sizes[1:])
        seconds = time.perf_counter() - started
        if video.excerpts:
            seconds += scan_seconds * pixels / (_read(video, self._recipe).work or 1)
        kept = str(video.excerpts) if video.excerpts else None
        return CostSample(num_frames=len(sizes), num_pixels=pixels, seconds=seconds, num_bytes=num_bytes, kept=kept)


def _row_bytes(row: FrameRow) -> int:
    """Return the size of a row's images and optical flow, which make up nearly all of a shard."""
    return len(row.jpeg) + len(row.annotation or b"") + sum(len(flow or b"") for flow in row.flows.values())


def estimate_cost(
    plan: IngestPlan,
    dataset_uri: str,
    footage: Mapping[str, ExpectedSize],
    settings: Settings,
    *,
    weights: str | None = None,
) -> Cost | None:
    """Process a sample in the same workers as the ingest, and extrapolate to all videos.

    Returns None if there is nothing to ingest, or if no sample could be processed. The estimate excludes the time to
    start processes and to upload shards.
    """

    def measure(chosen: Sequence[PlannedVideo], samples: Samples) -> int:
        def take(result: PoolResult[PlannedVideo]) -> None:
            if result.error and result.status != "died" and not isinstance(result.error, _PER_VIDEO_ERRORS):
                raise result.error
            samples[result.item.source] = result.value if result.status == "done" else str(result.error)

        fitted = settings_for(plan.to_ingest, plan.recipe, settings)
        with ingest_pool(plan, len(plan.to_ingest), dataset_uri, fitted, weights) as (job, share):
            reads = {"the footage": [video.source for video in chosen]}
            run_pool(SampleWorker, (job,), chosen, resources=share, on_result=take, reads=reads)
        return max(1, share.num_actors)

    return sampled_cost(by_kind(plan).values(), footage, measure)


def by_kind(plan: IngestPlan) -> dict[object, list[PlannedVideo]]:
    """Group the videos to ingest by their recipe and the stored data that can be copied for them."""
    kinds: dict[object, list[PlannedVideo]] = {}
    for video in plan.to_ingest:
        stored = find_stored(video, plan.recipe)
        recipe = recipe_for(video.source, plan.recipe)
        kind = recipe, stored and (stored.recipe == recipe, copied_gaps(stored.recipe, recipe))
        kinds.setdefault(kind, []).append(video)
    return kinds


def choose_samples(videos: Sequence[AnyClip], footage: Mapping[str, ExpectedSize]) -> tuple[AnyClip, ...]:
    """Choose SAMPLE_PERCENT of the readable videos, evenly spaced, but between MIN_SAMPLES and MAX_SAMPLES."""
    readable = [video for video in videos if footage[video.source].work]
    wanted = max(MIN_SAMPLES, min(MAX_SAMPLES, math.ceil(len(readable) * SAMPLE_PERCENT / 100)))
    number = min(wanted, len(readable))
    return tuple(readable[(2 * index + 1) * len(readable) // (2 * number)] for index in range(number))


def sampled_cost(
    kinds: Collection[Sequence[AnyClip]],
    footage: Mapping[str, ExpectedSize],
    measure: Callable[[Sequence[AnyClip], Samples], int],
    *,
    by_frames: bool = False,
) -> Cost | None:
    """Sum the cost over groups of videos, extrapolating each group from its own samples; None without any.

    Args:
        kinds: The groups of videos.
        footage: The headers, by source.
        measure: Processes the chosen videos, fills in their samples, and returns the number of parallel workers.
        by_frames: Extrapolate time per frame instead of per pixel. Storage is always extrapolated per pixel.
    """
    chosen = [video for videos in kinds for video in choose_samples(videos, footage)]
    results: Samples = {}
    num_workers = measure(chosen, results) if chosen else 0
    samples = {source: result for source, result in results.items() if isinstance(result, CostSample)}
    if not samples:
        return None
    seconds = stored = Range()
    num_videos = num_unknown = 0
    for videos in kinds:
        known = [video for video in videos if footage[video.source].work]
        taken = [samples[video.source] for video in known if video.source in samples]
        taken = [sample for sample in taken if sample.num_pixels]
        num_videos += len(videos)
        num_unknown += len(videos) - (len(known) if taken else 0)
        if taken:
            work = sum(footage[video.source].work for video in known)
            num_frames = sum(footage[video.source].num_frames or 0 for video in known)
            seconds += (
                _extrapolate(num_frames, [(sample.seconds, sample.num_frames) for sample in taken])
                if by_frames
                else _extrapolate(work, [(sample.seconds, sample.num_pixels) for sample in taken])
            )
            stored += _extrapolate(work, [(sample.num_bytes, sample.num_pixels) for sample in taken])
    return Cost(
        worker_seconds=seconds,
        stored_bytes=stored,
        num_workers=num_workers,
        num_samples=len(samples),
        num_sampled_frames=sum(sample.num_frames for sample in samples.values()),
        num_videos=num_videos,
        num_unknown=num_unknown,
        problems=tuple(f"{source}: {result}" for source, result in results.items() if source not in samples),
        kept={source: sample.kept for source, sample in samples.items() if sample.kept},
    )


def _extrapolate(work: int, taken: Sequence[tuple[float, int]]) -> Range:
    """Extrapolate to ``work`` pixels or frames from the pairs (cost, pixels or frames) of the samples."""
    rates = [amount / pixels for amount, pixels in taken]
    expected = sum(amount for amount, _ in taken) / sum(pixels for _, pixels in taken)
    return Range(low=work * min(rates), expected=work * expected, high=work * max(rates))
