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
    out/<clip>/.footage.json     and skip hashing its footage

Frames are decoded twice, whatever the formats, in small batches and chunk by chunk, so memory does not grow with the
length of a clip.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import TypeVar

from model.video.detection import Detection
from tasks.base.errors import FootageError, InputError, Rejection, StorageError, describe_all, describe_unavailable
from tasks.base.local_paths import remember_paths
from tasks.base.release import VERSION
from tasks.base.settings import Settings
from tasks.footage.albums import split_albums
from tasks.footage.discovery import Discovery, discover, possible_names, split_streams
from tasks.footage.frames import DecodeOptions
from tasks.footage.search import FootageItem
from tasks.prediction.spec import LoadedPredictor, PredictorSpec
from tasks.prediction.workers import MIN_ITEMS, WorkerDiedError, chunk_store, map_items, should_parallelise
from tasks.segmentation.provenance import places_of
from tasks.segmentation.results.finished import ClipCard
from tasks.segmentation.results.formats import require_formats
from tasks.segmentation.results.gallery import write_gallery
from tasks.segmentation.results.result_folder import RESULT_FILE, ResultFolder
from tasks.segmentation.runs.clip_run import ClipRun, ClipTask, SegmentOptions, SegmentProgress, are_long, segment_task
from tasks.storage.location import location
from tasks.storage.retries import with_retries

_PAGE_SECONDS = 60.0
_PAGE_TIME_FRACTION = 0.02
"""Minimum interval between updates of the index page, and the maximum fraction of the run time spent on them."""

_PHOTOS_PER_CLIP = 25  # that take as long as a short video

Done = TypeVar("Done")

logger = logging.getLogger(__name__)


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
    loaded: LoadedPredictor,
    out: str | Path,
    options: SegmentOptions | None = None,
    *,
    on_progress: Callable[[SegmentProgress], None] = lambda now: None,
    settings: Settings | None = None,
    splits_albums: bool = True,
    on_long_videos: Callable[[Sequence[ClipTask]], None] | None = None,
) -> SegmentResult:
    """Segment videos, folders of frames, globs and images into ``out``; rejected inputs do not stop the others.

    With ``settings``, Ray workers load ``loaded.spec`` and share the clips, or the chunks of long ones, if that pays.
    With ``splits_albums``, each image in a folder of unrelated photos, and each video stream, gets a result of its own.
    ``on_long_videos`` first gets the videos that have no result yet, if these have thousands of frames and the
    predictor is neither a detector nor the real-time model.

    Raises:
        InputError: No footage was found.
        FootageError: Every input was rejected.
        StorageError: ``out`` is not writable, or holds other data under a clip's name.
    """
    options = options or SegmentOptions()
    require_formats(options.formats, options.chosen, tables_only=options.tables_only)
    found = find_clips(inputs, options.decode, splits=splits_albums)
    run = ClipRun(loaded, options, ResultFolder(location(out)), on_progress, settings)
    sources = (item.uri for item in found.items if item.uri.rpartition("/")[0] != run.results.place.uri)
    remember_paths([*sources, *places_of(loaded.spec.reference, loaded.model.uri, loaded.model.provenance)])
    tasks = clip_tasks(found.items)
    outcomes = _Outcomes(run.results, found.rejections, on_progress)
    if on_long_videos and (videos := _slow_new_videos(tasks, loaded.spec, run.results)):
        on_long_videos(videos)

    def segment_rest() -> Sequence[Rejection]:
        """Segment the clips that are untried or were temporarily unavailable."""
        left = [task for task in tasks if outcomes.is_pending(task)]
        if (
            settings
            and should_parallelise(loaded.spec, workload(left, loaded.spec), settings)
            and not _by_chunks(loaded, left)
        ):
            uri = run.results.place.uri
            reads = {"the footage": (task.source for task in left)}
            writes = {"the output folder": uri}
            with chunk_store(run.results.place, loaded.spec, settings) as store:
                work = partial(segment_task, uri, options, store=store)
                map_items(
                    loaded.spec, left, work, outcomes.report, settings, reads=reads, writes=writes, is_background=True
                )
        else:
            for task in left:
                outcomes.record(task, run.segment_or_reject(task))
        return outcomes.rejections[len(found.rejections) :]

    with_retries(segment_rest, lacks=describe_unavailable)
    clips = outcomes.clips
    rejections = outcomes.rejections
    if not clips:
        details = describe_all([f"{each.source}: {each.reason}, {each.detail}" for each in rejections])
        raise FootageError(rejections[0].reason, f"no input could be used: {details}")
    if others := [clip.made_by for clip in clips if clip.made_by and clip.made_by != VERSION]:
        versions = ", ".join(sorted(set(others)))
        logger.warning("reused %d of %d results from gwm %s; this is %s", len(others), len(clips), versions, VERSION)
    return SegmentResult(
        clips=clips,
        rejections=rejections,
        page=write_gallery(run.results, clips, rejections),
        ignored_files=found.ignored_files,
        hint=found.hint,
    )


