"""ASGI middleware that admits only requests from the review page itself.

Any website can make a browser send requests to loopback, also under a host name of its own (DNS rebinding). So a
request must have a loopback name in its Host header and this run's secret token in its path, and a request that changes
anything must have the page's own origin. The port in the Host header is not checked, because a tunnel changes it and
DNS rebinding depends on the name alone.
"""

from __future__ import annotations

import re
import secrets
from typing import TYPE_CHECKING

from fastapi import Request
from fastapi.responses import PlainTextResponse

if TYPE_CHECKING:
    from starlette.types import ASGIApp, Message, Receive, Scope, Send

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


def refusal_reason(method: str, path: str, host: str, origin: str | None, *, token: str) -> str | None:
    """Return why a request is refused, or None if it is allowed."""
    if not _LOOPBACK_HOST.fullmatch(host):
        return (
            "gwm review answers only under the host names 127.0.0.1, localhost and [::1], to prevent DNS rebinding.\n"
            "From another machine, forward any local port to it (ssh -L 9000:127.0.0.1:PORT HOST) and open the printed "
            "address with that port: http://127.0.0.1:9000/SECRET/"
        )
    if not secrets.compare_digest(path.lstrip("/").partition("/")[0].encode(), token.encode()):
        return "Open the full address that gwm review printed: it ends in a secret that changes with every start."
    if origin != f"http://{host}" and (origin is not None or method not in ("GET", "HEAD")):
        return (
            "Cross-site request refused: the Origin header must match the Host header. A proxy that rewrites either "
            "is not supported; forward the port instead (ssh -L)."
        )
    return None


class Guard:
    """Answers refused requests with 403 and the reason, and adds security headers to all other responses."""

    def __init__(self, app: ASGIApp, *, token: str) -> None:
        self._app, self._token = app, token

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] != "http":
            return  # this closes a WebSocket
        headers = Request(scope).headers
        host, origin = headers.get("host", ""), headers.get("origin")
        if reason := refusal_reason(scope["method"], scope["path"], host, origin, token=self._token):
            await PlainTextResponse(f"{reason}\n", 403)(scope, receive, send)
            return

        async def send_with_headers(message: Message) -> None:
            if message["type"] == "http.response.start":
                message["headers"] = [*message.get("headers", ()), *_SECURITY_HEADERS]
            await send(message)

        await self._app(scope, receive, send_with_headers)
