"""Runs the predictor over a clip of any length, in bounded memory.

The clip is split into chunks: shots, because optical flow across a cut is noise, or minutes of a longer shot. Two
decoders run through the footage. The first feeds the pipeline, and the second follows one chunk behind with the
full-resolution frames. Duplicate frames are not segmented; they get the result of the frame that they repeat. Only
a causal pipeline gets every frame, as it would from live input.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Container, Generator, Iterable, Iterator, Sequence
from contextlib import closing
from dataclasses import dataclass, replace
from functools import partial
from itertools import chain, count, islice
from typing import NamedTuple

import numpy as np

from model.masks.resize import resize_area, scaled_size
from model.masks.shapes import Image
from model.threads import prefetched
from model.video.chunk import ChunkResult, OnBatch, Pipeline, Reference
from model.video.pipelines import Default
from model.video.predictor import FRAME_RATE, FramePrediction, MissingFramesError, VideoPredictor
from tasks.base.errors import FootageError
from tasks.dataset.frames import FrameReader
from tasks.footage.frames import DecodeOptions, Frame, iterate_frames, probe
from tasks.footage.search import FootageItem
from tasks.footage.shots import split_into_shots
from tasks.footage.times import frame_durations
from tasks.prediction.duplicates import DuplicateScan

MAX_CHUNK_FRAMES = 1500
"""Distinct frames per chunk: one minute at 25 frames per second."""

FRAMES_AHEAD = 2
"""Length of the queues between threads. It is short because 4K frames are large."""

_SHORTER = "the footage has fewer frames than when it was first read"


@dataclass(frozen=True, kw_only=True)
class ReadableClip:
    """Footage that can be read repeatedly."""

    read: Callable[[int | None], Iterable[Frame]]
    """Yields all frames, downscaled to the given longer side unless that is None."""
    num_frames: int | None
    """From the header, so it may be unknown or approximate."""
    frame_rate: float | None
    frame_seconds: tuple[float, ...] | None = None
    """The time that each frame stands for, if the images of a sequence say when they were taken."""


@dataclass(frozen=True, kw_only=True)
class ClipChunk:
    """A segmented chunk, with what ``predict_clip`` needs to place it in its clip."""

    result: ChunkResult
    end: int
    """Index of the next chunk's first frame, or the number of frames of the clip."""
    duplicates: frozenset[int]
    """Frames from the chunk's first to ``end`` that were skipped."""
    frame_rate: float
    """Of the distinct frames."""
    median_change: float
    """Between distinct frames, 0 to 255."""
    drift: float = 0.0
    """The largest change since the clip's first frame, which also reveals slow and brief motion."""
    continues_shot: bool = False
    """Whether the previous chunk belongs to the same shot."""


def footage_clip(item: FootageItem, decode: DecodeOptions | None = None) -> ReadableClip:
    """Open a video, a folder of frames or an image. The result can be pickled."""
    options = decode or DecodeOptions()
    header = probe(item, options.limits())
    durations = None if options.fps else frame_durations(item, options.limits(), header.num_frames or 0)
    return ReadableClip(
        read=partial(_decoded, item, options),
        num_frames=header.num_frames,
        frame_rate=options.fps or header.frame_rate,
        frame_seconds=durations,
    )


def _decoded(item: FootageItem, options: DecodeOptions, max_side: int | None) -> Iterator[Frame]:
    return iterate_frames(item, options.at_most(max_side))


def memory_clip(images: Sequence[Image], frame_rate: float) -> ReadableClip:
    """Wrap RGB frames of one size."""
    return ReadableClip(
        read=partial(_frames, lambda: images, frame_rate), num_frames=len(images), frame_rate=frame_rate
    )


