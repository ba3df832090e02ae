"""Segments one clip after another into their folders, with what all of them have in common."""

from __future__ import annotations

import time
from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import ExitStack
from dataclasses import dataclass, replace
from pathlib import Path

from model.optical_flow import OpticalFlowEstimator
from tasks.compute import prefetched
from tasks.errors import FootageError, Rejection
from tasks.footage import FootageItem, Frame, iterate_frames, probe
from tasks.release import RELEASE
from tasks.segmentation.masks import ClipSegments, MaskRefiner, build_refiner
from tasks.segmentation.motion import ClipSegmenter
from tasks.segmentation.objects import ObjectNumbers
from tasks.segmentation.pieces import FRAMES_AHEAD, THUMBNAIL_SIDE, Pictures, find_pictures, join_pieces, pieces_of
from tasks.segmentation.provenance import MaskProvenance, provenance_of
from tasks.segmentation.results import (
    ClipCard,
    ClipSummary,
    ResultFolder,
    add_formats,
    card_of,
    missing_formats,
    name_request,
    read_summary,
    record_of,
    review_status,
    write_clip,
    write_records,
    write_summary,
)
from tasks.segmentation.runs._options import FRAME_RATE, SegmentOptions, choose_stride
from tasks.segmentation.runs._progress import Counter, Preview, SegmentProgress
from tasks.segmentation.runs._shared_pieces import LEAST_FRAMES, LongClip, PieceWorkers
from tasks.segmentation.runs._workers import ClipTask
from tasks.segmentation.things import FittingSegmenter, ThingsOptions
from tasks.storage import location
from tasks.tracking import LoadedModel
from tasks.training.adaptation import AdaptationOptions, AdaptationRecord, ClipAdapter

_STRONG_MOTION = 100.0
"""Of 255, where two pictures differ most: so much changes at the edges of a thing of clear contrast."""

_DOUBT = "nothing found although much moves: if it is more than the camera, "

_UNCORRECTED = "segmented anew without what was corrected before: open and save it in gwm review, which repeats that"


