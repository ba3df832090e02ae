"""Reads video files with PyAV as a player shows them: upright frames of one size, in presentation order.

Runs in the sandboxed process (``child.py``). FFmpeg reads from a file object with all protocols disabled, so a file
cannot make it open another one. Only the few frames that the decoder needs are in memory.
"""

from __future__ import annotations

import struct
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from itertools import islice
from typing import Any, BinaryIO

import av
import cv2
import numpy as np
from av.sidedata.sidedata import Type as SideDataType
from av.video.reformatter import VideoReformatter
from numpy.typing import NDArray

from model.masks.resize import scaled_size
from tasks.base.errors import FootageError
from tasks.base.limits import DEFAULT_FRAME_RATE, DecodeLimits
from tasks.decoding.channel import AudioChunk, Levels, VideoInfo, common_levels
from tasks.decoding.colours import Checkerboard, RgbConverter
from tasks.decoding.decoded import (
    DecodedFrame,
    audio_streams,
    decode_audio,
    decoded_frames,
    deinterlaced,
    with_damaged_end,
)
from tasks.decoding.demuxer import Demuxer, video_stream
from tasks.decoding.images import grey_to_rgb, levels_of_values
from tasks.decoding.resampling import Span, is_within, packets_for, resample

_HIGH_DEPTH_GREY = ("gray14", "gray16", "grayf32")
"""Pixel formats of thermal and scientific cameras, whose values cover only a part of the range."""
_ALPHA_DECODERS = {"vp8": "libvpx", "vp9": "libvpx-vp9"}
"""WebM stores alpha as side data, which FFmpeg's default decoders ignore."""
_NO_FOOTAGE = (
    av.stream.Disposition.attached_pic
    | av.stream.Disposition.timed_thumbnails
    | av.stream.Disposition.still_image
    | av.stream.Disposition.dependent
)
_MAX_SEARCHED_PACKETS = 2000  # a stream that has no second frame among these is a still image
_MIN_SKIPPING_RATE = 10.0  # frames per second, from which the reference frames alone are enough for thumbnails
_ASPECT_TOLERANCE = 0.02  # 854x480 and 640x360 are both 16:9


@dataclass(frozen=True, kw_only=True)
class Source:
    """A file that is read as a clip.

    Attributes:
        name: For messages.
        index: Selects a video stream other than the one that players show.
        stated_rate: Replaces the file's times.
        on_progress: Called with the count and time of the frames decoded so far, including dropped ones.
    """

    file: BinaryIO
    name: str
    limits: DecodeLimits
    board: Checkerboard
    index: int | None
    stated_rate: float | None
    on_progress: Callable[[int, float], None]

    def count_frame(self, number: int, seconds: float) -> None:
        """Report a decoded frame. Raises FootageError if the clip is too long."""
        self.limits.check_length(number, seconds, self.name)
        self.on_progress(number, seconds)