def stored_clip(reader: FrameReader, number: int, indices: range | None = None) -> ReadableClip:
    """Open a clip of a dataset by its number in ``reader``, or only the frames ``indices`` of it."""
    frames = indices or range(reader.clips[number].num_frames)
    duration = reader.read_seconds(number, frames[-1]) - reader.read_seconds(number, frames[0])
    rate = (len(frames) - 1) / duration if duration > 0 else None

    def images() -> Iterator[Image]:
        return (np.ascontiguousarray(reader.read_image(number, index).permute(1, 2, 0).numpy()) for index in frames)

    return ReadableClip(read=partial(_frames, images, rate or FRAME_RATE), num_frames=len(frames), frame_rate=rate)


def _frames(images: Callable[[], Iterable[Image]], frame_rate: float, max_side: int | None) -> Iterator[Frame]:
    for index, image in enumerate(images()):
        size = scaled_size(image.shape[0], image.shape[1], max_side)
        yield Frame(index=index, time_seconds=index / frame_rate, image=resize_area(image, size), source_name="")


def _frames_for(pipeline: Pipeline, clip: ReadableClip) -> Iterator[Frame]:
    for frame in clip.read(pipeline.max_side_px):
        yield replace(frame, image=pipeline.shrink(frame.image))


class _ChunkStart(NamedTuple):
    frame: Frame
    rest_of_shot: Iterator[Frame]
    continues_shot: bool
    stream: Callable[..., ChunkResult] | None
    """What segments all chunks of the shot, for a pipeline that keeps a state of its own."""


def _chunk_starts(pipeline: Pipeline, frames: Iterator[Frame], *, is_in_order: bool) -> Iterator[_ChunkStart]:
    """Yield the first frame of each chunk. The caller reads the others from ``rest_of_shot``."""
    keeps_state = pipeline.is_causal or (is_in_order and not isinstance(pipeline, Default))  # that one gets ``memory``
    for shot in split_into_shots(frames):
        stream = pipeline.start_shot() if keeps_state else None
        for place, first in enumerate(shot):
            yield _ChunkStart(first, shot, place > 0, stream)


def segment_chunks(
    predictor: VideoPredictor,
    clip: ReadableClip,
    is_wanted: Callable[[int], bool] | None = None,
    *,
    memory: Callable[[], Sequence[Reference]] | None = None,
    on_batch: OnBatch = lambda batch, segmentation: None,
    on_read: Callable[[int], None] = lambda done: None,
    on_fitted: Callable[[int], None] = lambda done: None,
) -> Generator[ClipChunk]:
    """Decode a clip once, and segment its chunks in order.

    Args:
        predictor: from ``PredictorSpec.load``.
        clip: the footage.
        is_wanted: receives the number of each chunk before it is read. Unwanted chunks are decoded and skipped,
            which a causal pipeline does not allow. With it, any other pipeline segments each chunk on its own, and
            ``predict_clip`` supplies the memory of the shot.
        memory: with ``is_wanted``, returns the references of the chunk before the wanted one.
        on_batch: as in ``VideoPredictor.segment_chunk``.
        on_read: receives the number of frames of the clip that have passed the first network.
        on_fitted: likewise for the work that follows it.
    """
    scan = DuplicateScan()
    indices = list[int]()
    nominal_rate = clip.frame_rate or FRAME_RATE
    pipeline = predictor.config.pipeline

    def images(start: _ChunkStart) -> Iterator[Image]:
        indices.clear()
        for frame in chain([start.frame], islice(start.rest_of_shot, MAX_CHUNK_FRAMES - 1)):
            indices.append(frame.index)
            yield frame.image

    with prefetched(_frames_for(pipeline, clip), FRAMES_AHEAD) as frames:
        distinct = scan.counted(frames) if pipeline.is_causal else scan.distinct(frames)
        starts = _chunk_starts(pipeline, distinct, is_in_order=is_wanted is None)
        start = next(starts, None)
        references: Sequence[Reference] = ()
        for number in count():
            if start is None:
                return
            if is_wanted and not is_wanted(number):
                deque(images(start), maxlen=0)
                start = next(starts, None)
                continue
            continues_shot = start.continues_shot
            if memory:
                references = memory()
            elif is_wanted or not continues_shot:
                references = ()
            result = predictor.segment_chunk(
                images(start),
                frame_rate=nominal_rate * scan.distinct_fraction,
                shot=start.stream,
                memory=references,
                on_batch=on_batch,
                on_frames=lambda done: on_read(indices[done - 1] + 1),
                on_progress=lambda fraction: on_fitted(indices[0] + round(fraction * (indices[-1] + 1 - indices[0]))),
            )
            references = result.references
            if is_wanted is None:  # the chunk has had its memory
                result = replace(result, references=(), needs_memory=ChunkResult.needs_memory)
            start = next(starts, None)  # reads past the duplicates of the chunk's last frame
            end = start.frame.index if start else scan.num_frames
            yield ClipChunk(
                result=result,
                end=end,
                duplicates=frozenset(range(indices[0], end)).difference(indices),
                frame_rate=nominal_rate * scan.distinct_fraction,
                median_change=scan.median_change,
                drift=scan.drift,
                continues_shot=continues_shot,
            )
            del result


