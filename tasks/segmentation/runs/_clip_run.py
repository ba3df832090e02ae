"""Segments clips into their result folders, one after another."""

from __future__ import annotations

import json
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import ExitStack, closing
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Any

from model.foreground import group_mask
from model.masks import Image
from model.masks.soft import resize_mask
from model.optical_flow import OpticalFlowEstimator
from model.types import Segmentation
from model.video import ChunkResult, FrameBatch, VideoPredictor, presets
from tasks.compute import prefetched
from tasks.errors import FootageError, Rejection
from tasks.footage import FootageItem
from tasks.object_options import ObjectOptions
from tasks.prediction import build_predictor, footage_clip, plan_clip, predict_clip, values_of
from tasks.registry import LoadedModel
from tasks.release import RELEASE
from tasks.segmentation.provenance import MaskProvenance, provenance_of
from tasks.segmentation.results import (
    ClipCard,
    ClipSummary,
    ResultFolder,
    add_formats,
    cache_key,
    card_of,
    missing_formats,
    read_summary,
    record_of,
    review_status,
    write_clip,
    write_records,
    write_summary,
)
from tasks.segmentation.runs._chunk_process import chunks_from, chunks_with_child, should_use_child
from tasks.segmentation.runs._former import former_key
from tasks.segmentation.runs._options import SegmentOptions
from tasks.segmentation.runs._parallel_chunks import MIN_FRAMES, ChunkWorkers, LongClip
from tasks.segmentation.runs._progress import ProgressCounter, SegmentProgress
from tasks.segmentation.runs._warnings import (
    UNCORRECTED,
    Findings,
    absent_objects_warning,
    empty_result_warning,
    removal_notices,
    removal_record,
)
from tasks.segmentation.runs._workers import ClipTask
from tasks.storage import location
from tasks.training.adaptation import AdaptationOptions, AdaptationRecord, ClipAdapter
from tasks.visualisation.pictures import overlay


