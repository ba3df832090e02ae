"""Rebuilds the rows of a video from its footage with the stored recipe, and compares them with the stored rows.

- The number of frames, their sizes, their timestamps and every pixel of their annotations must be equal.
- Images may differ by MAX_MEAN_DIFFERENCE, since other builds of FFmpeg and libjpeg round colours differently.
- Optical flow may differ by MAX_FLOW_DIFFERENCE_PX in every component of every pixel.
"""

from __future__ import annotations

import time
from collections.abc import Iterator
from dataclasses import dataclass, field
from itertools import islice, zip_longest

import cv2
import numpy as np
from numpy.typing import NDArray

from model.optical_flow.estimator import OpticalFlowEstimator
from tasks.base.errors import DatasetError, FootageError
from tasks.base.limits import DecodeLimits
from tasks.base.text import plural
from tasks.compute.allocation import use_threads
from tasks.dataset.flow_codec import decode_flow
from tasks.dataset.kept import SAME_TIME_SECONDS
from tasks.dataset.recipe import Recipe
from tasks.dataset.rows import StoredRow, read_rows, time_range
from tasks.dataset.schema import STEPS_PER_PIXEL, flow_column
from tasks.dataset.snapshot import StoredVideo
from tasks.dataset.tables import FRAMES_TABLE
from tasks.dataset.writer import FrameRow
from tasks.footage.frames import iterate_frames
from tasks.footage.identity import check_source
from tasks.footage.search import FootageItem
from tasks.ingest.repair import from_time, stored_options
from tasks.ingest.rows import frame_rows
from tasks.ingest.worker import IngestJob, estimator_of
from tasks.inspection.shards import Problem, ProblemKind
from tasks.storage.location import location

MAX_FLOW_DIFFERENCE_PX = 1 / STEPS_PER_PIXEL
"""One quantisation step of stored flow: nearly equal values may be rounded to neighbouring steps."""

MAX_MEAN_DIFFERENCE = 1.0
"""Tolerated mean absolute difference of two images, in grey levels of 255."""

_COLUMNS = ("time_seconds", "width", "height", "jpeg", "annotation")


@dataclass(frozen=True, kw_only=True)
class RebuildJob:
    """Settings for all videos.

    ``weights`` is the path or URI of custom flow weights. ``limits`` are the decoding limits; None takes the settings'.
    """

    dataset_uri: str
    weights: str | None = None
    device: str = "cpu"
    num_threads: int = 1
    limits: DecodeLimits | None = None


@dataclass(frozen=True, kw_only=True)
class VideoToRebuild:
    """A stored video. ``left_out`` holds the indices of its shots that ingest skipped as duplicates."""

    video: StoredVideo
    left_out: frozenset[int] = frozenset()


@dataclass(kw_only=True)
class VideoCheck:
    """Result of one video: the frames compared, those with a bit-identical image, and the largest flow difference."""

    problems: tuple[Problem, ...] = ()
    num_frames: int = 0
    num_equal: int = 0
    max_flow_px: float = 0.0
    seconds: float = 0.0


class RebuildWorker:
    """Rebuilds one video after another, in a process of its own."""

    def __init__(self, job: RebuildJob) -> None:
        use_threads(job.num_threads)
        self._job = job
        self._estimators: dict[str, OpticalFlowEstimator | None] = {}  # by weights: a dataset has few recipes

    def run(self, wanted: VideoToRebuild) -> VideoCheck:
        """Rebuild the rows of a stored video and compare them. Raises WeightsError if the flow weights differ."""
        started = time.monotonic()
        video = wanted.video
        comparison = FrameDifferences()
        source = check_source(video.source, video.video_id)
        if source.item is None:
            return _one_problem(video, "source_gone", source.detail)
        if source.state == "changed":
            return _one_problem(video, "source_changed", source.detail)
        try:
            for stored, made in self._rows(wanted, source.item):
                comparison.add(stored, made)
        except FootageError as error:
            return _one_problem(video, "source_rejected", f"the file is unchanged, but decoding it fails now: {error}")
        except DatasetError as error:
            return _one_problem(video, "shard_unreadable", str(error))
        check = comparison.result
        check.seconds = time.monotonic() - started
        check.problems = tuple(
            Problem(
                kind=kind,
                clip=video.clip,
                place=video.source,
                detail=f"{count} of {plural(check.num_frames, 'frame')} differ, first {example}",
            )
            for kind, (count, example) in comparison.differences.items()
        )
        return check

    def _rows(self, wanted: VideoToRebuild, item: FootageItem) -> Iterator[tuple[StoredRow | None, FrameRow | None]]:
        """Yield pairs of a stored and a rebuilt row; None where one side has no such row."""
        video = wanted.video
        recipe = wanted.video.recipe
        columns = (*_COLUMNS, *(flow_column(gap) for gap in recipe.gaps))
        folder = location(self._job.dataset_uri) / FRAMES_TABLE
        options = stored_options(video, item, (time_range(folder, clip) for clip in video.clips), self._job.limits)
        frames = iterate_frames(item, options, self._job.limits)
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

    def _estimator(self, recipe: Recipe) -> OpticalFlowEstimator | None:
        key = f"{recipe.flow_estimator} {recipe.flow_weights_sha256}"
        job = self._job
        if key not in self._estimators:
            self._estimators[key] = estimator_of(
                IngestJob(dataset_uri=job.dataset_uri, recipe=recipe, weights=job.weights, device=job.device)
            )
        return self._estimators[key]


