"""Segments footage and writes masks, overlay videos and HTML pages.

::

    out/index.html               all clips, and what was rejected and why
    out/<clip>/overlay.mp4       the footage with its foreground highlighted (``overlay.png`` for a single image)
    out/<clip>/masks/NNNNN.png   0 and 255, one per frame
    out/<clip>/index.html        the clip's page
    out/<clip>/poster.jpg        its thumbnail on the index page
    out/<clip>/result.json       which model was used, how the foreground was chosen, and the files of the frames
    out/<clip>/provenance.json   model, training, footage and its hash; also embedded in every mask
    out/<clip>/.summary.json     lets a later run skip the finished clip

Frames are decoded twice, in small batches and chunk by chunk, so memory does not grow with the length of a clip.
"""

from __future__ import annotations

import socket
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from pathlib import Path

from model.optical_flow import OpticalFlowEstimator
from model.video import VideoPredictor
from tasks.compute.shares import Needs
from tasks.errors import ConfigError, FootageError, Rejection, StorageError, describe_unavailable
from tasks.footage import FootageItem, discover, possible_names
from tasks.registry import LoadedModel, ModelFiles, load_model, read_model_files
from tasks.segmentation.results import ClipCard, ResultFolder, require_formats, write_gallery
from tasks.segmentation.runs._clip_run import ClipRun
from tasks.segmentation.runs._options import SegmentOptions
from tasks.segmentation.runs._parallel_chunks import MAX_WORKERS, MIN_WORKERS, ChunkWorkers, is_long
from tasks.segmentation.runs._progress import SegmentProgress
from tasks.segmentation.runs._workers import MIN_CLIPS, ClipTask, ClipWorkers, max_workers_for, needs_of_clip
from tasks.settings import Settings
from tasks.storage import location, with_retries
from tasks.training.adaptation import AdaptationOptions
from tasks.weights.optical_flow import build_estimator

_PAGE_SECONDS, _PAGE_TIME_FRACTION = 60.0, 0.02
"""Minimum interval between updates of the index page, and the maximum fraction of the run time spent on them."""

_MAX_DETAILS = 5  # rejections named in an error message


@dataclass(frozen=True, kw_only=True)
class SegmentResult:
    """Finished clips, rejected inputs, and the URI of the index page.

    ``ignored_files`` and ``hint`` are those of ``Discovery``.
    """

    clips: Sequence[ClipCard]
    rejections: Sequence[Rejection]
    page: str
    ignored_files: Mapping[str, int] = field(default_factory=dict)
    hint: str | None = None


def segment(
    inputs: Sequence[str],
    model: LoadedModel,
    out: str | Path,
    *,
    estimator: OpticalFlowEstimator | None,
    options: SegmentOptions | None = None,
    device: str = "cpu",
    adaptation: AdaptationOptions | None = None,
    on_progress: Callable[[SegmentProgress], None] = lambda now: None,
    workers: ClipWorkers[ClipCard] | None = None,
) -> SegmentResult:
    """Segment videos, folders of frames, globs and images into ``out``; rejected inputs do not stop the others.

    ``estimator`` computes optical flow; without it the foreground is chosen by appearance. ``adaptation`` fine-tunes a
    fresh copy of the model on each clip. ``workers`` (see ``workers_for``) segments clips in parallel.

    Raises:
        InputError: No footage was found.
        FootageError: Every input was rejected.
        StorageError: ``out`` is not writable, or holds other data under a clip's name.
    """
    options = options or SegmentOptions()
    require_formats(options.formats, options.chosen)
    found = with_retries(lambda: discover(inputs))
    run = ClipRun.build(model, out, estimator, options, adaptation, device, on_progress)
    if workers and max_workers_for(MAX_WORKERS, workers.needs, workers.settings) >= MIN_WORKERS:
        run = replace(run, chunk_workers=workers.chunks)
    tasks, outcomes = clip_tasks(found.items), _Outcomes(run.results, found.rejections, on_progress)

    def segment_rest() -> Sequence[Rejection]:
        """Segment the clips that are untried or were temporarily unavailable."""
        left = [task for task in tasks if outcomes.is_pending(task)]
        if workers and workers.should_parallelise(len(left)) and not _are_few_and_long(left):
            workers.run(left, outcomes.report)
        else:
            for task in left:
                outcomes.record(task, run.segment_or_reject(task))
        return outcomes.rejections[len(found.rejections) :]

    with_retries(segment_rest, lacks=describe_unavailable)
    clips, rejections = outcomes.clips, outcomes.rejections
    if not clips:
        details = "; ".join(f"{each.source}: {each.reason}, {each.detail}" for each in rejections[:_MAX_DETAILS])
        raise FootageError(rejections[0].reason, f"no input could be used: {details}")
    return SegmentResult(
        clips=clips,
        rejections=rejections,
        page=write_gallery(run.results, clips, rejections),
        ignored_files=found.ignored_files,
        hint=found.hint,
    )