class VideoReader:
    """An open video. It needs no closing, because the process ends with its job.

    The constructor and every method may raise FootageError: "not_video", "no_video_stream", "too_large" or "corrupt".
    Damage may be detected only after some frames were yielded.
    """

    def __init__(self, source: Source) -> None:
        self._source = source
        with _as_footage_error(source.name):
            self._open()

    def _open(self) -> None:
        source = self._source
        self._demuxer = Demuxer(source.file, source.name)
        self._container = self._demuxer.container
        self._stream = video_stream(self._container, source.name, source.index)
        source.limits.check_frame_size(self._stream.codec_context.width, self._stream.codec_context.height, source.name)
        self._decoder = _video_decoder(self._stream, source.limits)
        self._declared_rate = self._demuxer.frame_rate(self._stream)
        assumed = source.limits.assumed_frame_rate if self._demuxer.is_raw else DEFAULT_FRAME_RATE
        self._rate = source.stated_rate or self._declared_rate or assumed
        self._has_timestamps = self._demuxer.has_timestamps(self._stream) and not source.stated_rate

    def _rewind(self) -> None:
        self._container.close()
        self._open()

    def frames(
        self, fps: float | None, spans: Sequence[Span], thumbnail_side: int | None
    ) -> Iterator[tuple[float, NDArray[np.uint8], bool]]:
        """Yield (seconds since the first frame, RGB uint8 [H, W, 3], whether the frame is damaged).

        Args:
            fps: Target frame rate for ``resample``; None keeps all frames.
            spans: If any are given, only their frames are yielded, and little else is decoded.
            thumbnail_side: Allows rough frames of this longer side, near the times that ``fps`` asks for.
        """
        with _as_footage_error(self._source.name):
            levels = self._levels()
            uses_alpha = self._uses_alpha()
            side = thumbnail_side if levels is None and not uses_alpha else None
            if side and self._has_timestamps and self._rate >= _MIN_SKIPPING_RATE:
                self._decoder.skip_frame = "NONREF"
            timed = self._timed(spans)
            frames = ((each.seconds, each) for each in (timed if side else deinterlaced(timed)))
            converter = _Converter(self._stream.codec_context, levels, self._source.board if uses_alpha else None)
            for seconds, each in frames if fps is None else resample(frames, fps):
                self._source.limits.check_frame_size(each.frame.width, each.frame.height, self._source.name)
                if not spans or is_within(seconds, spans):
                    image = converter.to_thumbnail(each.frame, side) if side else converter.to_upright_rgb(each.frame)
                    yield seconds, image, each.is_damaged
                elif seconds >= spans[-1][1]:
                    return

    def audio(self, track: int) -> Iterator[AudioChunk]:
        """Yield the chunks of an audio track, as ``decode_audio`` does."""
        with _as_footage_error(self._source.name):
            start = float((next(self._timed()).frame.pts or 0) * self._stream.time_base)
            self._rewind()
            packets = self._demuxer.packets(audio_streams(self._container)[track], 1 / self._rate)
            yield from decode_audio(packets, start)

    def _levels(self) -> Levels | None:
        """Return the value range over all frames of high-bit-depth greyscale video; None for other videos."""
        if not str(self._stream.codec_context.pix_fmt).startswith(_HIGH_DEPTH_GREY):
            return None
        levels = common_levels(levels_of_values(each.frame.to_ndarray()) for each in self._timed())
        self._rewind()
        return levels

    def _uses_alpha(self) -> bool:
        """Return whether the video has an alpha channel that is not zero throughout.

        Screen recorders write 32-bit pixels with an unused, zero fourth byte. That is not transparency.
        """
        declared = self._stream.codec_context
        if self._decoder is declared and not (declared.format and _has_alpha(declared.format)):
            return False
        is_used = any(_alpha(each.frame).any() for each in self._timed())
        self._rewind()
        return is_used

    def header_with_first_frame(self) -> VideoInfo:
        """Return the video's properties. Decodes the first frame, which carries the rotation."""
        with _as_footage_error(self._source.name):
            num_frames = self._demuxer.count_frames(self._stream)
            is_raw = self._demuxer.is_raw
            if is_raw:
                self._rewind()
            stream = self._stream
            first = next(self._timed())
            converter = _Converter(stream.codec_context)
            height, width, _ = converter.to_upright_rgb(first.frame).shape
        aspect = float(stream.sample_aspect_ratio or 1)
        seconds = self._demuxer.declared_seconds(stream)
        if self._source.stated_rate and seconds:
            seconds *= (self._declared_rate or DEFAULT_FRAME_RATE) / self._source.stated_rate
        tagged = (stream, self._container, *self._container.streams)
        return VideoInfo(
            width=width,
            height=height,
            num_frames=num_frames,
            frame_rate=self._rate if is_raw or self._source.stated_rate else self._declared_rate,
            duration_seconds=seconds,
            is_rate_assumed=bool(self._source.stated_rate) or (is_raw and self._declared_rate is None),
            pixel_aspect=1 / aspect if converter.is_transposed else aspect,
            may_jump=self._demuxer.may_jump,
            num_audio_tracks=len(audio_streams(self._container)),
            timecode=next((timecode[:16] for each in tagged if (timecode := _tag(each, "timecode"))), None),
        )

    def further_streams(self) -> list[int]:
        """Return the indices of the other video streams that can be decoded and have more than one frame."""
        streams = [each for each in self._container.streams.video if each.codec_context and each.width]
        others = [each.index for each in streams if each.index != self._stream.index]
        others = [index for index in others if not self._container.streams[index].disposition & _NO_FOOTAGE]
        counts = Counter[int]()
        with suppress(av.FFmpegError):
            for packet in islice(self._container.demux(streams), _MAX_SEARCHED_PACKETS) if others else ():
                counts[packet.stream.index] += packet.size > 0
                if all(counts[index] > 1 for index in others):
                    break
        return [index for index in others if counts[index] > 1]

    def _timed(self, spans: Sequence[Span] = ()) -> Iterator[DecodedFrame]:
        """Yield frames with non-decreasing times. Missing timestamps are derived from the frame rate."""
        stream = self._stream
        demuxer = self._demuxer
        rate = self._rate
        self._source.limits.check_length(stream.frames, demuxer.declared_seconds(stream) or 0.0, self._source.name)
        start: float | None = None
        previous = -1.0 / rate
        number = 0

        def seconds_of(packet: Any) -> float | None:
            self._source.on_progress(number, previous)  # skipping hours of packets is no stall
            return None if start is None or packet.pts is None else float(packet.pts * stream.time_base) - start

        packets = demuxer.packets(stream, 1 / rate)
        if spans and self._has_timestamps:
            packets = packets_for(packets, spans, seconds_of)
        decoded = decoded_frames(packets, stream, self._decoder, self._source.name)
        decoded = with_damaged_end(decoded) if demuxer.is_cut_off else decoded
        for number, (frame, is_damaged) in enumerate(decoded, start=1):
            if frame.pts is None or not self._has_timestamps:
                seconds = previous + 1.0 / rate
            else:
                position = float(frame.pts * stream.time_base)
                start = position if start is None else start
                seconds = position - start
            previous = max(seconds, previous, 0.0)
            self._source.count_frame(number, previous)
            yield DecodedFrame(previous, frame, is_damaged)


