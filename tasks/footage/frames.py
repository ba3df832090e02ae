"""Reads the frames of video files, frame folders and single images, and the audio of videos.

Only a few frames are in memory at a time. Footage is untrusted, so each clip is decoded in its own sandboxed process
(``tasks/decoding``). This module lists folders, reads files, and pairs annotations with frames.

A frame folder plays at the rate that the user states, or else at ``IMAGE_FRAME_RATE``; ``times.py`` reads when its
images were taken. An annotation belongs to the frame of the same name; a frame may have none.
"""

from __future__ import annotations

import logging
import math
from collections.abc import Generator, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from itertools import takewhile
from pathlib import PurePosixPath
from typing import BinaryIO

import numpy as np
from numpy.typing import NDArray

from tasks.base.errors import UNREAD_REASONS, FootageError, InputError
from tasks.base.limits import DecodeLimits
from tasks.base.settings import Settings
from tasks.decoding.channel import AudioChunk, VideoInfo, common_levels
from tasks.decoding.resampling import Span, resample
from tasks.decoding.session import DecodeSession
from tasks.footage.files import base_name, list_images, open_footage, seekable, stream_of
from tasks.footage.images import ImageDecoder
from tasks.footage.search import FootageItem

_logger = logging.getLogger(__name__)


@dataclass(frozen=True, kw_only=True)
class DecodeOptions:
    """How frames are sampled and scaled.

    Attributes:
        fps: Frames per second to keep, selected by timestamp; None keeps all.
        max_side: Frames with a longer side are downscaled to it; None keeps the size. Frames are never enlarged.
        assumed_frame_rate: The true rate of the footage. It replaces the times that its files declare.
        spans: If any are given, only these sorted parts of a video are read.
        pixel_aspect: Stretches the width of a video by this factor, before ``max_side`` applies.
    """

    fps: float | None = None
    max_side: int | None = None
    assumed_frame_rate: float | None = field(default=None, repr=False)  # the repr is a part of the results' cache key
    spans: tuple[Span, ...] = field(default=(), repr=False)
    pixel_aspect: float = field(default=1.0, repr=False)
    keeps_alpha: bool = field(default=False, repr=False)

    def __post_init__(self) -> None:
        if self.fps is not None and not (math.isfinite(self.fps) and self.fps > 0):
            raise InputError(f"DecodeOptions(fps={self.fps}): expected frames per second above 0, or none")
        if self.max_side is not None and self.max_side < 16:
            raise InputError(f"DecodeOptions(max_side={self.max_side}): expected at least 16 pixels, or none")

    def at_most(self, side: int | None) -> DecodeOptions:
        """Return these options with ``max_side`` limited to ``side``."""
        sides = [each for each in (self.max_side, side) if each is not None]
        return replace(self, max_side=min(sides, default=None))

    def limits(self, base: DecodeLimits | None = None) -> DecodeLimits:
        """Return ``base``, by default the limits of the settings, with ``assumed_frame_rate`` if that is given."""
        base = Settings().decode if base is None else base
        return base if self.assumed_frame_rate is None else base.with_rate(self.assumed_frame_rate)


@dataclass(frozen=True, kw_only=True, eq=False)
class Frame:
    """One frame of a clip.

    Attributes:
        index: Position among the frames that are kept, from 0.
        time_seconds: Presentation time since the clip's first frame.
        image: uint8 [H, W, 3], RGB, upright.
        jpeg: The bytes of the source file if it is a JPEG that decodes to exactly ``image``; otherwise None.
        annotation: bool [H, W], true for foreground; None if the frame has none.
        source_name: Name of the file that the frame came from.
        is_damaged: Whether the decoder had to conceal lost data.
        has_alpha: Whether it, or an earlier frame, has a checkerboard behind its transparency.
    """

    index: int
    time_seconds: float
    image: NDArray[np.uint8]
    jpeg: bytes | None = None
    annotation: NDArray[np.bool_] | None = None
    source_name: str
    is_damaged: bool = False
    has_alpha: bool = False


_ALL = DecodeOptions()


def iterate_frames(
    item: FootageItem, options: DecodeOptions = _ALL, limits: DecodeLimits | None = None
) -> Generator[Frame]:
    """Yield the frames of a clip in order. Closing the iterator ends the decoder process.

    ``limits`` defaults to those of the settings. Raises FootageError, possibly after some frames: a clip is known to
    be valid only once the iterator is exhausted.
    """
    limits = options.limits(limits)
    yield from _video_frames(item, options, limits) if item.kind == "video" else _image_frames(item, options, limits)


def iterate_thumbnails(item: FootageItem, fps: float, side: int, limits: DecodeLimits | None = None) -> Iterator[Frame]:
    """Yield about ``fps`` small frames per second of a video, as fast as possible. They may not be upright."""
    options = DecodeOptions(fps=fps, max_side=side)
    return _video_frames(item, options, options.limits(limits), is_rough=True)


def iterate_audio(item: FootageItem, track: int) -> Generator[AudioChunk, None, None]:
    """Yield the samples of one of the ``VideoInfo.num_audio_tracks`` of a video.

    Broken audio ends the track with a warning, because the frames are still usable. Raises FootageError if the file
    can no longer be read.
    """
    limits = Settings().decode
    try:
        with _video_session(item, limits, do="audio", track=track) as session:
            num_samples = 0
            while "end" not in (message := session.answer()):
                chunk = session.audio_chunk(message)
                num_samples += len(chunk.samples)
                limits.check_length(0, num_samples / chunk.sample_rate, base_name(item.uri))
                yield chunk
    except FootageError as error:
        if error.reason in UNREAD_REASONS:
            raise
        _logger.warning("%s: audio track %d is incomplete in the output videos: %s", item.clip, track + 1, error.detail)