def _one_problem(video: StoredVideo, kind: ProblemKind, detail: str) -> VideoCheck:
    return VideoCheck(problems=(Problem(kind=kind, clip=video.clip, place=video.source, detail=detail),))


@dataclass(kw_only=True)
class FrameDifferences:
    """Counts differing frames by kind, with the first as an example."""

    result: VideoCheck = field(default_factory=VideoCheck)
    differences: dict[ProblemKind, tuple[int, str]] = field(default_factory=dict)

    def add(self, stored: StoredRow | None, made: FrameRow | None) -> None:
        """Compare one frame; None stands for a missing row."""
        found = dict(reversed(list(self._differences(stored, made))))  # one of each kind, the first
        for kind, detail in found.items():
            count, example = self.differences.get(kind, (0, f"frame {self.result.num_frames}: {detail}"))
            self.differences[kind] = count + 1, example
        self.result.num_frames += 1

    def _differences(self, stored: StoredRow | None, made: FrameRow | None) -> Iterator[tuple[ProblemKind, str]]:
        if stored is None or made is None:
            yield "frames", "not stored" if stored is None else "stored, but not in the footage"
            return
        if abs(stored["time_seconds"] - made.time_seconds) > SAME_TIME_SECONDS:
            yield "frames", f"stored at {stored['time_seconds']} s, now at {made.time_seconds} s"
        if (stored["width"], stored["height"]) != (made.width, made.height):
            yield "frames", f"stored as {stored['width']}x{stored['height']}, now {made.width}x{made.height}"
        self.result.num_equal += stored["jpeg"] == made.jpeg
        if (difference := _difference(stored["jpeg"], made.jpeg)) > MAX_MEAN_DIFFERENCE:
            yield "pictures", f"{difference:.2f} grey levels off on average"
        if _difference(stored["annotation"], made.annotation) > 0:
            yield "annotations", "pixels differ"
        for gap, flow in made.flows.items():
            difference = _flow_difference(stored[flow_column(gap)], flow)
            if difference < float("inf"):
                self.result.max_flow_px = max(self.result.max_flow_px, difference)
            if difference > MAX_FLOW_DIFFERENCE_PX:
                yield "flow", f"gap {gap}: up to {difference:.3f} px off"


def _difference(stored: bytes | None, made: bytes | None) -> float:
    """Mean absolute difference of two encoded images in grey levels; infinite when they can not be compared."""
    if stored == made:
        return 0.0
    if stored is None or made is None:
        return float("inf")
    before, after = (_decoded(data) for data in (stored, made))
    if before is None or after is None or before.shape != after.shape:
        return float("inf")
    return float(cv2.absdiff(before, after).mean())


def _decoded(data: bytes) -> NDArray[np.uint8] | None:
    picture: NDArray[np.uint8] | None = cv2.imdecode(np.frombuffer(data, np.uint8), cv2.IMREAD_UNCHANGED)
    return picture


def _flow_difference(stored: bytes | None, made: bytes | None) -> float:
    """Largest difference of two encoded flow fields in pixels; infinite when they can not be compared."""
    if stored == made:
        return 0.0
    if stored is None or made is None:
        return float("inf")
    before = decode_flow(stored)
    after = decode_flow(made)
    return float(np.abs(before - after).max()) if before.shape == after.shape else float("inf")
