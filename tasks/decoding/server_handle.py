"""Starts the fork server (``server.py``) on first use, and restarts it if it was killed."""

from __future__ import annotations

import atexit
import os
import socket
import subprocess
import sys
import threading
from contextlib import suppress
from pathlib import Path
from typing import cast

from tasks.base.errors import ServiceError
from tasks.decoding.channel import Channel, ChannelError

_START_SECONDS = 600.0  # enough for all imports on a slow disk of a busy machine
_MEMORY = {"MALLOC_MMAP_THRESHOLD_": str(32 << 20), "MALLOC_TRIM_THRESHOLD_": str(256 << 20)}
"""Makes glibc reuse a frame's memory for the next frame instead of returning it to the kernel."""

_KEPT_ENVIRONMENT = ("PATH", "LD_LIBRARY_PATH", "LANG", "LC_ALL", "TMPDIR")


class DecoderServer:
    """A running ``server.py``. ``ready`` is its first message."""

    def __init__(self, has_network: bool) -> None:
        self._lock = threading.Lock()
        ours, theirs = socket.socketpair()
        arguments = [str(theirs.fileno()), *(["network"] if has_network else [])]
        with theirs:
            self._process = subprocess.Popen(
                [sys.executable, "-P", "-m", "tasks.decoding.server", *arguments],
                pass_fds=(theirs.fileno(),),
                env=_bare_environment(),
                stdin=subprocess.DEVNULL,
                stdout=subprocess.DEVNULL,
                start_new_session=True,  # Ctrl-C must reach this process only
            )
        self._channel = Channel(ours)
        try:
            self.ready, _ = self._channel.receive(_START_SECONDS)
        except (ChannelError, TimeoutError) as error:
            self._process.kill()
            self.close()
            raise ServiceError(
                f"the process that decodes footage did not start ({error or 'no answer'}); run "
                f"'{sys.executable} -m tasks.decoding.server' and look at what it prints"
            ) from error

    def start(self) -> tuple[DecoderServer, int, Channel]:
        """Return this server, the process id of a new child, and the channel to it."""
        with self._lock:
            self._channel.send({"do": "start"})
            message, fd = self._channel.receive(_START_SECONDS)
            self._channel.send({"do": "confirm"})
        if fd is None:
            raise ChannelError("gave no child")
        return self, int(message["pid"]), Channel(socket.socket(fileno=fd))

    def end(self, pid: int) -> None:
        """Kill a child without waiting for its end."""
        with self._lock, suppress(ChannelError):
            self._channel.send({"do": "end", "pid": pid})

    def end_and_wait(self, pid: int) -> int | None:
        """Kill a child and return its exit status or the negated signal number; None if the server has died too."""
        with self._lock, suppress(ChannelError, TimeoutError):
            self._channel.send({"do": "wait", "pid": pid})
            return cast(int, self._channel.receive(_START_SECONDS)[0]["status"])
        return None

    def close(self) -> None:
        """End the server and its children."""
        self._channel.close()
        with suppress(subprocess.TimeoutExpired):
            self._process.wait(_START_SECONDS)


# By process id, since a forked process needs its own, and by whether it has the network.
_servers: dict[tuple[int, bool], DecoderServer] = {}
_lock = threading.Lock()


def start_child(*, has_network: bool = False) -> tuple[DecoderServer, int, Channel]:
    """Return the server, process id and channel of a new child. Raises ServiceError when the server dies twice."""
    try:
        return _server(has_network).start()
    except (ChannelError, TimeoutError):
        _close_server(has_network)
    try:
        return _server(has_network).start()
    except (ChannelError, TimeoutError) as error:
        raise ServiceError(f"the process that decodes footage ended twice ({error}); is memory short?") from error


def prepare_decoder() -> None:
    """Start the fork server in the background, so that its imports run beside those of the caller."""

    def start() -> None:
        with suppress(ServiceError):  # the first use tries again, and reports it
            _server(has_network=False)

    threading.Thread(target=start, daemon=True).start()


def _server(has_network: bool) -> DecoderServer:
    key = os.getpid(), has_network
    with _lock:
        if key not in _servers:
            _servers[key] = DecoderServer(has_network)
            atexit.register(_close_server, has_network)
        return _servers[key]


def _close_server(has_network: bool) -> None:
    with _lock:
        server = _servers.pop((os.getpid(), has_network), None)
    if server is not None:
        server.close()


def _bare_environment() -> dict[str, str]:
    """Return the environment that the server needs for its imports, without credentials."""
    kept = {name: os.environ[name] for name in _KEPT_ENVIRONMENT if name in os.environ} | _MEMORY
    one_thread = {"OPENBLAS_NUM_THREADS": "1", "OMP_NUM_THREADS": "1"}  # a process with threads can not be forked
    own = str(Path(__file__).resolve().parents[2])
    started_in = str(Path.cwd())
    paths = [os.path.abspath(path) for path in sys.path]  # noqa: PTH100 - '' is the current folder
    # Ray workers put the working directory first, and it may contain another package called tasks.
    return {
        **kept,
        **one_thread,
        "PYTHONPATH": os.pathsep.join(path for path in paths if path == own or path != started_in),
    }
