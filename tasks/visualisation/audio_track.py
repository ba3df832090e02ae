"""Encodes the audio of an output video. Every channel is kept, and no two are mixed."""

from __future__ import annotations

from collections.abc import Iterator
from fractions import Fraction

import av
import numpy as np
from numpy.typing import NDArray

from tasks.decoding.channel import AudioChunk

_AAC_BITS_PER_CHANNEL = 96_000  # per second
_AAC_LAYOUTS = {name: name for name in ("mono", "stereo", "2.1", "3.0", "4.0", "quad", "5.0", "5.1", "7.1")} | {
    "quad(side)": "quad",
    "5.0(side)": "5.0",
    "5.1(side)": "5.1",
}
"""The layouts that FFmpeg reads back from AAC with their speaker positions. AAC has one name for a surround pair."""
_FULL_RANGE_LAYOUTS = ("mono", "stereo", "3.0", "4.0", "5.0", "6.0", "7.0", "octagonal")
"""Layouts of AAC for 1 to 8 channels without an LFE channel, of which the encoder would keep only the bass."""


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