def _video_decoder(stream: Any, limits: DecodeLimits) -> Any:
    decoder = stream.codec_context
    if _tag(stream, "alpha_mode") == "1" and decoder.name in _ALPHA_DECODERS:
        decoder = av.CodecContext.create(_ALPHA_DECODERS[decoder.name], "r")
    decoder.thread_count = limits.threads
    decoder.options = {"max_pixels": str(limits.max_frame_pixels)}  # the size may change in mid-stream
    return decoder


def display_matrix(frame: Any) -> tuple[int, ...]:
    """Return the matrix by which players rotate a frame; empty if it has none.

    Read it once per video: a frame and its side data form a reference cycle that lives until garbage collection.
    """
    matrix = frame.side_data.get(SideDataType.DISPLAYMATRIX)
    return () if matrix is None else struct.unpack("=9i", bytes(matrix))


def apply_display_matrix(image: NDArray[np.uint8], matrix: tuple[int, ...]) -> NDArray[np.uint8]:
    """Rotate and mirror ``image`` [H, W, 3] by a display matrix, to the nearest multiple of 90 degrees.

    matrix: nine numbers a b u c d v x y w (ISO/IEC 14496-12, 6.2.2). Column x, row y is shown at column a x + c y, row
    b x + d y; translation and perspective (u v x y w) are ignored.
    """
    a, b, _, c, d = matrix[:5]
    if _swaps_sides(matrix):
        image = image.transpose(1, 0, 2)
        flip_columns, flip_rows = c < 0, b < 0
    else:
        flip_columns, flip_rows = a < 0, d < 0
    return np.ascontiguousarray(image[:: -1 if flip_rows else 1, :: -1 if flip_columns else 1])


def _swaps_sides(matrix: tuple[int, ...]) -> bool:
    a, b, _, c, d = matrix[:5]
    return abs(b) + abs(c) > abs(a) + abs(d)


