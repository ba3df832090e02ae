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
from tasks.decoding.annotations import decode_annotation
from tasks.decoding.channel import Channel, ChannelError, SharedBlock
from tasks.decoding.checkerboard import NoBoard, WatchedBoard
from tasks.decoding.confinement import confine
from tasks.decoding.containers import HEAD_BYTES
from tasks.decoding.feed import serve_feed
from tasks.decoding.images import FORMATS, STACK_FORMATS, count_pictures, decode_image, levels_of, load_picture
from tasks.decoding.interlaced import deinterlacer
from tasks.decoding.link import Link, opened
from tasks.decoding.metadata import capture_seconds, stack_layout
from tasks.decoding.remux import serve_mux
from tasks.decoding.stacks import StackReader, is_stack
from tasks.decoding.video import VideoReader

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
    for file_format in {*FORMATS, *STACK_FORMATS} - {"HEIF"}:  # whose encoder would start threads before the fork
        buffer = io.BytesIO()
        Image.fromarray(picture).save(
            buffer, file_format, **({"compression": "tiff_lzw"} if file_format == "TIFF" else {})
        )
        load_picture(buffer.getvalue(), "picture", formats=(file_format,))
    cv2.resize(picture, (8, 8), interpolation=cv2.INTER_AREA)
    frame = av.VideoFrame.from_ndarray(picture, format="rgb24").reformat(format="yuv420p")
    frame.to_ndarray(format="rgb24")
    deinterlacer(frame)
    levels_of(Image.fromarray(picture[..., 0].astype(np.uint16)))


def serve(end: socket.socket) -> NoReturn:
    """Run one job for the caller connected to ``end``, then exit the process."""
    channel = Channel(end)
    try:
        job, window = channel.receive(is_trusted=True)  # it may list thousands of spans
        if window is not None:
            limits = DecodeLimits(**job["limits"])
            link = Link(channel, SharedBlock(window, int(job["window_bytes"])))
            job["filtered"] = confine(limits, filters_calls="live" not in job)  # a live feed connects first
            _do(job, limits, link)
    except ChannelError:
        pass  # the caller has closed the connection
    finally:
        os._exit(0)


def _do(job: dict[str, Any], limits: DecodeLimits, link: Link) -> None:
    try:
        _JOBS[job["do"]](job, limits, link)
    except FootageError as error:
        link.reject(error)
    except ChannelError:
        raise
    except Exception as error:
        if _is_short_of_memory(error):
            link.channel.send({"wants_memory": True})
        else:  # a bug here or in a library
            link.reject(FootageError("internal", f"{job['name']} can not be decoded: {type(error).__name__}: {error}"))


def _is_short_of_memory(error: Exception) -> bool:
    is_opencv = isinstance(error, cv2.error) and error.code == cv2.Error.StsNoMem
    return is_opencv or isinstance(error, MemoryError) or getattr(error, "errno", None) == errno.ENOMEM


def _reader(job: dict[str, Any], limits: DecodeLimits, link: Link, board: WatchedBoard) -> VideoReader | StackReader:
    file = opened(job, link)
    head = file.read(HEAD_BYTES)
    file.seek(0)
    if is_stack(head) and job.get("stream") is None:
        return StackReader(file, job["name"], limits, board, stated_rate=job.get("stated_rate"))
    return VideoReader(file, job["name"], limits, board, stated_rate=job.get("stated_rate"), index=job.get("stream"))


def _board(job: dict[str, Any]) -> WatchedBoard:
    return NoBoard() if job.get("keeps_alpha") else WatchedBoard()


def _probe(job: dict[str, Any], limits: DecodeLimits, link: Link) -> None:
    with _reader(job, limits, link, _board(job)) as video:
        link.channel.send({"header": asdict(video.header_with_first_frame())})


def _streams(job: dict[str, Any], limits: DecodeLimits, link: Link) -> None:
    with VideoReader(opened(job, link), job["name"], limits) as video:
        link.channel.send({"streams": video.further_streams()})


