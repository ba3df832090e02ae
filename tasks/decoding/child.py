"""The sandboxed process that decodes one clip. It gets the bytes from its caller and returns frames.

``server.py`` forks it. It receives a job and limits, sandboxes itself, and works until the caller disconnects:

===============  ============================================================================
``probe``        return the properties of a video
``streams``      return the indices of its further video streams
``video``        stream its frames, as far ahead as the shared memory allows
``audio``        stream the PCM samples of one of its audio tracks
``images``       return one image, mask, value range, page count or time per request
``feed``         stream sampled frames and the compressed packets of a file or a live source
``mux``          return an MP4 file of such packets
``confinement``  return whether system calls are filtered, for ``gwm doctor``
===============  ============================================================================

Malicious footage can make it reject the clip, hang or crash; the caller detects all three.
"""

from __future__ import annotations

import codecs
import errno
import importlib
import io
import os
import pkgutil
import socket
import time
from collections.abc import Callable
from dataclasses import asdict
from typing import Any, NoReturn

import av
import cv2
import numpy as np
from numpy.typing import NDArray
from PIL import Image

from model.masks.resize import downscale, resize_nearest, scaled_size
from tasks.base.errors import FootageError
from tasks.base.limits import DecodeLimits
from tasks.decoding import images
from tasks.decoding.annotations import decode_annotation
from tasks.decoding.channel import Channel, ChannelError, Link, SharedBlock
from tasks.decoding.colours import Checkerboard
from tasks.decoding.confinement import confine
from tasks.decoding.decoded import deinterlacer
from tasks.decoding.demuxer import HEAD_BYTES
from tasks.decoding.feed import serve_feed
from tasks.decoding.remux import serve_mux
from tasks.decoding.stacks import StackReader, is_stack, stack_layout
from tasks.decoding.video import Source, VideoReader

_AUDIO_CHUNK_SAMPLES = 4096  # per message at most, so that the shared memory is allocated only once
_HEARTBEAT_SECONDS = 1.0
"""Interval of heartbeats while frames are decoded but dropped; far below the stall limit."""


def warm_up() -> None:
    """Run every decoder once: some import modules on first use, and the sandboxed process cannot open files."""
    cv2.setNumThreads(1)
    for module in pkgutil.walk_packages(av.__path__, "av."):
        if not module.name.endswith("__main__"):
            importlib.import_module(module.name)
    importlib.import_module("_strptime")
    Image.init()
    Image.MAX_IMAGE_PIXELS = None  # ``DecodeLimits.max_frame_pixels`` takes its place
    picture = np.zeros((16, 16, 3), np.uint8)
    codecs.lookup("unicode_escape")  # for the error messages of libheif
    # The encoder of HEIF would start threads before the fork.
    for file_format in {*images.FORMATS, *images.STACK_FORMATS} - {"HEIF"}:
        buffer = io.BytesIO()
        Image.fromarray(picture).save(
            buffer, file_format, **({"compression": "tiff_lzw"} if file_format == "TIFF" else {})
        )
        images.load_picture(buffer.getvalue(), "picture", formats=(file_format,))
    cv2.resize(picture, (8, 8), interpolation=cv2.INTER_AREA)
    frame = av.VideoFrame.from_ndarray(picture, format="rgb24").reformat(format="yuv420p")
    frame.to_ndarray(format="rgb24")
    deinterlacer(frame)
    images.levels_of(Image.fromarray(picture[..., 0].astype(np.uint16)))


def serve(end: socket.socket) -> NoReturn:
    """Run one job for the caller connected to ``end``, then exit the process."""
    channel = Channel(end)
    try:
        job, window = channel.receive(is_trusted=True)  # it may list thousands of spans
        if window is not None:
            limits = DecodeLimits(**job["limits"])
            link = Link(channel, SharedBlock(window, int(job["window_bytes"])))
            job["filtered"] = confine(limits, filters_calls="live" not in job)  # a live feed connects first
            _run(job, limits, link)
    except ChannelError:
        pass  # the caller has closed the connection
    finally:
        os._exit(0)


def _run(job: dict[str, Any], limits: DecodeLimits, link: Link) -> None:
    """Do a job, or tell the caller why it failed."""
    try:
        _do(job, limits, link)
    except FootageError as error:
        link.channel.send({"rejected": error.reason, "detail": error.detail})
    except ChannelError:
        raise
    except Exception as error:
        if _is_short_of_memory(error):
            link.channel.send({"wants_memory": True})
        else:  # a bug here or in a library
            bug = FootageError("internal", f"{job['name']} can not be decoded: {type(error).__name__}: {error}")
            link.channel.send({"rejected": bug.reason, "detail": bug.detail})


def _is_short_of_memory(error: Exception) -> bool:
    is_opencv = isinstance(error, cv2.error) and error.code == cv2.Error.StsNoMem
    return is_opencv or isinstance(error, MemoryError) or getattr(error, "errno", None) == errno.ENOMEM


