"""The sandboxed process that decodes one clip. It gets the bytes from its caller and returns frames.

``_server.py`` forks it. It receives a job and limits, sandboxes itself, and works until the caller disconnects:

===============  ============================================================================
``probe``        return the properties of a video
``video``        stream its frames, as far ahead as the shared memory allows
``audio``        stream the PCM samples of one of its audio tracks
``images``       return one image, mask, value range or page count per request
``confinement``  return whether system calls are filtered, for ``gwm doctor``
===============  ============================================================================

Malicious footage can make it reject the clip, hang or crash; the caller detects all three.
"""

from __future__ import annotations

import errno
import importlib
import io
import os
import pkgutil
import socket
import time
from collections.abc import Callable
from dataclasses import asdict
from typing import Any, BinaryIO, NoReturn, cast

import av
import cv2
import numpy as np
from numpy.typing import NDArray
from PIL import Image

from model.masks import downscale, resize_nearest, scaled_size
from tasks.decoding._channel import Channel, ChannelError, SharedBlock
from tasks.decoding._confinement import confine
from tasks.decoding._containers import HEAD_BYTES
from tasks.decoding._interlaced import deinterlacer
from tasks.decoding._stacks import StackReader, is_stack
from tasks.decoding._video import VideoReader
from tasks.decoding.annotations import decode_annotation
from tasks.decoding.checkerboard import Checkerboard
from tasks.decoding.images import FORMATS, STACK_FORMATS, count_pictures, decode_image, levels_of, load_picture
from tasks.errors import FootageError
from tasks.limits import DecodeLimits

_READ_AHEAD_BYTES = 1 << 18  # read from the file per request to the caller
_AUDIO_CHUNK_SAMPLES = 4096  # per message at most, so that the shared memory is allocated only once
_HEARTBEAT_SECONDS = 1.0
"""Interval of heartbeats while frames are decoded but dropped; far below the stall limit."""


def warm_up() -> None:
    """Run every decoder once: some import modules on first use, and the sandboxed process cannot open files."""
    cv2.setNumThreads(1)
    for module in pkgutil.walk_packages(av.__path__, "av."):
        if not module.name.endswith("__main__"):
            importlib.import_module(module.name)
    Image.init()
    picture = np.zeros((16, 16, 3), np.uint8)
    for file_format in (*FORMATS, *STACK_FORMATS):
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
        job, window = channel.receive()
        if window is not None:
            limits = DecodeLimits(**job["limits"])
            link = _Link(channel, SharedBlock(window, int(job["window_bytes"])))
            job["filtered"] = confine(limits)
            _do(job, limits, link)
    except ChannelError:
        pass  # the caller has closed the connection
    finally:
        os._exit(0)


def _do(job: dict[str, Any], limits: DecodeLimits, link: _Link) -> None:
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


class _Link:
    """The connection to the caller: requests file bytes, and returns arrays through a ring of shared-memory slots."""

    def __init__(self, channel: Channel, window: SharedBlock) -> None:
        self.channel, self.window = channel, window
        self._ring: SharedBlock | None = None
        self._slot_bytes = 0
        self._num_slots = 0
        self._free = 0
        self._next_slot = 0

    def reject(self, error: FootageError) -> None:
        self.channel.send({"rejected": error.reason, "detail": error.detail})

    def read(self, offset: int, num_bytes: int) -> memoryview:
        """Return up to ``num_bytes`` of the file, valid until the next call."""
        self.channel.send({"read": offset, "bytes": min(num_bytes, self.window.num_bytes)})
        return memoryview(self.window.memory)[: int(self._wait_for("got")["got"])]

    def send_picture(self, picture: NDArray[Any], message: dict[str, Any]) -> None:
        """Copy an array into the next free slot, waiting for one if needed, and send ``message`` with it."""
        self.reserve(picture.nbytes)
        while not self._free:
            self._take(self.channel.receive()[0])
        assert self._ring is not None, "reserve sets it"
        start = self._next_slot * self._slot_bytes
        target = np.frombuffer(self._ring.memory, np.uint8, picture.nbytes, start)
        np.copyto(target.reshape(picture.shape), picture.view(np.uint8))
        message = {**message, "shape": picture.shape, "slot": self._next_slot}
        self._next_slot, self._free = (self._next_slot + 1) % self._num_slots, self._free - 1
        self.channel.send(message)

    def reserve(self, num_bytes: int) -> None:
        """Ask the caller for slots of ``num_bytes``, unless the current ones are large enough."""
        if num_bytes <= self._slot_bytes:
            return
        self.channel.send({"reserve": num_bytes})
        answer = self._wait_for("slots")
        self._slot_bytes, self._num_slots = int(answer["slot_bytes"]), int(answer["slots"])
        self._ring = SharedBlock(answer["fd"], self._slot_bytes * self._num_slots)
        self._free, self._next_slot = self._num_slots, 0

    def _wait_for(self, key: str) -> dict[str, Any]:
        while True:
            message, fd = self.channel.receive()
            if key in message:
                return {**message, "fd": fd}
            self._take(message)

    def _take(self, message: dict[str, Any]) -> None:
        self._free += int(message["free"])