def find_clips(inputs: Sequence[str], decode: DecodeOptions, *, splits: bool = True) -> Discovery:
    """Return the clips that ``segment`` works on. Raises InputError if there are none, or none has a frame rate."""

    def find() -> Discovery:
        return split_streams(split_albums(discover(inputs)), decode.limits()) if splits else discover(inputs)

    found = with_retries(find, lacks=lambda each: describe_unavailable(each.rejections))
    if decode.assumed_frame_rate and found.items and all(item.kind == "image" for item in found.items):
        raise InputError(
            f"got a frame rate of {decode.assumed_frame_rate:g} and only single photos: expected a video or a folder "
            "of similar frames; leave the rate out"
        )
    return found


def reject_crash(task: ClipTask, outcome: Done | BaseException) -> Done | Rejection:
    """Return a worker's value, or a rejection if its process crashed; raise any other exception."""
    if isinstance(outcome, WorkerDiedError):
        return Rejection(source=task.source, reason="crashed", detail=str(outcome))
    if isinstance(outcome, BaseException):
        raise outcome
    return outcome


def workload(tasks: Sequence[ClipTask], spec: PredictorSpec | None = None) -> int:
    """Return the number of clips that take about as long as these clips and photos.

    A detector has finished a few thousand frames before a pool of workers has started, so these count as one.
    """
    num_photos = sum(task.item.kind == "image" for task in tasks)
    count = len(tasks) - num_photos + num_photos // _PHOTOS_PER_CLIP
    is_fast = spec is not None and isinstance(spec.preset.pipeline, Detection)
    return 1 if is_fast and count > 1 and not are_long(task.item for task in tasks) else count


def _slow_new_videos(tasks: Sequence[ClipTask], spec: PredictorSpec, results: ResultFolder) -> list[ClipTask]:
    if spec.preset.pipeline.is_causal or isinstance(spec.preset.pipeline, Detection):
        return []
    videos = (task for task in tasks if task.item.kind == "video")
    new = [task for task in videos if not with_retries((results.place / task.names[0] / RESULT_FILE).exists)]
    return new if are_long(task.item for task in new) else []


def _by_chunks(loaded: LoadedPredictor, clips: Sequence[ClipTask]) -> bool:
    """Return whether to parallelise over the chunks of each clip instead of over clips."""
    is_divisible = not loaded.spec.preset.pipeline.is_causal
    return is_divisible and len(clips) < MIN_ITEMS and any(are_long([clip.item]) for clip in clips)


class _Outcomes:
    """The outcome of each clip so far. ``before`` holds the inputs that discovery rejected."""

    def __init__(
        self, results: ResultFolder, before: tuple[Rejection, ...], on_progress: Callable[[SegmentProgress], None]
    ) -> None:
        self._by_number: dict[int, ClipCard | Rejection] = {}
        self._num_earlier = 0
        self._began = int(time.time())  # object stores report whole seconds
        self._results = results
        self._before = before
        self._on_progress = on_progress
        self._num_frames = 0
        self._next_page = time.monotonic() + _PAGE_SECONDS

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

    def report(self, task: ClipTask, outcome: ClipCard | Rejection | BaseException) -> None:
        """Record an outcome from a worker, report progress, and update the index page if it is due."""
        self.record(task, reject_crash(task, outcome))
        done = SegmentProgress(task.item.clip, len(self._by_number), task.count, "done", self._num_frames)
        self._on_progress(replace(done, num_earlier=self._num_earlier))
        if (now := time.monotonic()) >= self._next_page:
            with suppress(StorageError):  # only the final page must succeed
                write_gallery(self._results, self.clips, self.rejections, is_last=False)
            took = time.monotonic() - now
            self._next_page = now + max(_PAGE_SECONDS, took / _PAGE_TIME_FRACTION)


def clip_tasks(items: Sequence[FootageItem]) -> Sequence[ClipTask]:
    """Return one task per clip. A photo keeps the name that it shares with a video, as in a Live Photo."""
    names = possible_names(item.uri for item in items)
    photo_names = possible_names(item.uri for item in items if item.kind == "image")
    return [
        ClipTask(item, (photo_names if item.kind == "image" else names)(item.uri), number, len(items))
        for number, item in enumerate(items)
    ]