def predict_clip(
    predictor: VideoPredictor,
    clip: ReadableClip,
    chunks: Iterator[ClipChunk] | None = None,
    *,
    only: Container[int] | None = None,
) -> Generator[tuple[Frame, FramePrediction]]:
    """Yield every frame of a clip with its prediction, or ``only`` the frames with these indices.

    ``chunks`` are those of ``segment_chunks``, if the caller adds callbacks or other processes segment them. The
    predictions are the same either way.

    Raises:
        FootageError: if the footage cannot be decoded, or changes between the two passes.
    """
    waiting = deque[Frame]()
    duplicates = set[int]()

    def images(frames: Iterable[Frame]) -> Iterator[Image]:
        for index, frame in enumerate(frames):
            if only is None or index in only:
                waiting.append(frame)
            yield frame.image

    def result_of(chunk: ClipChunk) -> ChunkResult:
        duplicates.update(chunk.duplicates)
        return _timed(chunk, clip)

    own = _with_memory(chunks, predictor, clip) if chunks else segment_chunks(predictor, clip)
    with closing(own) as chunks, prefetched(clip.read(None), FRAMES_AHEAD) as frames:
        if (first := next(chunks, None)) is None:
            return
        results = map(result_of, chain(iter([first]), chunks))
        frame_rate = first.frame_rate
        del first  # frees it once its frames are done
        try:
            for found in predictor.render(
                results, images(frames), frame_rate=frame_rate, duplicates=duplicates, only=only
            ):
                yield waiting.popleft(), found
        except MissingFramesError as error:
            raise FootageError("changed", _SHORTER) from error


def _timed(chunk: ClipChunk, clip: ReadableClip) -> ChunkResult:
    """Return a chunk's result with what the track filter must know of its time. A duplicate adds to its original."""
    tracks = chunk.result.tracks
    seconds = list[float]()
    first = chunk.end - len(tracks.ids) - len(chunk.duplicates)
    for index, duration in enumerate((clip.frame_seconds or ())[first : chunk.end], first):
        seconds.append(duration + (seconds.pop() if index in chunk.duplicates else 0.0))
    tracks = replace(tracks, frame_seconds=seconds or None, may_continue=len(tracks.ids) >= MAX_CHUNK_FRAMES)
    return replace(chunk.result, tracks=tracks)


def _with_memory(chunks: Iterator[ClipChunk], predictor: VideoPredictor, clip: ReadableClip) -> Generator[ClipChunk]:
    """Yield the chunks. One that was segmented on its own, but needs the previous one's memory, is segmented again."""
    number = 0
    memory: Sequence[Reference] = ()
    with closing(segment_chunks(predictor, clip, lambda each: each == number, memory=lambda: memory)) as again:
        for alone in chunks:
            chunk = next(again, None) if alone.continues_shot and alone.result.needs_memory(memory) else alone
            if chunk is None:
                raise FootageError("changed", _SHORTER)
            number += 1
            memory = chunk.result.references
            yield chunk
            del alone, chunk  # frees their masks before the next chunk is segmented
