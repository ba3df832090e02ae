"""Runs the predictor over a clip of any length, in bounded memory.

The clip is split into chunks: shots, because optical flow across a cut is noise, or minutes of a longer shot. Two
decoders run through the footage. The first feeds the stages, and the second follows one chunk behind with the
full-resolution frames. Duplicate frames are not segmented; they get the result of the frame that they repeat.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from contextlib import closing
from dataclasses import dataclass
from functools import partial
from itertools import chain, islice

import numpy as np

from model.masks import Image, resize_area, scaled_size
from model.video import FRAME_RATE, ChunkResult, FramePrediction, MissingFramesError, VideoPredictor
from tasks.compute import prefetched
from tasks.dataset.frames import FrameReader
from tasks.errors import FootageError
from tasks.footage import DecodeOptions, FootageItem, Frame, iterate_frames, probe, split_into_shots
from tasks.prediction._duplicates import THUMBNAIL_SIDE, Duplicates, scan_for_duplicates

MAX_CHUNK_FRAMES = 1500
"""Distinct frames per chunk: one minute at 25 frames per second."""

FRAMES_AHEAD = 2
"""Length of the queues between threads. It is short because 4K frames are large."""


@dataclass(frozen=True, kw_only=True)
class Clip:
    """Footage that can be read repeatedly."""

    read: Callable[[int | None], Iterable[Frame]]
    """Yields all frames, downscaled to the given longer side unless that is None."""
    num_frames: int | None
    """From the header, so it may be unknown or approximate."""
    frame_rate: float | None


@dataclass(frozen=True, kw_only=True)
class ClipPlan:
    """Which frames of a clip are segmented. Count and rate are those of the distinct frames."""

    duplicates: Duplicates
    num_frames: int
    frame_rate: float
    stride: int


def footage_clip(item: FootageItem, decode: DecodeOptions | None = None) -> Clip:
    """Open a video, a folder of frames or an image."""
    options, header = decode or DecodeOptions(), probe(item)
    return Clip(
        read=lambda max_side: iterate_frames(item, options.at_most(max_side)),
        num_frames=header.num_frames,
        frame_rate=options.fps or header.frame_rate,
    )


def memory_clip(images: Sequence[Image], frame_rate: float) -> Clip:
    """Wrap RGB frames of one size."""
    return Clip(read=partial(_frames, lambda: images, frame_rate), num_frames=len(images), frame_rate=frame_rate)


def stored_clip(reader: FrameReader, number: int, indices: range | None = None) -> Clip:
    """Open a clip of a dataset by its number in ``reader``, or only the frames ``indices`` of it."""
    frames = indices or range(reader.clips[number].num_frames)
    duration = reader.read_seconds(number, frames[-1]) - reader.read_seconds(number, frames[0])
    rate = (len(frames) - 1) / duration if duration > 0 else None

    def images() -> Iterator[Image]:
        return (np.ascontiguousarray(reader.read_image(number, index).permute(1, 2, 0).numpy()) for index in frames)

    return Clip(read=partial(_frames, images, rate or FRAME_RATE), num_frames=len(frames), frame_rate=rate)


def _frames(images: Callable[[], Iterable[Image]], frame_rate: float, max_side: int | None) -> Iterator[Frame]:
    for index, image in enumerate(images()):
        size = scaled_size(image.shape[0], image.shape[1], max_side)
        yield Frame(index=index, time_seconds=index / frame_rate, image=resize_area(image, size), source_name="")


def plan_clip(predictor: VideoPredictor, clip: Clip) -> ClipPlan:
    """Scan a clip for duplicate frames, and choose the stride of its optical flow."""
    with prefetched(clip.read(THUMBNAIL_SIDE), FRAMES_AHEAD) as frames:
        duplicates = scan_for_duplicates(frame.image for frame in frames)
    count = round((clip.num_frames or 0) * duplicates.distinct_fraction)
    rate = (clip.frame_rate or FRAME_RATE) * duplicates.distinct_fraction
    stride = predictor.config.flow.stride_for(count, rate)
    return ClipPlan(duplicates=duplicates, num_frames=count, frame_rate=rate, stride=stride)


def read_chunks(predictor: VideoPredictor, clip: Clip, plan: ClipPlan) -> Generator[Iterator[Image], None, None]:
    """Yield the distinct frames of each chunk, at the size that the stages need. Exhaust one before taking the next."""
    with prefetched(clip.read(predictor.config.max_side_px), FRAMES_AHEAD) as frames:
        for shot in split_into_shots(frame for frame in frames if frame.index not in plan.duplicates.indices):
            for first in shot:
                yield (frame.image for frame in chain([first], islice(shot, MAX_CHUNK_FRAMES - 1)))


def predict_clip(
    predictor: VideoPredictor,
    clip: Clip,
    plan: ClipPlan | None = None,
    *,
    segment_chunk: Callable[..., ChunkResult] | None = None,
    chunks: Iterable[ChunkResult] | None = None,
) -> Generator[tuple[Frame, FramePrediction], None, None]:
    """Yield every frame of a clip with its prediction.

    Args:
        predictor: from ``build_predictor``.
        clip: the footage.
        plan: from ``plan_clip``, if the caller has it already.
        segment_chunk: a wrapper of ``predictor.segment_chunk`` that adds callbacks.
        chunks: the results of ``read_chunks``, if other processes segment them.

    Raises:
        FootageError: if the footage cannot be decoded, or changes between the two passes.
    """
    plan, segment_chunk = plan or plan_clip(predictor, clip), segment_chunk or predictor.segment_chunk
    waiting: deque[Frame] = deque()

    def images(frames: Iterable[Frame]) -> Iterator[Image]:
        for frame in frames:
            waiting.append(frame)
            yield frame.image

    with closing(read_chunks(predictor, clip, plan)) as inputs, prefetched(clip.read(None), FRAMES_AHEAD) as frames:
        chunks = (segment_chunk(each, stride=plan.stride) for each in inputs) if chunks is None else chunks
        duplicates = plan.duplicates.indices
        try:
            for found in predictor.render(chunks, images(frames), frame_rate=plan.frame_rate, duplicates=duplicates):
                yield waiting.popleft(), found
        except MissingFramesError as error:
            raise FootageError("changed", "the footage has fewer frames than when it was first read") from error
