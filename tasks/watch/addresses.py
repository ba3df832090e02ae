"""Turns a live source as the user wrote it into the address that FFmpeg opens."""

from __future__ import annotations

import os
import re
from contextlib import suppress
from urllib.parse import quote, unquote, urlsplit

from tasks.base.credentials import SECRET_URIS, STREAM_SCHEMES, conceal, is_concealed, password_of, reveal
from tasks.base.errors import InputError
from tasks.decoding.packets import LIVE_PROTOCOLS
from tasks.footage.files import VIDEO_EXTENSIONS, extension

STDIN = "-"
_VARIABLE = re.compile(r"\$\{(\w+)\}")
_DEVICE = re.compile(r"/dev/(video\d+|v4l/.+)")


def live_address(source: str) -> str | None:
    """Return the address that FFmpeg opens, with the values of ``${VARIABLES}``; None if the source is not live."""
    if source == STDIN or _DEVICE.fullmatch(source):
        return source
    url = _VARIABLE.sub(_variable, reveal(source))
    scheme, separator, rest = url.partition("://")
    scheme = scheme.lower()
    if separator and scheme not in LIVE_PROTOCOLS and STREAM_SCHEMES.fullmatch(scheme):
        raise InputError(
            f"{conceal(url)}: expected a stream of {', '.join(LIVE_PROTOCOLS)}. For another protocol, pipe it in: "
            'ffmpeg -i "$URL" -c copy -f mpegts - | gwm watch -'
        )
    if not separator or scheme not in LIVE_PROTOCOLS:
        return None
    if scheme.startswith("http") and extension(conceal(url)) in VIDEO_EXTENSIONS - {".mjpg", ".mjpeg", ".flv", ".ts"}:
        return None
    if is_concealed(url):
        raise InputError(f"{url} lacks its secret: give the complete URL, or put that into {SECRET_URIS}")
    if password := password_of(url) or _password_like_port(rest):  # users rarely encode its reserved characters
        rest = rest.replace(f":{password}@", f":{quote(unquote(password), safe='')}@", 1)
    with suppress(ValueError):
        if (parts := urlsplit(f"{scheme}://{rest}")).hostname and parts.port != 0 and "\xa0" not in rest:
            return f"{scheme}://{rest}"
    raise InputError(f"{conceal(url)}: expected a URL such as rtsp://user:password@host:554/path")


def _variable(found: re.Match[str]) -> str:
    if found[1] not in os.environ:
        raise InputError(f"a source names {found[0]}, but that environment variable is not set")
    is_login = "@" in found.string[found.end() :]
    return quote(os.environ[found[1]], safe="") if is_login else os.environ[found[1]]


def _password_like_port(rest: str) -> str | None:
    """Return the password of ``viewer:12/34@host``, which reads like a host, a port and a path with an ``@``."""
    if not (found := re.fullmatch(r"([^:/?#\[]+):(\d+[/?#].*)@(.+)", rest)):
        return None
    user, password, after = found.groups()
    has_host = re.match(r"[\w.-]+(/|:\d+)|\d+(\.\d+){3}|\[", after)
    if "." not in user and user != "localhost":
        return password if has_host or "=" not in password else None
    if has_host and "=" not in password and not re.fullmatch(r"[\d.]+|localhost", user):
        raise InputError(
            "a URL has a possible host both before and after its @: in a password, write # as %23, "
            "/ as %2F and ? as %3F; in a path, write @ as %40"
        )
    return None