def probe(item: FootageItem, limits: DecodeLimits | None = None) -> VideoInfo:
    """Return size, length and frame rate of a clip without decoding all of it. Raises FootageError."""
    limits = Settings().decode if limits is None else limits
    if item.kind == "video":
        with _video_session(item, limits, do="probe") as session, session.validating():
            return VideoInfo(**session.answer()["header"])
    uris = _image_uris(item)
    with ImageDecoder(limits, base_name(item.uri)) as decoder:
        first = decoder.image(uris[0], item.within, None)
    return VideoInfo(
        width=first.size[1],
        height=first.size[0],
        num_frames=len(uris),
        frame_rate=limits.image_frame_rate,
        duration_seconds=len(uris) / limits.image_frame_rate,
        is_rate_assumed=len(uris) > 1,
    )


def further_streams(item: FootageItem, limits: DecodeLimits, opened: BinaryIO | None = None) -> tuple[int, ...]:
    """Return the indices of a file's video streams besides the one that players show, without cover art or thumbnails.

    ``opened`` is the file, if the caller has it open and seekable; it gets closed.
    Raises FootageError only if the file cannot be read. Decoding reports what is wrong with its content.
    """
    if item.kind != "video" or stream_of(item.uri) is not None:
        return ()
    try:
        with _video_session(item, limits, opened, do="streams") as session, session.validating():
            return tuple(map(int, session.answer()["streams"]))
    except FootageError as error:
        if error.reason in UNREAD_REASONS:
            raise
        return ()


@contextmanager
def _video_session(
    item: FootageItem, limits: DecodeLimits, opened: BinaryIO | None = None, /, **job: object
) -> Iterator[DecodeSession]:
    name = base_name(item.uri)
    job |= {"stream": stream_of(item.uri), "stated_rate": limits.frame_rate if limits.replaces_times else None}
    with (
        seekable(opened or open_footage(item.uri, item.within), limits, name) as file,
        DecodeSession({**job, "name": name}, limits, file) as session,
    ):
        yield session


def _video_frames(
    item: FootageItem, options: DecodeOptions, limits: DecodeLimits, *, is_rough: bool = False
) -> Iterator[Frame]:
    name = base_name(item.uri)
    with _video_session(item, limits, do="video", is_rough=is_rough, **vars(options)) as session:
        index = 0
        while "end" not in (message := session.answer()):
            with session.validating():
                seconds = float(message["seconds"])
            limits.check_length(index + 1, seconds, name)
            yield Frame(
                index=index,
                time_seconds=seconds,
                image=session.picture(message),
                source_name=name,
                is_damaged=bool(message.get("is_damaged")),
                has_alpha=bool(message.get("has_alpha")),
            )
            index += 1


def _image_frames(item: FootageItem, options: DecodeOptions, limits: DecodeLimits) -> Iterator[Frame]:
    annotations = _annotation_uris(item)
    timed = [(position / limits.image_frame_rate, uri) for position, uri in enumerate(_image_uris(item))]
    limits.check_length(len(timed), timed[-1][0], base_name(item.uri))
    chosen = timed if options.fps is None else list(resample(timed, options.fps))
    size: tuple[int, int] | None = None
    with ImageDecoder(limits, base_name(item.uri), keeps_alpha=options.keeps_alpha) as decoder:
        is_folder = item.kind == "frames"
        is_alone = is_folder and len(timed) == 1
        ranges = (decoder.levels(uri, item.within) for _, uri in timed)
        levels = common_levels(takewhile(bool, ranges)) if is_folder else None
        for index, (seconds, uri) in enumerate(chosen):
            decoded = decoder.image(uri, item.within, options.max_side, levels, is_alone=is_alone)
            height, width = decoded.size
            if size is not None and decoded.size != size:
                got = f"{width}x{height}"
                before = f"{size[1]}x{size[0]}"
                detail = f"{base_name(uri)} is {got}, frames before it are {before}; expected equal sizes"
                detail += f". To segment unrelated photos one by one, name the files: '{item.uri}/*'"
                raise FootageError("mixed_sizes", detail)
            size = decoded.size
            mask_uri = annotations.get(_stem(uri))
            yield Frame(
                index=index,
                time_seconds=seconds,
                image=decoded.image,
                jpeg=decoded.jpeg,
                annotation=None if mask_uri is None else decoder.mask(mask_uri, item.within, options.max_side, size),
                source_name=base_name(uri),
                has_alpha=decoded.has_alpha,
            )


def _image_uris(item: FootageItem) -> tuple[str, ...]:
    return list_images(item.uri, item.within) if item.kind == "frames" else (item.uri,)


def _annotation_uris(item: FootageItem) -> dict[str, str]:
    """Return the masks by the stem of their frame."""
    if item.annotation_uri is None:
        return {}
    by_stem = {_stem(uri): uri for uri in list_images(item.annotation_uri, item.within)}
    frames = {_stem(uri) for uri in _image_uris(item)}
    if not frames & by_stem.keys():
        example = base_name(next(iter(by_stem.values())))
        detail = f"no mask in {item.annotation_uri} is named like a frame of {item.uri} (such as {example})"
        raise FootageError("annotation_mismatch", detail)
    return by_stem


def _stem(uri: str) -> str:
    return PurePosixPath(base_name(uri)).stem