def _are_few_and_long(clips: Sequence[ClipTask]) -> bool:
    """Return whether to parallelise over the chunks of each clip instead of over clips."""
    return len(clips) < MIN_CLIPS and any(is_long(clip.item) for clip in clips)


class _Outcomes:
    """The outcome of each clip so far. ``before`` holds the inputs that discovery rejected."""

    def __init__(
        self, results: ResultFolder, before: tuple[Rejection, ...], on_progress: Callable[[SegmentProgress], None]
    ) -> None:
        self._by_number: dict[int, ClipCard | Rejection] = {}
        self._num_earlier = 0
        self._began = int(time.time())  # object stores report whole seconds
        self._results, self._before, self._on_progress = results, before, on_progress
        self._num_frames, self._next_page = 0, time.monotonic() + _PAGE_SECONDS

    @property
    def clips(self) -> tuple[ClipCard, ...]:
        """Finished clips in their order."""
        return tuple(card for _, card in sorted(self._by_number.items()) if isinstance(card, ClipCard))

    @property
    def rejections(self) -> tuple[Rejection, ...]:
        """All rejected inputs."""
        return (*self._before, *(each for each in self._by_number.values() if isinstance(each, Rejection)))

    def is_pending(self, task: ClipTask) -> bool:
        """Return whether a clip is untried or was temporarily unavailable."""
        outcome = self._by_number.get(task.number)
        return outcome is None or (isinstance(outcome, Rejection) and outcome.reason == "unavailable")

    def record(self, task: ClipTask, outcome: ClipCard | Rejection) -> None:
        """Record a clip's outcome, replacing an earlier rejection."""
        self._by_number[task.number] = outcome
        if isinstance(outcome, ClipCard):
            if 0 < outcome.written < self._began:  # 0: not known
                self._num_earlier += 1
            else:
                self._num_frames += outcome.num_frames

    def report(self, task: ClipTask, outcome: ClipCard | Rejection) -> None:
        """Record an outcome from a worker, report progress, and update the index page if it is due."""
        self.record(task, outcome)
        done = SegmentProgress(task.item.clip, len(self._by_number), task.count, "done", self._num_frames)
        self._on_progress(replace(done, num_earlier=self._num_earlier))
        if (now := time.monotonic()) >= self._next_page:
            with suppress(StorageError):  # only the final page must succeed
                write_gallery(self._results, self.clips, self.rejections, is_last=False)
            took = time.monotonic() - now
            self._next_page = now + max(_PAGE_SECONDS, took / _PAGE_TIME_FRACTION)


def clip_tasks(items: Sequence[FootageItem]) -> Sequence[ClipTask]:
    """Return one task per clip."""
    names = possible_names(item.uri for item in items)
    return [ClipTask(item, names(item.uri), number, len(items)) for number, item in enumerate(items)]


@dataclass(frozen=True, kw_only=True)
class SegmentJob:
    """The serialisable arguments of ``segment``, from which a worker loads its networks.

    ``folder`` holds the model; None selects the motion network. ``estimator`` and ``weights`` name the optical flow
    estimator. ``files`` holds the model's contents (see ``for_workers``).
    """

    folder: str | None
    out: str | Path
    estimator: str | None
    options: SegmentOptions
    weights: str | None = None
    adaptation: AdaptationOptions | None = None
    files: ModelFiles | None = None

    def for_workers(self) -> SegmentJob:
        """Return the job for Ray workers, which share neither the driver's home nor its working directory."""
        return replace(self, files=read_model_files(self.folder), out=location(self.out).uri)

    @property
    def needs(self) -> Needs:
        """The resources that one worker needs."""
        return needs_of_clip(self.estimator, trains=self.adaptation is not None)

    def load(self, device: str) -> tuple[LoadedModel, OpticalFlowEstimator | None]:
        """Load the model and the optical flow estimator."""
        model = load_model(self.files or self.folder, device=device)
        return model, build_estimator(self.estimator, self.weights, device=device) if self.estimator else None

    def start(self, device: str) -> Callable[[ClipTask], ClipCard | Rejection]:
        """Load the networks and return a function that segments one clip."""
        out = location(self.out)
        if self.files and out.is_local and not out.is_folder():  # the driver has created it
            raise ConfigError(
                f"the Ray worker on {socket.gethostname()} does not see the output folder {out.uri}: expected a folder "
                "that all nodes share; write to a shared file system or to s3://"
            )
        return self._run(device).segment_or_reject

    def predictor(self, device: str) -> VideoPredictor:
        """Load the networks and return their predictor."""
        return self._run(device).predictor

    def _run(self, device: str) -> ClipRun:
        model, flow = self.load(device)
        return ClipRun.build(model, self.out, flow, self.options, self.adaptation, device, lambda now: None)


def workers_for(job: SegmentJob, settings: Settings) -> ClipWorkers[ClipCard]:
    """Return the workers with which ``segment`` processes clips or chunks in parallel."""
    job = job.for_workers()
    chunks = ChunkWorkers(build=job.predictor, needs=job.needs, settings=settings)
    return ClipWorkers(start=job.start, needs=job.needs, settings=settings, chunks=chunks, out=str(job.out))
