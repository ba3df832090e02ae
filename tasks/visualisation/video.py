"""Writes videos frame by frame: H.264 with AAC audio for any player, or ProRes 4444 with alpha and PCM for editors.

Every audio channel is kept, and no two are mixed.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from fractions import Fraction
from pathlib import Path
from typing import Literal

import av
import cv2
import numpy as np
from av.video.reformatter import ColorRange, Colorspace, VideoReformatter
from numpy.typing import NDArray

from model.masks.shapes import Image
from tasks.base.errors import InputError
from tasks.decoding.channel import AudioChunk
from tasks.decoding.colours import assumed_colours

_AAC_BITS_PER_CHANNEL = 96_000  # per second
_AAC_LAYOUTS = {name: name for name in ("mono", "stereo", "2.1", "3.0", "4.0", "quad", "5.0", "5.1", "7.1")} | {
    "quad(side)": "quad",
    "5.0(side)": "5.0",
    "5.1(side)": "5.1",
}
"""The layouts that FFmpeg reads back from AAC with their speaker positions. AAC has one name for a surround pair."""
_FULL_RANGE_LAYOUTS = ("mono", "stereo", "3.0", "4.0", "5.0", "6.0", "7.0", "octagonal")
"""Layouts of AAC for 1 to 8 channels without an LFE channel, of which the encoder would keep only the bass."""

_TIME_BASE = Fraction(1, 120_000)  # whole ticks at 24, 25, 30, 50 and 60 frames per second, and at 1000/1001 of them
_NTSC = Fraction(1000, 1001)
_ROUNDED_BY = 0.0002  # relative error of a rounded rate such as 23.98, which stands for 24000/1001
_CLOCK_ERROR_SECONDS = 0.0011  # of the difference between two millisecond timestamps
_FAST_QP_STEP = 4  # offsets some of the size that the fastest preset adds
_ENCODER_THREADS = 4  # each encodes a frame of its own while the caller draws the next
_LARGEST_TERM = 65535  # of a sample aspect ratio in H.264

_BT709 = 1
_BT601 = 6
"""H.273 code points of HD and SD. Each has the same number for matrix, primaries and transfer."""

Codec = Literal["h264", "prores"]


def output_layouts(num_channels: int, channel_mask: int, *, lossless: bool) -> tuple[list[str], str | None]:
    """Return the layouts of the tracks that hold these channels, in order, and a notice of what they cannot keep."""
    name = av.AudioLayout(hex(channel_mask) if channel_mask else f"{num_channels} channels").name
    is_plain = num_channels <= 2 and not channel_mask  # players take these for mono and stereo
    if lossless and not is_plain:
        return [name], None
    if name in _AAC_LAYOUTS:
        return [_AAC_LAYOUTS[name]], None
    most = len(_FULL_RANGE_LAYOUTS)
    layouts = [_FULL_RANGE_LAYOUTS[min(most, num_channels - first) - 1] for first in range(0, num_channels, most)]
    if len(layouts) > 1:
        change = f"split the {num_channels} audio channels into {len(layouts)} tracks, of which players play the first"
    elif channel_mask:
        change = f"keep all audio channels, but not the speaker positions of {name}"
    else:
        return layouts, None
    return layouts, f"the MP4 videos {change}; the format cutout keeps them as they are"


class AudioTrack:
    """Encodes one audio track from time 0: gaps become silence, and samples before the write position are dropped."""

    def __init__(
        self, container: av.container.OutputContainer, first: AudioChunk, rest: Iterator[AudioChunk], *, lossless: bool
    ) -> None:
        self._container = container
        self._rest = rest
        self._next: AudioChunk | None = first
        self._rate = first.sample_rate
        self._channels = first.samples.shape[1]
        layouts, self.notice = output_layouts(self._channels, first.channel_mask, lossless=lossless)
        self._streams: list[av.AudioStream] = []
        for layout in layouts:
            stream = container.add_stream("pcm_s24le" if lossless else "aac", rate=self._rate, layout=layout)
            if not lossless:
                stream.bit_rate = _AAC_BITS_PER_CHANNEL * stream.layout.nb_channels
            self._streams.append(stream)
        self._position = 0

    def write_until(self, seconds: float) -> None:
        """Encode audio up to about ``seconds``, so that it is interleaved with the frames."""
        while self._next is not None and self._position < seconds * self._rate:
            self._advance(self._next)

    def finish(self) -> None:
        """Encode the audio that outlasts the frames, up to the first long gap, which may be a corrupt timestamp."""
        while self._next is not None and self._next.position - self._position <= self._rate:
            self._advance(self._next)
        for stream in self._streams:
            self._container.mux(stream.encode(None))

    def _advance(self, chunk: AudioChunk) -> None:
        gap = chunk.position - self._position
        if gap > 0:
            self._encode(np.zeros((min(gap, self._rate), self._channels), np.int32))
            return
        if -gap < len(chunk.samples):
            self._encode(chunk.samples[-gap:])
        self._next = next(self._rest, None)

    def _encode(self, samples: NDArray[np.int32]) -> None:
        for stream in self._streams:
            own, samples = np.hsplit(samples, [stream.layout.nb_channels])
            interleaved = np.ascontiguousarray(own).reshape(1, -1)
            frame = av.AudioFrame.from_ndarray(interleaved, format="s32", layout=stream.layout.name)
            frame.sample_rate = self._rate
            frame.time_base = Fraction(1, self._rate)
            frame.pts = self._position
            self._container.mux(stream.encode(frame))
        self._position += len(samples)


class VideoWriter:
    """Writes uint8 frames of one size: RGB as H.264 in yuv420p, which every browser plays, or RGBA as ProRes.

    4:2:0 chroma needs even sizes, so the last row or column of an odd size is repeated. Use it as a context manager.
    The file is complete only after the block, so write to a temporary name and rename it.
    """

    def __init__(
        self,
        path: Path,
        *,
        fps: float,
        crf: int = 20,
        codec: Codec = "h264",
        pixel_aspect: float = 1.0,
        keyframe_every: int = 250,
        audio: Sequence[Iterator[AudioChunk]] = (),
        timecode: str | None = None,
        fast: bool = False,
    ) -> None:
        """Open the file.

        Args:
            path: The output file.
            fps: Nominal frame rate.
            crf: x264 quality. 18 is visually lossless, and every 6 more halve the size.
            codec: ``h264`` in MP4, or ``prores`` in MOV.
            pixel_aspect: Sample aspect ratio.
            keyframe_every: Longest H.264 I-frame interval. Shorter ones make seeking faster.
            audio: One iterator per audio track, consumed in step with the frames.
            timecode: SMPTE timecode of the first frame, counted at ``fps``.
            fast: Encode H.264 in a quarter of the time, at a lower quality or a larger size.
        """
        if not 0 < fps <= 1000:
            raise InputError(f"VideoWriter(fps={fps}): expected frames a second between 0 and 1000")
        container = "mp4" if codec == "h264" else "mov"
        self._container = av.open(str(path), mode="w", format=container, options={"movflags": "+faststart"})
        self._codec = codec
        self._rate = exact_rate(fps)
        self._crf = crf
        self._keyframe_every = keyframe_every
        self._fast = fast
        self._pixel_aspect = Fraction(pixel_aspect).limit_denominator(_LARGEST_TERM)
        self._reformatter = VideoReformatter()
        self._stream: av.VideoStream | None = None
        self._size: tuple[int, int] | None = None
        self._last_tick = -1
        self._audio = audio
        self._timecode = timecode
        self._tracks: list[AudioTrack] = []
        self.num_frames = 0

    @property
    def audio_notices(self) -> tuple[str, ...]:
        """What AAC could not keep of the channel layouts; known after the first frame."""
        return tuple(dict.fromkeys(track.notice for track in self._tracks if track.notice))

    def write(self, picture: Image, time_seconds: float | None = None) -> None:
        """Append a frame at ``time_seconds``; by default one frame interval after the previous one."""
        if self._size not in (None, picture.shape[:2]):
            raise InputError(f"frame {self.num_frames} is {picture.shape[:2]}, expected {self._size}")
        self._size = picture.shape[:2]
        rows, columns = (side % 2 for side in self._size)
        even = np.pad(picture, ((0, rows), (0, columns), (0, 0)), mode="edge") if rows or columns else picture
        stream = self._stream or self._open(even.shape[1], even.shape[0])
        frame = self._converted(np.ascontiguousarray(even), stream)
        # Players require strictly increasing timestamps.
        self._last_tick = max(self._last_tick + 1, round(self._time_of(time_seconds) / _TIME_BASE))
        frame.pts = self._last_tick
        frame.time_base = _TIME_BASE
        self._container.mux(stream.encode(frame))
        for track in self._tracks:
            track.write_until(float(self._last_tick * _TIME_BASE))
        self.num_frames += 1

    def _time_of(self, seconds: float | None) -> Fraction:
        """Return the time of the next frame, snapped to the nominal rate if it differs only by timestamp rounding."""
        if seconds is None:
            return self.num_frames / self._rate
        steady = round(Fraction(seconds) * self._rate) / self._rate
        error = min(Fraction(_CLOCK_ERROR_SECONDS), 1 / (8 * self._rate))
        return steady if abs(steady - Fraction(seconds)) <= error else Fraction(seconds)

    def _converted(self, picture: Image, stream: av.VideoStream) -> av.VideoFrame:
        """Convert a frame to the pixel format and colour matrix of the stream."""
        matrix = assumed_colours(stream.width, stream.height)
        if self._fast and self._codec == "h264" and matrix == Colorspace.ITU601:  # OpenCV has only this matrix
            return av.VideoFrame.from_numpy_buffer(cv2.cvtColor(picture, cv2.COLOR_RGB2YUV_I420), format="yuv420p")
        frame = av.VideoFrame.from_numpy_buffer(picture, format="rgb24" if self._codec == "h264" else "rgba")
        frame = self._reformatter.reformat(
            frame,
            format=stream.pix_fmt,
            dst_colorspace=matrix,
            dst_color_range=ColorRange.MPEG,
            interpolation="POINT" if self._fast else None,  # of the chroma
        )
        frame.color_primaries = frame.color_trc = stream.codec_context.color_primaries  # for ProRes
        return frame

    def _open(self, width: int, height: int) -> av.VideoStream:
        stream = self._container.add_stream("libx264" if self._codec == "h264" else "prores_ks", rate=self._rate)
        stream.width, stream.height = width, height
        context = stream.codec_context
        stream.time_base = context.time_base = _TIME_BASE
        context.sample_aspect_ratio = self._pixel_aspect
        # Tag what players assume for untagged video, so that players that ignore tags show the same colours.
        standard = _BT709 if assumed_colours(width, height) == Colorspace.ITU709 else _BT601
        context.colorspace = context.color_primaries = context.color_trc = standard
        context.color_range = ColorRange.MPEG
        if self._codec == "h264":
            stream.pix_fmt = "yuv420p"
            context.thread_type = "FRAME"
            context.thread_count = _ENCODER_THREADS
            if self._fast:  # a constant quantiser needs no look-ahead
                speed = {"preset": "ultrafast", "qp": str(self._crf + _FAST_QP_STEP)}
            else:  # looks 10 frames ahead instead of 40: less memory, a third of the time, 10 % larger files
                speed = {"preset": "veryfast", "crf": str(self._crf)}
            stream.options = {"g": str(self._keyframe_every), **speed}
        else:
            stream.pix_fmt = "yuva444p10le"
            stream.options = {"profile": "4444"}
        if self._timecode:
            stream.metadata["timecode"] = self._timecode  # the muxer makes a timecode track of it
        for chunks in self._audio:
            if first := next(chunks, None):
                self._tracks.append(AudioTrack(self._container, first, chunks, lossless=self._codec == "prores"))
        self._stream = stream
        return stream

    def __enter__(self) -> VideoWriter:
        return self

    def __exit__(self, error_type: type[BaseException] | None, *_: object) -> None:
        """Close the file; unless the block has failed, flush the encoders first."""
        with self._container:
            if error_type is None and self._stream is not None:
                self._container.mux(self._stream.encode(None))
                for track in self._tracks:
                    track.finish()


def convert_timecode(timecode: str | None, source_fps: float, fps: float) -> str | None:
    """Return a SMPTE timecode counted at ``fps`` instead of ``source_fps``; None if it is malformed."""
    match = re.fullmatch(r"(\d\d:\d\d:\d\d)([:;.])(\d{2,3})", str(timecode), re.ASCII)
    if match is None or min(round(source_fps), round(fps)) < 1:
        return None
    clock, separator, frame = match.groups()
    separator = separator if round(fps) % 30 == 0 else ":"  # drop-frame exists only at multiples of 29.97
    return f"{clock}{separator}{int(frame) * round(fps) // round(source_fps):02d}"


def exact_rate(fps: float) -> Fraction:
    """Return the frame rate that a rounded number stands for: 23.976 is 24000/1001."""
    ntsc = round(Fraction(fps) / _NTSC) * _NTSC
    if abs(ntsc / Fraction(fps) - 1) < _ROUNDED_BY:
        return ntsc
    return max(Fraction(fps).limit_denominator(1001), Fraction(1, 1001))  # a time lapse may be slower still
