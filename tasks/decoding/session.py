"""The caller's side of decoding: serves file bytes to the child process, receives frames and enforces the limits.

An exploited child could ignore its limits, so the caller itself checks time, file size, and frame count and size.
"""

from __future__ import annotations

import io
import os
import signal
import socket
import struct
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import asdict, dataclass
from typing import Any, BinaryIO, Self

import numpy as np
import psutil
from numpy.typing import NDArray

from tasks.base.errors import REJECTION_REASONS, FootageError, RejectionReason
from tasks.base.limits import DecodeLimits
from tasks.decoding.channel import AUDIO_RATES, MAX_AUDIO_CHANNELS, SPEAKERS, AudioChunk, ChannelError, SharedBlock
from tasks.decoding.server_handle import start_child
from tasks.storage.retries import is_transient

_WINDOW_BYTES = 1 << 20  # read from the file per request, at most
_AHEAD_BYTES = 32 << 20
"""Shared memory for the frames that a child decodes ahead, divided into 2 to 8 slots."""
_MIN_SLOTS = 2
_MAX_SLOTS = 8
_MAX_CHANNELS = 4


@dataclass(frozen=True, kw_only=True)
class Confinement:
    """The restrictions of ``confinement.py`` that work on this machine."""

    has_no_network: bool
    has_filtered_calls: bool


def confinement() -> Confinement:
    """Start a child and report its sandbox. Raises FootageError or ServiceError if decoding does not work at all."""
    with DecodeSession({"do": "confinement", "name": "no footage"}, DecodeLimits()) as session:
        answer = session.answer()
        return Confinement(
            has_no_network=bool(session.server.ready.get("no_network")),
            has_filtered_calls=bool(answer.get("filtered")),
        )