def _video(job: dict[str, Any], limits: DecodeLimits, link: Link) -> None:
    board = _board(job)
    with _reader(job, limits, link, board) as video:
        spans = [(start, end) for start, end in job.get("spans", ())]
        side = job["max_side"] if job.get("is_rough") else None
        frames = video.frames(job["fps"], on_decoded=_heartbeat(link.channel), spans=spans, thumbnail_side=side)
        for seconds, image, is_damaged in frames:
            shrunk = downscale(_stretched(image, job.get("pixel_aspect", 1)), job["max_side"])
            link.send_picture(shrunk, {"seconds": seconds, "is_damaged": is_damaged, "has_alpha": board.is_visible})
    link.channel.send({"end": True})


def _stretched(image: NDArray[np.uint8], pixel_aspect: float) -> NDArray[np.uint8]:
    height, width = image.shape[:2]
    if pixel_aspect == 1:
        return image
    size = max(1, round(width * pixel_aspect)), height
    return np.asarray(cv2.resize(image, size, interpolation=cv2.INTER_CUBIC), np.uint8)


def _audio(job: dict[str, Any], limits: DecodeLimits, link: Link) -> None:
    with VideoReader(opened(job, link), job["name"], limits, index=job.get("stream")) as video:
        for rate, position, samples, channel_mask in video.audio(job["track"]):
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


def _images(job: dict[str, Any], limits: DecodeLimits, link: Link) -> None:
    board = _board(job)
    while True:
        request = link.wait_for("want") | {"board": board}
        _ANSWERS[request["want"]](request, limits, link)


def _picture(request: dict[str, Any], limits: DecodeLimits, link: Link) -> None:
    name = request["name"]
    decoded = decode_image(opened(request, link).read(), name, limits, request["levels"], request["board"])
    if request.get("is_alone") and decoded.num_pictures > 1:
        held = f"{name}, alone in its folder, holds {decoded.num_pictures} pictures"
        raise FootageError("not_video", f"{held}: name the file itself to have them as a clip")
    height, width = decoded.image.shape[:2]
    shrunk = downscale(decoded.image, request["max_side"])
    facts = {"is_plain_jpeg": decoded.is_plain_jpeg, "has_alpha": request["board"].is_visible}
    link.send_picture(shrunk, {"size": (height, width), **facts})


def _mask(request: dict[str, Any], limits: DecodeLimits, link: Link) -> None:
    mask = decode_annotation(opened(request, link).read(), request["name"], limits)
    height, width = mask.shape
    shrunk = resize_nearest(mask, scaled_size(height, width, request["max_side"]))
    link.send_picture(shrunk, {"size": (height, width)})


def _levels(request: dict[str, Any], limits: DecodeLimits, link: Link) -> None:
    picture = load_picture(opened(request, link).read(), request["name"], limits)
    link.channel.send({"levels": levels_of(picture)})


def _count(request: dict[str, Any], limits: DecodeLimits, link: Link) -> None:
    link.channel.send({"count": count_pictures(opened(request, link))})


def _time(request: dict[str, Any], limits: DecodeLimits, link: Link) -> None:
    link.channel.send({"seconds": capture_seconds(Image.open(opened(request, link), formats=FORMATS))})


def _interval(request: dict[str, Any], limits: DecodeLimits, link: Link) -> None:
    link.channel.send({"seconds": stack_layout(Image.open(opened(request, link), formats=FORMATS)).interval_seconds})


_ANSWERS: dict[str, Callable[[dict[str, Any], DecodeLimits, Link], None]] = {
    "picture": _picture,
    "mask": _mask,
    "levels": _levels,
    "count": _count,
    "time": _time,
    "interval": _interval,
}
"""Handlers of the requests about an image file."""


def _report_confinement(job: dict[str, Any], limits: DecodeLimits, link: Link) -> None:
    link.channel.send({"filtered": job["filtered"]})


_JOBS: dict[str, Callable[[dict[str, Any], DecodeLimits, Link], None]] = {
    "probe": _probe,
    "streams": _streams,
    "video": _video,
    "audio": _audio,
    "images": _images,
    "feed": serve_feed,
    "mux": serve_mux,
    "confinement": _report_confinement,
}
