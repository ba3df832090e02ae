"""Segments clips into their result folders, one after another, and the chunks of a long one in several workers.

Each worker decodes the clip from its start and skips the chunks of the others, since decoding takes about a hundredth
of the time. The results return in order, and the driver links their tracks exactly as it does for its own chunks.
A chunk that needs the memory of the previous one is segmented again by the driver (``predict_clip``).
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import CancelledError
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import accumulate
from typing import Literal

import torch

from model.foreground.choose import group_mask
from model.masks.soft import resize_mask
from model.threads import prefetched
from model.types import Segmentation
from model.video import presets
from model.video.flow import FrameBatch
from model.video.predictor import VideoPredictor
from tasks.base.errors import FootageError, Rejection
from tasks.base.settings import Settings
from tasks.compute.allocation import limited_threads
from tasks.footage.frames import DecodeOptions, probe
from tasks.footage.search import FootageItem
from tasks.prediction.clips import MAX_CHUNK_FRAMES, ClipChunk, ReadableClip, footage_clip, predict_clip, segment_chunks
from tasks.prediction.spec import LoadedPredictor, PredictorSpec
from tasks.prediction.workers import ChunkStore, WorkerDiedError, map_in_order, max_workers
from tasks.segmentation.provenance import MaskProvenance, provenance_of
from tasks.segmentation.results.finished import (
    ClipCard,
    card_of,
    record_of,
    review_status,
    write_records,
    write_summary,
)
from tasks.segmentation.results.formats import FormatWriter, add_formats, missing_formats
from tasks.segmentation.results.result_folder import ResultFolder
from tasks.segmentation.results.write import ClipSummary, draw_frames, write_clip
from tasks.segmentation.runs.reuse import (
    FootageHash,
    Reusable,
    find_reusable,
    is_timed_by,
    request_key,
    stored_provenance,
)
from tasks.segmentation.runs.warnings import (
    UNCORRECTED,
    Findings,
    absent_objects_warning,
    empty_result_warning,
    removal_notices,
    removal_record,
)
from tasks.storage.location import location
from tasks.visualisation.pictures import overlay

Phase = Literal["segmenting", "fitting", "writing", "exporting", "done"]

MIN_FRAMES = 2 * MAX_CHUNK_FRAMES
"""Minimum number of frames. A shorter clip is finished before the workers have started."""

MIN_WORKERS = 4
"""A single process keeps two cores busy, so fewer workers would gain little."""

MAX_WORKERS = 64
"""The driver, which refines and writes all masks, cannot keep up with more."""


@dataclass(frozen=True)
class SegmentProgress:
    """The state of a run. A long clip passes through the phases once per chunk.

    When workers segment several clips at once, there is one report per finished clip, with the stage ``done``. Then
    ``clip_number`` counts the finished clips, and ``frames_done`` the frames that this run has segmented.
    """

    clip: str
    clip_number: int
    num_clips: int
    stage: Phase = "segmenting"
    frames_done: int = 0
    """Frames that have passed the phase."""
    frames_total: int | None = None
    share: float | None = None
    """Finished fraction of all work on the clip; None if its length is unknown."""
    preview: str | None = None
    """URI of an early picture of the masks."""
    num_earlier: int = 0
    """Finished clips that an earlier run had segmented."""


class ProgressCounter:
    """Combines the phases of a clip into reports for the whole clip.

    Args:
        clip: the report that later ones are derived from.
        total: frames of the clip, if known.
        has_fitting: whether the predictor has noticeable work after its first network.
        on_progress: receives the reports.
    """

    def __init__(
        self,
        clip: SegmentProgress,
        total: int | None,
        has_fitting: bool,
        on_progress: Callable[[SegmentProgress], None],
    ) -> None:
        self._clip = clip
        self._total = total
        self._on_progress = on_progress
        self._done: dict[Phase, int] = {"segmenting": 0, **({"fitting": 0} if has_fitting else {}), "writing": 0}
        self._is_overlapping = False
        self._has_ended = False
        self.preview: str | None = None

    @contextmanager
    def overlapping(self) -> Iterator[None]:
        """Within the block, another thread segments ahead of the writer. Afterwards its next report cancels it."""
        self._is_overlapping = True
        try:
            yield
        finally:
            self._has_ended = True

    def report(self, phase: Phase, done: int) -> None:
        """Record how many frames of the clip have passed a phase."""
        if self._has_ended:
            raise CancelledError
        if phase not in self._done or done < self._done[phase]:
            return
        self._done[phase] = done
        if self._is_overlapping and self._done["writing"]:  # the display would alternate between two phases
            phase = "writing"
            done = self._done["writing"]
        share = min(1.0, sum(self._done.values()) / (len(self._done) * self._total)) if self._total else None
        self._on_progress(
            replace(
                self._clip, stage=phase, frames_done=done, frames_total=self._total, share=share, preview=self.preview
            )
        )


def are_long(items: Iterable[FootageItem]) -> bool:
    """Return whether the headers of some clips announce enough frames, together, to start workers."""
    return any(total >= MIN_FRAMES for total in accumulate(map(_announced_frames, items)))


def _announced_frames(item: FootageItem) -> int:
    with suppress(FootageError):  # reported when the clip is segmented
        return 1 if item.kind == "image" else probe(item).num_frames or 0
    return 0


@contextmanager
def parallel_chunks(
    spec: PredictorSpec, clip: ReadableClip, uri: str, settings: Settings
) -> Iterator[Iterator[ClipChunk] | None]:
    """Provide all chunks of the footage at ``uri`` in order, or None if this process should segment them."""
    is_sequential = spec.adaptation or spec.preset.pipeline.is_causal
    if is_sequential or (clip.num_frames or 0) < MIN_FRAMES or max_workers(spec, MAX_WORKERS, settings) < MIN_WORKERS:
        yield None
        return
    with map_in_order(spec, _ChunkByNumber(clip), settings, limit=MAX_WORKERS, reads={"the footage": [uri]}) as chunks:
        yield None if chunks is None else map(_require_chunk, chunks)


def _require_chunk(outcome: ClipChunk | BaseException) -> ClipChunk:
    if isinstance(outcome, BaseException):
        raise FootageError("crashed", str(outcome)) if isinstance(outcome, WorkerDiedError) else outcome
    return outcome


class _ChunkByNumber:
    """Segments a chunk, or returns None beyond the clip. It decodes the clip again if the numbers do not ascend."""

    def __init__(self, clip: ReadableClip) -> None:
        self._clip = clip
        self._number = 0
        self._chunks: Iterator[ClipChunk] | None = None

    def __call__(self, loaded: LoadedPredictor, number: int) -> ClipChunk | None:
        if self._chunks is None or number <= self._number:
            self._chunks = segment_chunks(loaded.predictor, self._clip, lambda each: each == self._number)
        self._number = number
        return next(self._chunks, None)


@dataclass(frozen=True, kw_only=True)
class SegmentOptions:
    """How footage is decoded and its result is written."""

    decode: DecodeOptions = field(default_factory=DecodeOptions)
    formats: tuple[str, ...] = ()
    """Formats to write besides PNG, from ``MASK_FORMATS``."""
    chosen: tuple[int, ...] = ()
    """Ids of the objects that cut-outs show; all if empty."""
    tables_only: bool = False
    """Whether to leave out ``masks/`` and the overlay. The label maps stay, because the tables are made from them."""


@dataclass(frozen=True)
class ClipTask:
    """A clip to segment: index ``number`` of ``count``. ``names`` are candidates for its folder, best first."""

    item: FootageItem
    names: tuple[str, ...]
    number: int
    count: int

    @property
    def source(self) -> str:
        """URI of the footage."""
        return self.item.uri


def segment_task(
    out: str, options: SegmentOptions, loaded: LoadedPredictor, task: ClipTask, store: ChunkStore | None = None
) -> ClipCard | Rejection:
    """Segment a clip into the folder ``out`` without progress reports, as a worker does."""
    return ClipRun(loaded, options, ResultFolder(location(out)), store=store).segment_or_reject(task)


@dataclass(frozen=True)
class ClipRun:
    """What the clips of one ``segment`` call have in common. With ``settings``, Ray may take a long clip's chunks."""

    loaded: LoadedPredictor
    options: SegmentOptions
    results: ResultFolder
    on_progress: Callable[[SegmentProgress], None] = lambda now: None
    settings: Settings | None = None
    store: ChunkStore | None = None

    def segment_or_reject(self, task: ClipTask) -> ClipCard | Rejection:
        """Segment a clip into the first of its folder names that is free; return a rejection for unusable footage."""
        item = task.item
        try:
            with self.results.taken(task.names, item.uri) as name:
                summary = self.segment(replace(item, clip=name), SegmentProgress(name, task.number, task.count))
                card = card_of(summary, self.results.written(name) or 0.0)
                origin = stored_provenance(result := self.results.place / name)
                made_by = origin.project_version.partition(" ")[0] if origin else None
                return replace(card, review=review_status(result), made_by=made_by)
        except FootageError as error:
            return Rejection(source=item.uri, reason=error.reason, detail=error.detail)

    def segment(self, item: FootageItem, progress: SegmentProgress) -> ClipSummary:
        """Segment a clip, unless an earlier run has done so with the same options and weights."""
        options = self.options
        estimator = self.loaded.predictor.networks.flow_estimator
        footage = FootageHash.find(item, result := self.results.place / item.clip)
        origin = provenance_of(item, footage.sha256, self.loaded)
        asked = self.loaded.spec.identity | {
            "estimator": estimator and (estimator.name, estimator.weights_sha256),
            "fps": options.decode.fps,
            "max_side": options.decode.max_side,
        }
        key = f"{request_key(origin, asked)}-{self.loaded.digest}"
        found = find_reusable(result, key, asked)
        found = found if found and is_timed_by(found.summary, item, options.decode.limits()) else None
        found = None if found and found.summary.tables_only and not options.tables_only else found
        finished = self._reuse(item, progress, found) if found else self._segment(item, progress, origin, key)
        if not (found and footage.is_stored):
            footage.store(result)
        absent = set(options.chosen) - {each.id for each in finished.objects}
        return replace(finished, doubt=absent_objects_warning(finished, absent)) if absent else finished

    def _reuse(self, item: FootageItem, progress: SegmentProgress, found: Reusable) -> ClipSummary:
        """Add the formats that a finished result lacks."""
        options = self.options
        finished = found.summary
        if missing := missing_formats(finished.formats, options.formats, options.chosen):
            with self.results.scratch(item.clip) as folder:
                self.results.fetch(item.clip, folder)
                on_frame = self._exporting(progress, finished)
                finished = add_formats(item, folder, options.decode, finished, missing, on_frame)
                write_summary(folder, found.key, finished)
                self.results.publish(folder, item.clip)
        else:
            self.on_progress(replace(progress, stage="writing", frames_done=finished.num_frames, share=1.0))
        return replace(finished, notices=(*finished.notices, *found.notices))

    def _exporting(self, progress: SegmentProgress, summary: ClipSummary) -> Callable[[int], None]:
        exporting = replace(progress, stage="exporting", frames_total=summary.num_frames, share=1.0)
        return lambda done: self.on_progress(replace(exporting, frames_done=done))

    def _segment(
        self, item: FootageItem, progress: SegmentProgress, origin: MaskProvenance, request: str
    ) -> ClipSummary:
        """Adapt the model if requested, segment one clip and publish its folder."""
        started = time.monotonic()
        decode = self.options.decode
        config = self.loaded.predictor.config
        predictor, record = self.loaded.for_clip(item, decode)
        if record is not None and record.skipped is None:
            origin = origin.model_copy(update={"adapted_steps": record.num_steps})
        self.on_progress(progress)
        clip = footage_clip(item, decode)
        lean = self.options.tables_only
        findings = Findings()
        is_realtime = config.name == presets.REALTIME.name
        has_fitting = config.pipeline.reports_progress
        counter = ProgressCounter(progress, clip.num_frames, has_fitting, self.on_progress)
        wanted = missing_formats({}, self.options.formats, self.options.chosen)

        def finished(chunk: ClipChunk) -> ClipChunk:
            findings.change = max(chunk.median_change, chunk.drift)
            findings.usual_change = chunk.median_change
            counter.report("segmenting", chunk.end)
            counter.report("fitting", chunk.end)
            return chunk

        with self.results.scratch(item.clip) as folder:
            with ExitStack() as stack:
                formats = FormatWriter(item, folder, decode, wanted, stack)
                if self.store:
                    found = stack.enter_context(closing(self.store.chunks(f"{item.uri} {request}", predictor, clip)))
                    chunks = map(finished, found)
                else:
                    chunks = map(finished, self._chunks(predictor, clip, item.uri, counter, stack, overlap=is_realtime))
                frames = stack.enter_context(closing(predict_clip(predictor, clip, chunks)))
                seen = draw_frames(formats.collect(findings.collect(frames)), tables_only=lean)
                on_frame = partial(counter.report, "writing")
                summary = write_clip(item, seen, folder, decode, provenance=origin, on_frame=on_frame, tables_only=lean)
            summary = formats.finish(summary, self._exporting(progress, summary))
            warning = findings.warning(config.track_filter) or empty_result_warning(summary, findings, self.loaded.spec)
            warning = UNCORRECTED if self.results.keep_corrections(item.clip, folder) else warning
            notices = removal_notices(findings.removed, config.track_filter)
            summary = replace(summary, removals=tuple(each for each in notices if each not in (warning or "")))
            seconds = time.monotonic() - started
            summary = replace(summary, seconds=seconds, adaptation=record, doubt=warning, crf=config.crf)
            details = {"preset": config.name, "removed": removal_record(findings.removed)}
            write_records(folder, summary, record_of(summary, self.loaded.model) | details, origin, request)
            self.results.publish(folder, item.clip)
        return summary

    def _chunks(
        self,
        predictor: VideoPredictor,
        clip: ReadableClip,
        uri: str,
        counter: ProgressCounter,
        stack: ExitStack,
        *,
        overlap: bool,
    ) -> Iterator[ClipChunk]:
        """Return a clip's chunks, whose source ``stack`` stops. With ``overlap`` it works ahead of the writer."""

        def preview(batch: FrameBatch, segmentation: Segmentation) -> None:
            if batch.start == 0 and (foreground := predictor.networks.fixed_foreground):
                image = batch.images[0]
                soft = group_mask(segmentation.probabilities[0].cpu(), foreground)
                counter.preview = self.results.write_preview(
                    overlay(image, (resize_mask(soft, image.shape[:2]) > 0.5).numpy())
                )

        chunks = self.settings and stack.enter_context(parallel_chunks(self.loaded.spec, clip, uri, self.settings))
        if chunks:
            return chunks
        on_read = partial(counter.report, "segmenting")
        on_fitted = partial(counter.report, "fitting")
        here = partial(segment_chunks, predictor, clip, on_batch=preview, on_read=on_read, on_fitted=on_fitted)
        if not overlap:
            return stack.enter_context(closing(here()))
        stack.enter_context(limited_threads(max(1, torch.get_num_threads() - 1)))  # a core for decoding and writing
        chunks = stack.enter_context(prefetched(here()))
        stack.enter_context(counter.overlapping())
        return chunks
