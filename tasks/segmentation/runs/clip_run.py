"""Segments clips into their result folders, one after another."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from dataclasses import dataclass, field, replace
from functools import partial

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
from tasks.footage.frames import DecodeOptions
from tasks.footage.search import FootageItem
from tasks.prediction.chunk_store import ChunkStore
from tasks.prediction.clips import ClipChunk, ReadableClip, footage_clip, predict_clip, segment_chunks
from tasks.prediction.spec import LoadedPredictor
from tasks.segmentation.provenance import MaskProvenance, provenance_of
from tasks.segmentation.results.cards import ClipCard, card_of
from tasks.segmentation.results.finished import record_of, review_status, write_records, write_summary
from tasks.segmentation.results.formats import FormatWriter, add_formats, missing_formats
from tasks.segmentation.results.result_folder import ResultFolder
from tasks.segmentation.results.write import ClipSummary, draw_frames, write_clip
from tasks.segmentation.runs.parallel_chunks import parallel_chunks
from tasks.segmentation.runs.progress import ProgressCounter, SegmentProgress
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


@dataclass(frozen=True, kw_only=True)
class SegmentOptions:
    """How footage is decoded and its result is written."""

    decode: DecodeOptions = field(default_factory=DecodeOptions)
    formats: tuple[str, ...] = ()
    """Formats to write besides PNG, from ``MASK_FORMATS``."""
    chosen: tuple[int, ...] = ()
    """Ids of the objects that cut-outs show; all if empty."""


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
                seen = draw_frames(formats.collect(findings.collect(frames)))
                on_frame = partial(counter.report, "writing")
                summary = write_clip(item, seen, folder, decode, provenance=origin, on_frame=on_frame, fast=is_realtime)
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
