"""The decoder process's side of the connection to its caller."""

from __future__ import annotations

import io
import os
from collections import deque
from typing import Any, BinaryIO, cast

import numpy as np
from numpy.typing import NDArray

from tasks.base.errors import FootageError
from tasks.decoding.channel import Channel, SharedBlock

_READ_AHEAD_BYTES = 1 << 18  # read from the file per request to the caller


class Link:
    """The connection to the caller: requests file bytes, and returns arrays through a ring of shared-memory slots."""

    def __init__(self, channel: Channel, window: SharedBlock) -> None:
        self.channel = channel
        self.window = window
        self._ring: SharedBlock | None = None
        self._slot_bytes = 0
        self._num_slots = 0
        self._free = 0
        self._next_slot = 0
        self._requests: deque[float] = deque()

    def reject(self, error: FootageError) -> None:
        """Report why the footage cannot be decoded."""
        self.channel.send({"rejected": error.reason, "detail": error.detail})

    def read(self, offset: int, num_bytes: int) -> memoryview:
        """Return up to ``num_bytes`` of the file, valid until the next call."""
        self.channel.send({"read": offset, "bytes": min(num_bytes, self.window.num_bytes)})
        return memoryview(self.window.memory)[: int(self.wait_for("got")["got"])]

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
        self._next_slot = (self._next_slot + 1) % self._num_slots
        self._free = self._free - 1
        self.channel.send(message)

    def send_bytes(self, data: bytes) -> None:
        """Send data of any length, in as many slots as it takes."""
        self.reserve(self.window.num_bytes)
        for start in range(0, len(data), self.window.num_bytes):
            self.send_picture(np.frombuffer(data[start : start + self.window.num_bytes], np.uint8)[None], {"data": 1})

    def next_request(self, timeout: float | None) -> float | None:
        """Return the frame interval of the caller's next request for a frame; None if none comes in time."""
        while not self._requests and self.channel.has_message(timeout):
            self._take(self.channel.receive()[0])
        return self._requests.popleft() if self._requests else None

    def reserve(self, num_bytes: int) -> None:
        """Ask the caller for slots of ``num_bytes``, unless the current ones are large enough."""
        if num_bytes <= self._slot_bytes:
            return
        self.channel.send({"reserve": num_bytes})
        answer = self.wait_for("slots")
        self._slot_bytes = int(answer["slot_bytes"])
        self._num_slots = int(answer["slots"])
        self._ring = SharedBlock(answer["fd"], self._slot_bytes * self._num_slots)
        self._free = self._num_slots
        self._next_slot = 0

    def wait_for(self, key: str) -> dict[str, Any]:
        """Return the next message that has ``key``, with its file descriptor as ``fd``."""
        while True:
            message, fd = self.channel.receive()
            if key in message:
                return {**message, "fd": fd}
            self._take(message)

    def _take(self, message: dict[str, Any]) -> None:
        if "next" in message:
            self._requests.append(float(message["next"]))
        else:
            self._free += int(message["free"])


class _RemoteFile(io.RawIOBase):
    """A read-only file whose bytes come from the caller on request."""

    def __init__(self, link: Link, num_bytes: int) -> None:
        self._link = link
        self._num_bytes = num_bytes
        self._position = 0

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


def opened(job: dict[str, Any], link: Link) -> BinaryIO:
    """Return the file that the caller offers with a job or request."""
    num_bytes = int(job["num_bytes"])
    file = io.BufferedReader(_RemoteFile(link, num_bytes), _READ_AHEAD_BYTES)
    # demuxers seek often, and each seek beyond the buffer is a request to the caller
    return io.BytesIO(file.read()) if num_bytes <= link.window.num_bytes else cast(BinaryIO, file)
