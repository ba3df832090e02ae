"""The server of the pages of ``gwm review`` and ``gwm watch``. It admits only requests from the page itself.

Any website can make a browser send requests to loopback, also under a host name of its own (DNS rebinding). So a
request must have a loopback name in its Host header and this run's secret token in its path, and a request that changes
anything must have the page's own origin. The port in the Host header is not checked, because a tunnel changes it and
DNS rebinding depends on the name alone.
"""

from __future__ import annotations

import hashlib
import re
import secrets
import socket
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING

import uvicorn
from fastapi import Request
from fastapi.responses import JSONResponse, PlainTextResponse, RedirectResponse

from tasks.base.errors import GwmError, ServiceError

if TYPE_CHECKING:
    from starlette.types import ASGIApp, Message, Receive, Scope, Send

_LOOPBACK = "127.0.0.1"
_LOOPBACK_HOST = re.compile(r"(127\.0\.0\.1|localhost|\[::1\])(:[0-9]{1,5})?")
_POLICY = (
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data: blob:; media-src 'self'; "
    "connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
)
_SECURITY_HEADERS = [
    (b"content-security-policy", _POLICY.encode()),
    (b"cross-origin-resource-policy", b"same-origin"),
    (b"referrer-policy", b"no-referrer"),
    (b"x-content-type-options", b"nosniff"),
    (b"cache-control", b"no-cache"),
]


def refusal_reason(method: str, path: str, host: str, origin: str | None, *, token: str, command: str) -> str | None:
    """Return why a request is refused, or None if it is allowed."""
    if not _LOOPBACK_HOST.fullmatch(host):
        return (
            f"{command} answers only under the host names 127.0.0.1, localhost and [::1], to prevent DNS rebinding.\n"
            "From another machine, forward any local port to it (ssh -L 9000:127.0.0.1:PORT HOST) and open the printed "
            "address with that port: http://127.0.0.1:9000/SECRET/"
        )
    if not secrets.compare_digest(path.lstrip("/").partition("/")[0].encode(), token.encode()):
        return f"Open the full address that {command} printed: it ends in a secret that changes with every start."
    if origin != f"http://{host}" and (origin is not None or method not in ("GET", "HEAD")):
        return (
            "Cross-site request refused: the Origin header must match the Host header. A proxy that rewrites either "
            "is not supported; forward the port instead (ssh -L)."
        )
    return None


def single_use_address(address: str) -> str:
    """Return an address that redirects to that of ``serve``, once.

    A browser is started with this one, because every account on the machine can read the arguments of a process.
    """
    server, token, _ = address.rsplit("/", 2)
    return server + _single_use_path(token)


def _single_use_path(token: str) -> str:
    return f"/{hashlib.sha256(token.encode()).hexdigest()}"


class PageGuard:
    """Answers refused requests with 403 and the reason, and adds security headers to all other responses."""

    def __init__(self, app: ASGIApp, *, token: str, command: str) -> None:
        self._app = app
        self._token = token
        self._command = command
        self._is_redirect_used = False

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Handle one connection."""
        if scope["type"] != "http":
            return  # this closes a WebSocket
        headers = Request(scope).headers
        host = headers.get("host", "")
        origin = headers.get("origin")
        path = scope["path"]
        redirects = not self._is_redirect_used and secrets.compare_digest(
            path.encode(), _single_use_path(self._token).encode()
        )
        path = f"/{self._token}/" if redirects else path
        reason = refusal_reason(scope["method"], path, host, origin, token=self._token, command=self._command)
        if reason:
            await PlainTextResponse(f"{reason}\n", 403)(scope, receive, send)
            return

        async def send_with_headers(message: Message) -> None:
            if message["type"] == "http.response.start":
                message["headers"] = [*message.get("headers", ()), *_SECURITY_HEADERS]
            await send(message)

        self._is_redirect_used |= redirects
        await (RedirectResponse(path) if redirects else self._app)(scope, receive, send_with_headers)


async def error_response(request: Request, error: Exception) -> JSONResponse:
    """Return an exception's message as JSON; a handler for GwmError and OSError."""
    return JSONResponse({"error": str(error)}, status_code=400 if isinstance(error, GwmError) else 500)


@contextmanager
def serve(build_app: Callable[[str], ASGIApp], *, port: int, command: str) -> Iterator[str]:
    """Serve an application on loopback during the block, and yield its address, which has a new secret token.

    Args:
        build_app: Gets the prefix of all paths.
        port: 0 picks a free port.
        command: The command's name in refusals.

    Raises:
        ServiceError: If the port is in use.
    """
    token = secrets.token_urlsafe(16)
    with _listen(port) as listener:
        listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)  # else each short response is delayed by 40 ms
        port = listener.getsockname()[1]
        app = PageGuard(build_app(f"/{token}"), token=token, command=command)
        server = uvicorn.Server(
            uvicorn.Config(app, log_level="warning", access_log=False, lifespan="off", timeout_graceful_shutdown=1)
        )
        thread = threading.Thread(target=server.run, kwargs={"sockets": [listener]}, name="page server")
        thread.start()
        try:
            yield f"http://{_LOOPBACK}:{port}/{token}/"
        finally:
            server.should_exit = True
            thread.join()


def _listen(port: int) -> socket.socket:
    try:
        return socket.create_server((_LOOPBACK, port))
    except OSError as error:
        raise ServiceError(f"cannot use port {port} ({error.strerror}): choose another --port, or omit it") from error