def _do(job: dict[str, Any], limits: DecodeLimits, link: Link) -> None:
    match job["do"]:
        case "probe":
            link.channel.send({"header": asdict(_reader(_source(job, limits, link)).header_with_first_frame())})
        case "streams":
            link.channel.send({"streams": VideoReader(_source(job, limits, link)).further_streams()})
        case "video":
            _send_frames(_source(job, limits, link), job, link)
        case "audio":
            _send_audio(_source(job, limits, link), job["track"], link)
        case "images":
            _serve_images(job, limits, link)
        case "feed":
            serve_feed(job, limits, link)
        case "mux":
            serve_mux(job, link)
        case "confinement":
            link.channel.send({"filtered": job["filtered"]})


def _source(job: dict[str, Any], limits: DecodeLimits, link: Link) -> Source:
    return Source(
        file=link.open(job),
        name=job["name"],
        limits=limits,
        board=Checkerboard(keeps_alpha=bool(job.get("keeps_alpha"))),
        index=job.get("stream"),
        stated_rate=job.get("stated_rate"),
        on_progress=_heartbeat(link.channel),
    )


def _reader(source: Source) -> VideoReader | StackReader:
    head = source.file.read(HEAD_BYTES)
    return StackReader(source) if is_stack(head) and source.index is None else VideoReader(source)


def _send_frames(source: Source, job: dict[str, Any], link: Link) -> None:
    thumbnail_side = job["max_side"] if job["is_rough"] else None
    for seconds, image, is_damaged in _reader(source).frames(job["fps"], job["spans"], thumbnail_side):
        shrunk = downscale(_stretched(image, job["pixel_aspect"]), job["max_side"])
        link.send_picture(shrunk, {"seconds": seconds, "is_damaged": is_damaged, "has_alpha": source.board.is_visible})
    link.channel.send({"end": True})


def _stretched(image: NDArray[np.uint8], pixel_aspect: float) -> NDArray[np.uint8]:
    height, width = image.shape[:2]
    if pixel_aspect == 1:
        return image
    size = max(1, round(width * pixel_aspect)), height
    return np.asarray(cv2.resize(image, size, interpolation=cv2.INTER_CUBIC), np.uint8)


def _send_audio(source: Source, track: int, link: Link) -> None:
    for rate, position, samples, channel_mask in VideoReader(source).audio(track):
        link.reserve(_AUDIO_CHUNK_SAMPLES * samples[0].nbytes)
        for start in range(0, len(samples), _AUDIO_CHUNK_SAMPLES):
            chunk = samples[start : start + _AUDIO_CHUNK_SAMPLES].view(np.uint8)
            link.send_picture(chunk, {"rate": rate, "position": position + start, "channel_mask": channel_mask})
    link.channel.send({"end": True})


def _heartbeat(channel: Channel) -> Callable[[int, float], None]:
    last_sent = time.monotonic()

    def send(num_frames: int, seconds: float) -> None:
        nonlocal last_sent
        if time.monotonic() - last_sent > _HEARTBEAT_SECONDS:
            channel.send({"alive": num_frames, "at": seconds})
            last_sent = time.monotonic()

    return send


def _serve_images(job: dict[str, Any], limits: DecodeLimits, link: Link) -> NoReturn:
    board = Checkerboard(keeps_alpha=bool(job.get("keeps_alpha")))
    while True:
        _answer_about_image(link.wait_for("want"), limits, board, link)


def _answer_about_image(request: dict[str, Any], limits: DecodeLimits, board: Checkerboard, link: Link) -> None:
    file = link.open(request)
    name = request["name"]
    match request["want"]:
        case "picture":
            decoded = images.decode_image(file.read(), name, limits, request["levels"], board)
            if request["is_alone"] and decoded.num_pictures > 1:
                held = f"{name}, alone in its folder, holds {decoded.num_pictures} pictures"
                raise FootageError("not_video", f"{held}: name the file itself to have them as a clip")
            facts = {"size": decoded.image.shape[:2], "is_plain_jpeg": decoded.is_plain_jpeg}
            link.send_picture(downscale(decoded.image, request["max_side"]), facts | {"has_alpha": board.is_visible})
        case "mask":
            mask = decode_annotation(file.read(), name, limits)
            height, width = mask.shape
            shrunk = resize_nearest(mask, scaled_size(height, width, request["max_side"]))
            link.send_picture(shrunk, {"size": (height, width)})
        case "levels":
            link.channel.send({"levels": images.levels_of(images.load_picture(file.read(), name, limits))})
        case "count":
            link.channel.send({"count": images.count_pictures(file)})
        case "time":
            link.channel.send({"seconds": images.capture_seconds(Image.open(file, formats=images.FORMATS))})
        case "interval":
            link.channel.send({"seconds": stack_layout(Image.open(file, formats=images.FORMATS)).interval_seconds})