class _Converter:
    """Converts the decoded frames of one video to RGB, with the size and rotation of the first frame.

    Args:
        codec: The stream's codec context.
        levels: Black and white point of high-bit-depth greyscale video.
        board: The background of a video with transparency.
    """

    def __init__(self, codec: Any, levels: Levels | None = None, board: Checkerboard | None = None) -> None:
        self._codec = codec
        self._levels = levels
        self._to_rgb = RgbConverter()
        self._board = board
        self._pixel_aspects: dict[tuple[int, int], float] = {}  # by (width, height), in order of appearance
        self._scaler = VideoReformatter()
        self._thumbnail_size: tuple[int, int] | None = None
        self._matrix: tuple[int, ...] = ()

    @property
    def is_transposed(self) -> bool:
        """Whether the display matrix swaps rows and columns."""
        return bool(self._matrix) and _swaps_sides(self._matrix)

    def to_thumbnail(self, frame: Any, side: int) -> NDArray[np.uint8]:
        """Return a small RGB image [h, w, 3] quickly: neither rotated nor in accurate colours."""
        self._thumbnail_size = self._thumbnail_size or scaled_size(frame.height, frame.width, side)
        height, width = self._thumbnail_size
        small = self._scaler.reformat(frame, width, height, "rgb24", interpolation="AREA", threads=1)
        return np.asarray(small.to_ndarray(), np.uint8)

    def to_upright_rgb(self, frame: Any) -> NDArray[np.uint8]:
        """Return a decoded frame as uint8 [H, W, 3], possibly a non-contiguous view."""
        if not self._pixel_aspects:
            self._matrix = display_matrix(frame)
        size = frame.width, frame.height
        # The codec runs a few frames ahead, so its aspect ratio is only reliable on the first frame of a size.
        pixel_aspect = self._pixel_aspects.setdefault(size, float(self._codec.sample_aspect_ratio or 1))
        if self._levels is None:
            image = self._to_rgb.convert(frame, self._codec.color_trc, self._codec.color_primaries)
        else:
            image = grey_to_rgb(frame.to_ndarray(), self._levels)
        if self._board:
            image = self._board.composite(image, _alpha(frame))
        first_size, first_aspect = next(iter(self._pixel_aspects.items()))
        if size != first_size:
            image = _letterboxed(image, first_size, pixel_aspect / first_aspect)
        return apply_display_matrix(image, self._matrix) if self._matrix else image


def _letterboxed(image: NDArray[np.uint8], size: tuple[int, int], pixel_aspect: float) -> NDArray[np.uint8]:
    """Scale an image to fit (width, height) without distortion, centred between black bars if its shape differs."""
    width, height = size
    wider = (image.shape[1] * pixel_aspect / image.shape[0]) / (width / height)
    wider = 1.0 if abs(wider - 1) < _ASPECT_TOLERANCE else wider
    columns, rows = max(1, round(width * min(wider, 1))), max(1, round(height / max(wider, 1)))
    interpolation = cv2.INTER_AREA if rows < image.shape[0] else cv2.INTER_CUBIC
    canvas = np.zeros((height, width, image.shape[2]), np.uint8)
    top, left = (height - rows) // 2, (width - columns) // 2
    canvas[top : top + rows, left : left + columns] = cv2.resize(image, (columns, rows), interpolation=interpolation)
    return canvas


def _has_alpha(pixel_format: Any) -> bool:
    return bool(pixel_format.has_palette or any(component.is_alpha for component in pixel_format.components))


def _alpha(frame: Any) -> NDArray[np.uint8]:
    """Return the alpha channel [H, W]; a frame without one is opaque."""
    return np.asarray(frame.to_ndarray(format="rgba")[..., 3], np.uint8)


def _tag(holder: Any, name: str) -> str | None:
    """Return a metadata tag of a stream or container. Matroska stores tag names in upper case."""
    return next((str(value) for key, value in holder.metadata.items() if key.lower() == name), None)


@contextmanager
def _as_footage_error(name: str) -> Iterator[None]:
    try:
        yield
    except MemoryError:
        raise
    except (av.FFmpegError, OSError, OverflowError, ValueError) as error:  # 64-bit sizes overflow seek
        cause = getattr(error, "strerror", None) or error
        raise FootageError("corrupt", f"{name} can not be decoded: {cause}") from error