class _RemoteFile(io.RawIOBase):
    """A read-only file whose bytes come from the caller on request."""

    def __init__(self, link: _Link, num_bytes: int) -> None:
        self._link, self._num_bytes, self._position = link, num_bytes, 0

    def readable(self) -> bool:
        return True

    def seekable(self) -> bool:
        return True

    def seek(self, offset: int, whence: int = os.SEEK_SET) -> int:
        base = {os.SEEK_SET: 0, os.SEEK_CUR: self._position, os.SEEK_END: self._num_bytes}[whence]
        self._position = max(0, base + offset)
        return self._position

    def tell(self) -> int:
        return self._position

    def readinto(self, target: Any) -> int:
        if self._position >= self._num_bytes:
            return 0
        data = self._link.read(self._position, len(target))
        target[: len(data)] = data
        self._position += len(data)
        return len(data)


def _opened(job: dict[str, Any], link: _Link) -> BinaryIO:
    num_bytes = int(job["num_bytes"])
    file = io.BufferedReader(_RemoteFile(link, num_bytes), _READ_AHEAD_BYTES)
    # demuxers seek often, and each seek beyond the buffer is a request to the caller
    return io.BytesIO(file.read()) if num_bytes <= link.window.num_bytes else cast(BinaryIO, file)


def _reader(job: dict[str, Any], limits: DecodeLimits, link: _Link) -> VideoReader | StackReader:
    file = _opened(job, link)
    head = file.read(HEAD_BYTES)
    file.seek(0)
    return (StackReader if is_stack(head) else VideoReader)(file, job["name"], limits)


def _probe(job: dict[str, Any], limits: DecodeLimits, link: _Link) -> None:
    with _reader(job, limits, link) as video:
        link.channel.send({"header": asdict(video.header_with_first_frame())})


def _video(job: dict[str, Any], limits: DecodeLimits, link: _Link) -> None:
    with _reader(job, limits, link) as video:
        for seconds, image, is_damaged in video.frames(job["fps"], on_decoded=_heartbeat(link.channel)):
            shrunk = downscale(image, job["max_side"])
            link.send_picture(shrunk, {"seconds": seconds, "is_damaged": is_damaged})
    link.channel.send({"end": True})


def _audio(job: dict[str, Any], limits: DecodeLimits, link: _Link) -> None:
    with VideoReader(_opened(job, link), job["name"], limits) as video:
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


def _images(job: dict[str, Any], limits: DecodeLimits, link: _Link) -> None:
    board = Checkerboard()
    while True:
        request = link._wait_for("want") | {"board": board}
        _ANSWERS[request["want"]](request, limits, link)


def _picture(request: dict[str, Any], limits: DecodeLimits, link: _Link) -> None:
    name = request["name"]
    decoded = decode_image(_opened(request, link).read(), name, limits, request["levels"], request["board"])
    if request.get("is_alone") and decoded.num_pictures > 1:
        held = f"{name}, alone in its folder, holds {decoded.num_pictures} pictures"
        raise FootageError("not_video", f"{held}: name the file itself to have them as a clip")
    height, width = decoded.image.shape[:2]
    shrunk = downscale(decoded.image, request["max_side"])
    link.send_picture(shrunk, {"size": (height, width), "is_plain_jpeg": decoded.is_plain_jpeg})


def _mask(request: dict[str, Any], limits: DecodeLimits, link: _Link) -> None:
    mask = decode_annotation(_opened(request, link).read(), request["name"], limits)
    height, width = mask.shape
    shrunk = resize_nearest(mask, scaled_size(height, width, request["max_side"]))
    link.send_picture(shrunk, {"size": (height, width)})


def _levels(request: dict[str, Any], limits: DecodeLimits, link: _Link) -> None:
    picture = load_picture(_opened(request, link).read(), request["name"], limits)
    link.channel.send({"levels": levels_of(picture)})


def _count(request: dict[str, Any], limits: DecodeLimits, link: _Link) -> None:
    link.channel.send({"count": count_pictures(_opened(request, link))})


_ANSWERS: dict[str, Callable[[dict[str, Any], DecodeLimits, _Link], None]] = {
    "picture": _picture,
    "mask": _mask,
    "levels": _levels,
    "count": _count,
}
"""Handlers of the requests about an image file."""


def _report_confinement(job: dict[str, Any], limits: DecodeLimits, link: _Link) -> None:
    link.channel.send({"filtered": job["filtered"]})


_JOBS: dict[str, Callable[[dict[str, Any], DecodeLimits, _Link], None]] = {
    "probe": _probe,
    "video": _video,
    "audio": _audio,
    "images": _images,
    "confinement": _report_confinement,
}