@dataclass(frozen=True, kw_only=True)
class ClipRun:
    """What the clips of one call have in common. sharing: where the pieces of long clips are segmented at once."""

    model: LoadedModel
    segmenter: ClipSegmenter
    refiner: MaskRefiner | None
    adapter: ClipAdapter | None
    options: SegmentOptions
    results: ResultFolder
    on_progress: Callable[[SegmentProgress], None]
    sharing: PieceWorkers | None = None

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
            segmenter=build_segmenter(model, estimator, options, device),
            refiner=build_refiner(options.crf, max_side=options.crf_max_side),
            adapter=ClipAdapter(model, estimator, adaptation, device=device) if adaptation else None,
            options=options,
            results=ResultFolder(location(out)),
            on_progress=on_progress,
        )

    def segment_or_reject(self, task: ClipTask) -> ClipCard | Rejection:
        """Segment a clip into a folder that has one of the names; return a rejection where it can not be used."""
        item = task.item
        try:
            with self.results.taken(task.names, item.uri) as name:
                summary = self.segment(replace(item, clip=name), SegmentProgress(name, task.number, task.count))
                card = card_of(summary, self.results.written(name) or 0.0)
                return replace(card, review=review_status(self.results.place / name))
        except FootageError as error:
            return Rejection(source=item.uri, reason=error.reason, detail=error.detail)

    def segment(self, item: FootageItem, progress: SegmentProgress) -> ClipSummary:
        """Return what an earlier run with the same options made of the clip; else segment it."""
        reference, crf, estimator = self.options.model_reference, self.options.crf, self.segmenter.estimator
        origin = provenance_of(item, self.model, reference, adapted_steps=None, crf=crf)
        flow = estimator and (estimator.name, estimator.weights_sha256)
        of_release = origin.model_copy(update={"project_version": RELEASE})  # a new commit alone recomputes nothing
        request = name_request(
            of_release, replace(self.options, formats=(), chosen=()), flow, self.adapter and self.adapter.options
        )
        finished = read_summary(self.results.place / item.clip, request)
        if finished is None:
            finished = self._segment(item, progress, origin, request)
        elif missing_formats(finished, self.options.formats, self.options.chosen):
            with self.results.scratch(item.clip) as folder:
                self.results.fetch(item.clip, folder)
                finished = self._export(item, folder, finished, progress)
                write_summary(folder, request, finished)
                self.results.publish(folder, item.clip)
        else:
            self.on_progress(replace(progress, stage="writing", frames_done=finished.num_frames, share=1.0))
        absent = set(self.options.chosen) - {each.id for each in finished.objects}
        return replace(finished, doubt=_name_objects(finished, absent)) if absent else finished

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
        """Adapt the model if asked, segment one clip and publish its folder."""
        started = time.monotonic()
        decode, fit = self.options.decode, self.options.fit
        segmenter, record = self._adapt(item)
        if record is not None and record.skipped is None:
            origin = origin.model_copy(update={"adapted_steps": record.num_steps})
        self.on_progress(progress)
        header, pictures = probe(item), self._look_through(item)
        count = round((header.num_frames or 0) * pictures.distinct)
        rate = (decode.fps or header.frame_rate or FRAME_RATE) * pictures.distinct
        segmenter = segmenter.of_one_clip(choose_stride(count, rate, fine=self.options.fine))
        counter = Counter(progress, header.num_frames, pictures.distinct, fit is not None, self.on_progress)
        numbers = ObjectNumbers(self.options.objects, rate)

        with ExitStack() as stack:
            folder = stack.enter_context(self.results.scratch(item.clip))
            again = stack.enter_context(prefetched(iterate_frames(item, decode), FRAMES_AHEAD))
            is_long = count >= LEAST_FRAMES and self.adapter is None
            shared = self.sharing if is_long else None
            pieces = self._segment_pieces(item, segmenter, pictures.copies, counter, stack, shared)
            summary = write_clip(
                item,
                join_pieces(pieces, again, pictures.copies, numbers),
                folder,
                decode,
                refiner=self.refiner,
                provenance=origin,
                on_frame=counter.written,
            )
            is_corrected = self.results.keep_corrections(item.clip, folder)
            doubt = _UNCORRECTED if is_corrected else find_doubt(summary, pictures, self.options)
            summary = self._export(item, folder, summary, progress)
            summary = replace(summary, seconds=time.monotonic() - started, adaptation=record, doubt=doubt)
            write_records(folder, summary, record_of(summary, self.model), origin, request)
            self.results.publish(folder, item.clip)
        return summary

    def _segment_pieces(
        self,
        item: FootageItem,
        segmenter: ClipSegmenter,
        copies: frozenset[int],
        counter: Counter,
        stack: ExitStack,
        shared: PieceWorkers | None,
    ) -> Iterator[ClipSegments]:
        """Return what is found in each piece, in order. stack: closes what this takes. shared: with these processes."""
        if shared:
            clip = LongClip(item=item, decode=self.options.decode, copies=copies, stride=segmenter.options.stride)
            if found := stack.enter_context(shared.segmented(clip)):
                return map(counter.take, found)
        small = iterate_frames(item, self.options.decode.at_most(segmenter.largest_side))
        frames = stack.enter_context(prefetched(small, FRAMES_AHEAD))

        def segment_piece(piece: Iterable[Frame]) -> ClipSegments:
            counter.begin_piece()
            preview = Preview(self.results, counter, segmenter.foreground)
            images = preview.watch(frame.image for frame in piece)
            return segmenter.segment_clip(images, on_batch=preview, on_frame=counter.segmented, on_fit=counter.fitted)

        return map(segment_piece, pieces_of(frames, copies))

    def _adapt(self, item: FootageItem) -> tuple[ClipSegmenter, AdaptationRecord | None]:
        if self.adapter is None:
            return self.segmenter, None
        method, record = self.adapter.adapt(item, self.options.decode)
        return self.segmenter.with_method(method), record

    def _look_through(self, item: FootageItem) -> Pictures:
        small = self.options.decode.at_most(THUMBNAIL_SIDE)
        with prefetched(iterate_frames(item, small), FRAMES_AHEAD) as frames:
            return find_pictures(frame.image for frame in frames)


def build_segmenter(
    model: LoadedModel, estimator: OpticalFlowEstimator | None, options: SegmentOptions, device: str
) -> ClipSegmenter:
    """Return what segments the frames of clips."""
    segmenter = ClipSegmenter(model.method, estimator, options.clip, roles=model.roles, device=device)
    return FittingSegmenter(segmenter, options.fit) if options.fit and estimator else segmenter


def _name_objects(summary: ClipSummary, absent: Collection[int]) -> str:
    there = ", ".join(str(each.id) for each in summary.objects) or "none"
    return f"no object {', '.join(map(str, sorted(absent)))} to show: this clip has {there}"


def find_doubt(summary: ClipSummary, pictures: Pictures, options: SegmentOptions) -> str | None:
    """Say why the masks of a clip may be wrong, and what to try; None where nothing tells against them."""
    if summary.mean_share == 0 and summary.kind == "image" and options.model_reference is None:
        folder = summary.source.rpartition("/")[0]
        return f"a single picture shows no motion: if it is a frame of a video, name the folder of its frames, {folder}"
    if summary.mean_share > 0 or pictures.change < _STRONG_MOTION:
        return None
    if options.fit is None and options.model_reference is None:
        return f"{_DOUBT}run it again without --quick"
    if isinstance(options.fit, ThingsOptions):
        return f"{_DOUBT}run it again with --resting, which marks what could move"
    return f"{_DOUBT}train a model on such footage and name it with --model"