class DecodeSession:
    """A child process that runs one job of ``child.py``. Leaving the ``with`` block kills the child."""

    def __init__(self, job: dict[str, Any], limits: DecodeLimits, source: BinaryIO | None = None) -> None:
        """Start a job on the file ``source``, which stays open. Raises FootageError, ServiceError."""
        self._limits = limits
        self._name = str(job["name"])
        self._channel_axes = ((), (3,), (_MAX_CHANNELS,)) if job.get("keeps_alpha") else ((), (3,))
        self._waited = self._stalled = 0.0
        self._ring: SharedBlock | None = None
        self._slot_bytes = 0
        self._offer(io.BytesIO() if source is None else source)
        limits.check_bytes(self._num_bytes, self._name)
        self.server, self._pid, self._channel = start_child(has_network=job.get("live") == "url")
        self._window = SharedBlock.create(_WINDOW_BYTES)
        message = {**job, "limits": asdict(limits), "window_bytes": _WINDOW_BYTES, "num_bytes": self._num_bytes}
        self.send(message, self._window.fd)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        """End the child."""
        if self._pid:
            self.server.end(self._pid)
        self._pid = 0
        self._channel.close()
        self._window.close()
        if self._ring is not None:
            self._ring.close()

    def ask(self, request: dict[str, Any], source: BinaryIO) -> dict[str, Any]:
        """Send a request about another file, and wait for its answer."""
        self._offer(source)
        self.send({**request, "num_bytes": self._num_bytes})
        return self.answer()

    def send(self, message: dict[str, Any], fd: int | None = None) -> None:
        """Send a message without waiting. If the child has ended, the next ``answer`` reports it."""
        with suppress(ChannelError):
            self._channel.send(message, fd)

    def interrupt(self) -> None:
        """Make ``answer`` raise FootageError at once. Any thread may call this."""
        with suppress(OSError):
            self._channel.socket.shutdown(socket.SHUT_RDWR)

    def answer(self) -> dict[str, Any]:
        """Serve the child until it sends a result, and return that. Raises FootageError for a rejection or a limit."""
        while True:
            message = self._receive()
            with self.validating():
                if "read" in message:
                    self._read(int(message["read"]), int(message["bytes"]))
                elif "reserve" in message:
                    self._reserve(int(message["reserve"]))
                elif "alive" in message:
                    self._limits.check_length(int(message["alive"]), float(message["at"]), self._name)
                elif "rejected" in message:
                    raise _rejection(message)
                elif "wants_memory" in message:
                    raise _lack_of_memory(self._name, self._limits)
                else:
                    return message

    def picture(self, message: dict[str, Any]) -> NDArray[np.uint8]:
        """Return a copy of the array that ``message`` refers to, uint8 [H, W] or [H, W, C], and free its slot."""
        with self.validating():
            shape = tuple(int(side) for side in message["shape"])
            slot = int(message["slot"])
            num_bytes = int(np.prod(shape))
            is_picture = len(shape) in (2, 3) and min(shape) > 0 and shape[2:] in self._channel_axes
            if self._ring is None or not is_picture or num_bytes > self._slot_bytes:
                raise ValueError(f"a picture of shape {shape}")
            pixels = np.frombuffer(self._ring.memory, np.uint8, num_bytes, slot * self._slot_bytes)
            picture = pixels.reshape(shape).copy()
        self.send({"free": 1})
        return picture

    def audio_chunk(self, message: dict[str, Any]) -> AudioChunk:
        """Return a copy of the audio samples that ``message`` refers to, and free their slot."""
        with self.validating():
            samples = self.picture(message).view(np.int32)
            mask = int(message["channel_mask"])
            chunk = AudioChunk(int(message["rate"]), int(message["position"]), samples, mask)
            if chunk.sample_rate not in AUDIO_RATES or samples.shape[1] > MAX_AUDIO_CHANNELS:
                raise ValueError(f"audio of shape {samples.shape} at {chunk.sample_rate} Hz")
            if mask >> len(SPEAKERS) or mask.bit_count() not in (0, samples.shape[1]):
                raise ValueError(f"the channel mask {mask:#x} for {samples.shape[1]} channels")
        return chunk

    @contextmanager
    def validating(self) -> Iterator[None]:
        """Reject the footage if the block finds a message invalid: the decoder has a bug or was exploited."""
        try:
            yield
        except (KeyError, TypeError, ValueError, struct.error) as error:
            detail = f"the process that decoded {self._name} sent an invalid message: {error}"
            raise FootageError("crashed", detail) from error

    def _offer(self, source: BinaryIO) -> None:
        """Serve the child's reads from this file."""
        self._source = source
        with self._reading():
            self._num_bytes = source.seek(0, os.SEEK_END)

    @contextmanager
    def _reading(self) -> Iterator[None]:
        try:
            yield
        except Exception as error:  # each file system has its own exception types: botocore's, aiohttp's
            reason: RejectionReason = "unavailable" if is_transient(error) else "not_found"
            raise FootageError(reason, f"{self._name} could not be read to its end: {error}") from error

    def _receive(self) -> dict[str, Any]:
        remaining = min(self._limits.stall_seconds - self._stalled, self._limits.wall_seconds - self._waited)
        started = time.monotonic()
        try:
            message, fd = self._channel.receive(max(0.0, remaining))
        except TimeoutError as error:
            raise self._timeout_error() from error
        except ChannelError as error:
            raise self._exit_error(str(error)) from error
        waited = time.monotonic() - started
        self._waited += waited
        self._stalled = self._stalled + waited if "read" in message else 0.0
        if fd is not None:
            os.close(fd)
        return message

    def _timeout_error(self) -> FootageError:
        limits = self._limits
        if limits.stall_seconds - self._stalled < limits.wall_seconds - self._waited:
            return FootageError("timeout", f"no frame of {self._name} in time; {limits.expected('stall_seconds', 's')}")
        return FootageError("timeout", f"{self._name} took too long in all; {limits.expected('wall_seconds', 's')}")

    def _exit_error(self, cause: str) -> FootageError:
        pid = self._pid
        self._pid = 0
        status = self.server.end_and_wait(pid)
        if status == -signal.SIGXCPU:
            return FootageError("timeout", f"{self._name}: {self._limits.expected('cpu_seconds', 's of CPU time')}")
        if status in (None, -signal.SIGKILL):  # its own limits send other signals; None: the server died as well
            detail = f"the process that decoded {self._name} was killed from outside, possibly for lack of memory"
            return FootageError("unavailable", detail)
        how = f"was killed by {signal.Signals(-status).name}" if status < 0 else cause
        return FootageError("crashed", f"the process that decoded {self._name} {how}")

    def _read(self, offset: int, num_bytes: int) -> None:
        """Copy file bytes into the shared window. Bytes appended since the job started are ignored."""
        if not 0 <= offset <= self._num_bytes or not 0 <= num_bytes <= _WINDOW_BYTES:
            raise ValueError(f"asked for {num_bytes} bytes from {offset}")
        expected = min(num_bytes, self._num_bytes - offset)
        with self._reading():
            self._source.seek(offset)
            data = self._source.read(expected)
            if len(data) < expected:  # the decoder would mistake a short read for a damaged file
                raise EOFError(f"got {len(data)} of {expected} bytes from {offset}")
        self._window.memory[: len(data)] = data
        self.send({"got": len(data)})

    def _reserve(self, num_bytes: int) -> None:
        """Give the child a new ring of shared-memory slots of ``num_bytes`` each."""
        if not 0 < num_bytes <= max(_WINDOW_BYTES, self._limits.max_frame_pixels * _MAX_CHANNELS):
            raise ValueError(f"asked for slots of {num_bytes} bytes")
        if self._ring is not None:
            self._ring.close()
        num_slots = min(_MAX_SLOTS, max(_MIN_SLOTS, _AHEAD_BYTES // num_bytes))
        self._slot_bytes = num_bytes
        self._ring = SharedBlock.create(num_bytes * num_slots)
        self.send({"slots": num_slots, "slot_bytes": num_bytes}, self._ring.fd)


def _rejection(message: dict[str, Any]) -> FootageError:
    if message["rejected"] not in REJECTION_REASONS:
        raise ValueError(f"a rejection for {message['rejected']!r}")
    return FootageError(message["rejected"], str(message["detail"]))


def _lack_of_memory(name: str, limits: DecodeLimits) -> FootageError:
    """Return a permanent rejection if the machine still had free memory, and a transient one otherwise."""
    memory = psutil.virtual_memory()
    free = memory.available >> 20
    wanted = min(limits.memory_mb, memory.total // 2 >> 20)
    needs = f"{name} needs more memory to be decoded"
    if free < wanted:
        return FootageError("unavailable", f"{needs} than the {free} MB that this machine has left")
    return FootageError("too_large", f"{needs}; {limits.expected('memory_mb', 'MB of memory')}")