@dataclass(frozen=True, kw_only=True)
class ClipRun:
    """What the clips of one ``segment`` call have in common. ``chunk_workers`` take the chunks of long clips."""

    model: LoadedModel
    predictor: VideoPredictor
    adapter: ClipAdapter | None
    options: SegmentOptions
    results: ResultFolder
    on_progress: Callable[[SegmentProgress], None]
    chunk_workers: ChunkWorkers | None = None

    @classmethod
    def build(
        cls,
        model: LoadedModel,
        out: str | Path,
        estimator: OpticalFlowEstimator | None,
        options: SegmentOptions,
        adaptation: AdaptationOptions | None,
        device: str,
        on_progress: Callable[[SegmentProgress], None],
    ) -> ClipRun:
        return cls(
            model=model,
            predictor=build_predictor(options.config, model, estimator, device),
            adapter=ClipAdapter(model, estimator, adaptation, device=device) if adaptation else None,
            options=options,
            results=ResultFolder(location(out)),
            on_progress=on_progress,
        )

    def segment_or_reject(self, task: ClipTask) -> ClipCard | Rejection:
        """Segment a clip into the first of its folder names that is free; return a rejection for unusable footage."""
        item = task.item
        try:
            with self.results.taken(task.names, item.uri) as name:
                summary = self.segment(replace(item, clip=name), SegmentProgress(name, task.number, task.count))
                card = card_of(summary, self.results.written(name) or 0.0)
                return replace(card, review=review_status(self.results.place / name))
        except FootageError as error:
            return Rejection(source=item.uri, reason=error.reason, detail=error.detail)

    def segment(self, item: FootageItem, progress: SegmentProgress) -> ClipSummary:
        """Segment a clip, unless an earlier run has done so with the same options."""
        options, estimator = self.options, self.predictor.networks.flow_estimator
        origin = provenance_of(
            item,
            self.model,
            options.model_reference,
            adapted_steps=None,
            crf=options.preset.crf,
            supervised_model=options.preset.supervised_model,
        )
        limits, tuning = options.objects or ObjectOptions(), self.adapter and self.adapter.options
        asked = {
            "preset": options.preset.name,
            "changed_preset": None if options.preset == options.shipped else values_of(options.config),
            "crf": options.preset.crf,
            "min_size": limits.min_size,
            "min_seconds": limits.min_seconds,
            "estimator": estimator and (estimator.name, estimator.weights_sha256),
            "adaptation": tuning and (tuning.num_steps, tuning.learning_rate, tuning.max_pairs, tuning.max_side),
            "fps": options.decode.fps,
            "max_side": options.decode.max_side,
        }
        keys = result_keys(origin, asked)
        request, finished = read_summary(self.results.place / item.clip, keys) or (keys[0], None)
        if finished is None:
            finished = self._segment(item, progress, origin, request)
        elif missing_formats(finished, options.formats, options.chosen):
            with self.results.scratch(item.clip) as folder:
                self.results.fetch(item.clip, folder)
                finished = self._export(item, folder, finished, progress)
                write_summary(folder, request, finished)
                self.results.publish(folder, item.clip)
        else:
            self.on_progress(replace(progress, stage="writing", frames_done=finished.num_frames, share=1.0))
        absent = set(options.chosen) - {each.id for each in finished.objects}
        return replace(finished, doubt=absent_objects_warning(finished, absent)) if absent else finished

    def _export(self, item: FootageItem, folder: Path, summary: ClipSummary, progress: SegmentProgress) -> ClipSummary:
        """Write the formats that the clip does not have yet."""
        missing = missing_formats(summary, self.options.formats, self.options.chosen)
        exporting = replace(progress, stage="exporting", frames_total=summary.num_frames, share=1.0)
        return add_formats(
            item,
            folder,
            self.options.decode,
            summary,
            missing,
            lambda done: self.on_progress(replace(exporting, frames_done=done)),
        )

    def _segment(
        self, item: FootageItem, progress: SegmentProgress, origin: MaskProvenance, request: str
    ) -> ClipSummary:
        """Adapt the model if requested, segment one clip and publish its folder."""
        started, decode, config = time.monotonic(), self.options.decode, self.predictor.config
        predictor, record = self._adapt(item)
        if record is not None and record.skipped is None:
            origin = origin.model_copy(update={"adapted_steps": record.num_steps})
        self.on_progress(progress)
        clip = footage_clip(item, decode)
        plan = plan_clip(predictor, clip)
        has_fitting = any(stage.relative_cost for stage in config.stages)
        distinct = plan.duplicates.distinct_fraction
        counter = ProgressCounter(progress, clip.num_frames, distinct, has_fitting, self.on_progress)
        findings, is_realtime = Findings(), config.name == presets.REALTIME.name
        with ExitStack() as stack:
            folder = stack.enter_context(self.results.scratch(item.clip))
            segment_chunk = partial(self._segment_chunk, predictor, counter)
            long_clip = LongClip(item=item, decode=decode, plan=plan)
            chunks = self._parallel_chunks(long_clip, counter, stack)
            if chunks is None and is_realtime:
                chunks = _overlapped_chunks(predictor, long_clip, segment_chunk, counter, stack)
            frames = predict_clip(predictor, clip, plan, segment_chunk=segment_chunk, chunks=chunks)
            stack.enter_context(closing(frames))
            seen, on_frame = findings.collect(frames), counter.written
            summary = write_clip(item, seen, folder, decode, provenance=origin, on_frame=on_frame, fast=is_realtime)
            is_corrected = self.results.keep_corrections(item.clip, folder)
            change = plan.duplicates.median_change
            warning = findings.warning(config.track_filter) or empty_result_warning(summary, change, self.options)
            warning = UNCORRECTED if is_corrected else warning
            minor = [
                each for each in removal_notices(findings.removed, config.track_filter) if each not in (warning or "")
            ]
            summary = replace(summary, removals=tuple(minor))
            summary = self._export(item, folder, summary, progress)
            seconds = time.monotonic() - started
            summary = replace(summary, seconds=seconds, adaptation=record, doubt=warning, crf=config.crf)
            details = {"preset": config.name, "removed": removal_record(findings.removed)}
            write_records(folder, summary, record_of(summary, self.model) | details, origin, request)
            self.results.publish(folder, item.clip)
        return summary

    def _segment_chunk(
        self, predictor: VideoPredictor, counter: ProgressCounter, frames: Iterable[Image], *, stride: int
    ) -> ChunkResult:
        """Segment a chunk in this process. Its first frame becomes the preview, if the foreground is known by then."""

        def preview(batch: FrameBatch, segmentation: Segmentation) -> None:
            if batch.start == 0 and (foreground := predictor.networks.fixed_foreground):
                image, soft = batch.images[0], group_mask(segmentation.probabilities[0].cpu(), foreground)
                counter.preview = self.results.write_preview(
                    overlay(image, (resize_mask(soft, image.shape[:2]) > 0.5).numpy())
                )

        return counter.finished(
            predictor.segment_chunk(
                frames, stride=stride, on_batch=preview, on_frames=counter.segmented, on_progress=counter.fitted
            )
        )

    def _parallel_chunks(
        self, clip: LongClip, counter: ProgressCounter, stack: ExitStack
    ) -> Iterator[ChunkResult] | None:
        """Return the chunks of a long clip from Ray workers, which ``stack`` stops; None to segment them here."""
        if self.chunk_workers is None or self.adapter is not None or clip.plan.num_frames < MIN_FRAMES:
            return None
        chunks = stack.enter_context(self.chunk_workers.segment(clip))
        return chunks and map(counter.finished, chunks)

    def _adapt(self, item: FootageItem) -> tuple[VideoPredictor, AdaptationRecord | None]:
        if self.adapter is None:
            return self.predictor, None
        method, record = self.adapter.adapt(item, self.options.decode)
        return self.predictor.with_segmenter(method), record


def result_keys(origin: MaskProvenance, asked: Mapping[str, Any]) -> list[str]:
    """Return the key of a result with this provenance and these options, and then its key in earlier releases."""
    origin = origin.model_copy(update={"project_version": RELEASE})  # a new commit alone recomputes nothing
    record = origin.model_dump(mode="json", exclude_defaults=True)
    return [
        cache_key(json.dumps([record, asked], sort_keys=True, default=repr)),
        *filter(None, [former_key(origin, asked)]),
    ]


def _overlapped_chunks(
    predictor: VideoPredictor,
    clip: LongClip,
    segment_chunk: Callable[..., ChunkResult],
    counter: ProgressCounter,
    stack: ExitStack,
) -> Iterator[ChunkResult]:
    """Return chunks that are segmented ahead of the writer, by a thread or a child process, which ``stack`` stops."""
    if should_use_child(predictor, clip):
        chunks = stack.enter_context(chunks_with_child(predictor, clip, segment_chunk, counter.finished))
    else:
        chunks = stack.enter_context(prefetched(chunks_from(predictor, clip, segment_chunk)))
    stack.enter_context(counter.overlapping())
    return chunks
