"""Keeps other websites and callers without the password out of the servers of Prefect and MLflow.

Any website can make a browser send requests to loopback, and any account of the machine can connect to it.
"""

from __future__ import annotations

import base64
import os
import secrets
from collections.abc import Mapping
from http import HTTPStatus
from typing import TYPE_CHECKING

from starlette.datastructures import Headers
from starlette.responses import PlainTextResponse

from pipelines.runtime.password import SERVER_VARIABLES

if TYPE_CHECKING:
    from starlette.types import ASGIApp, Receive, Scope, Send

_FOREIGN = "Cross-site request refused: only this server's own pages may call it.\n"
_NO_PASSWORD = (
    "The password is missing or wrong. In a shell, run the `source` line that `gwm up` prints. In a browser, enter the "
    "user name gwm and the content of the file `password` in GWM_HOME.\n"
)


def is_foreign(headers: Mapping[str, str]) -> bool:
    """Return whether a page of another origin has sent a request. Following a link from such a page does not count."""
    site = headers.get("sec-fetch-site")
    if site == "same-origin":  # the browser's own verdict, which also holds behind a proxy that rewrites Host
        return False
    if "origin" in headers:
        return headers["origin"].partition("://")[2] != headers.get("host")
    return site in ("same-site", "cross-site") and headers.get("sec-fetch-dest") != "document"


def has_password(headers: Mapping[str, str], password: str) -> bool:
    """Return whether a request has this password, by HTTP basic authentication under any user name."""
    try:
        credentials = base64.b64decode(headers.get("authorization", "").removeprefix("Basic "))
    except ValueError:
        return False
    return secrets.compare_digest(credentials.partition(b":")[2], password.encode())


class Guard:
    """Answers a foreign origin with 403. With a ``password``, it answers 401 without it, except at ``/health``."""

    def __init__(self, app: ASGIApp, password: str | None = None) -> None:
        self._app = app
        self._password = password

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Handle one connection."""
        refusal = None if scope["type"] == "lifespan" else self._refusal(Headers(scope=scope), scope["path"])
        if refusal is None:
            await self._app(scope, receive, send)
        elif scope["type"] == "websocket":
            await send({"type": "websocket.close"})
        else:
            await refusal(scope, receive, send)

    def _refusal(self, headers: Headers, path: str) -> PlainTextResponse | None:
        if is_foreign(headers):
            return PlainTextResponse(_FOREIGN, HTTPStatus.FORBIDDEN)
        if self._password is None or path == "/health" or has_password(headers, self._password):
            return None
        return PlainTextResponse(_NO_PASSWORD, HTTPStatus.UNAUTHORIZED, {"WWW-Authenticate": 'Basic realm="gwm"'})


def prefect_app() -> Guard:
    """Return Prefect's application, which checks the password itself, because its UI has a login page."""
    from prefect.server.api.server import create_app

    return Guard(create_app())


def mlflow_app() -> Guard:
    """Return MLflow's application."""
    from mlflow.server.fastapi_app import app

    return Guard(app, os.environ[SERVER_VARIABLES["mlflow"]])
