"""The server of the review page. It listens on loopback, and its address contains a new secret token on each start."""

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
from tasks.compute import use_single_arena
from tasks.errors import ServiceError
from tasks.review import ReviewSession

_LOOPBACK = "127.0.0.1"


@dataclass(frozen=True)
class ReviewPage:
    """The address of a running review page, and its session."""

    address: str
    session: ReviewSession


@contextmanager
def review_page(folder: Path, first: Sequence[str] = (), *, port: int = 0) -> Iterator[ReviewPage]:
    """Serve the review page during the block; on exit, wait for saves in progress.

    Args:
        folder: The output folder of ``gwm segment``.
        first: Names of clips to list before the others.
        port: 0 picks a free port.

    Raises:
        InputError: If the folder has no results.
        ServiceError: If the port is in use.
    """
    use_single_arena()
    token = secrets.token_urlsafe(16)
    with ReviewSession(folder, first) as session, _listen(port) as listener:
        listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)  # else each short response is delayed by 40 ms
        port = listener.getsockname()[1]
        app = Guard(build_app(session, f"/{token}"), token=token)
        server = uvicorn.Server(
            uvicorn.Config(app, log_level="warning", access_log=False, lifespan="off", timeout_graceful_shutdown=1)
        )
        thread = threading.Thread(target=server.run, kwargs={"sockets": [listener]}, name="review server")
        thread.start()
        try:
            yield ReviewPage(f"http://{_LOOPBACK}:{port}/{token}/", session)
        finally:
            server.should_exit = True
            thread.join()


def _listen(port: int) -> socket.socket:
    try:
        return socket.create_server((_LOOPBACK, port))
    except OSError as error:
        raise ServiceError(f"cannot use port {port} ({error.strerror}): choose another --port, or omit it") from error
