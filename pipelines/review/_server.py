"""The server of the review page: on loopback, with a secret in its address that is another one each time."""

from __future__ import annotations

import secrets
import socket
import threading
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import uvicorn

from pipelines.review._app import build_app
from pipelines.review._guard import Guard
from tasks.compute import share_free_memory
from tasks.errors import ServiceError
from tasks.review import Desk

_LOOPBACK = "127.0.0.1"


@dataclass(frozen=True)
class ReviewPage:
    """A page that is served, and the clips that it shows."""

    address: str
    desk: Desk


@contextmanager
def review_page(folder: Path, first: Sequence[str] = (), *, port: int = 0) -> Iterator[ReviewPage]:
    """Serve the page for the results in a folder; at the end of the block, what is being saved is waited for.

    first: names of clips that come before the others. port: 0 takes any that is free.
    Raises InputError for a folder without results, ServiceError when the port is taken.
    """
    share_free_memory()
    token = secrets.token_urlsafe(16)
    with Desk(folder, first) as desk, _listen(port) as listener:
        listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)  # else each short answer waits for 40 ms
        port = listener.getsockname()[1]
        app = Guard(build_app(desk, f"/{token}"), port=port, token=token)
        server = uvicorn.Server(
            uvicorn.Config(app, log_level="warning", access_log=False, lifespan="off", timeout_graceful_shutdown=1)
        )
        thread = threading.Thread(target=server.run, kwargs={"sockets": [listener]}, name="review server")
        thread.start()
        try:
            yield ReviewPage(f"http://{_LOOPBACK}:{port}/{token}/", desk)
        finally:
            server.should_exit = True
            thread.join()


def _listen(port: int) -> socket.socket:
    try:
        return socket.create_server((_LOOPBACK, port))
    except OSError as error:
        raise ServiceError(f"port {port} can not be used ({error.strerror}): name another --port, or none") from error
