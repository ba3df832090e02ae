"""Keeps the secrets of URIs (user information, signatures, tokens) out of messages, logs and records.

A URI is concealed where it enters the program, and revealed only to open it::

    https://ann:pw@host/a.mp4?v=2&token=abc    https://REDACTED-5f1c09d2@host/a.mp4?v=2&token=REDACTED-90be17aa

The digits are a hash of the address and of the user name or token, which may select the file, so different sources
keep different names. A password is not part of that hash. The secrets stay in the memory of the process; another
process gets them with a pickled URI, or from ``GWM_SECRET_URIS``.
"""

from __future__ import annotations

import hashlib
import os
import re
import traceback
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import cache
from typing import Any, NamedTuple
from urllib.parse import unquote

SECRET_URIS = "GWM_SECRET_URIS"
"""The variable with complete URIs, separated by spaces, for sources that records name without their secrets."""

STREAM_SCHEMES = re.compile(r"rtsps?|rtspu|rtmp[a-z]*|s?rtp|srt|rist|udp|mms[ht]?|onvif|dvrip|wh[ie]p")
_PUBLIC_USER_SCHEMES = re.compile(r"ssh|sftp|(web)?hdfs|az|abfss?|wasbs?|oci")  # a login or container before the @
_MARKER = re.compile(r"REDACTED-[0-9a-f]{8}")
_SCHEME = r"(?:[a-z][a-z0-9+.-]{0,30}://|(?:https?|s?ftp|s3|rtsps?|rtmps?):/)"  # pathlib turns // into /
_URI_IN_TEXT = re.compile(rf"{_SCHEME}\S*[^\s.,:;'\")>]", re.IGNORECASE)
_CHAIN_LINK = re.compile(rf"(::(?={_SCHEME}))", re.IGNORECASE)
_HOST = re.compile(r"(\[[^\]]*\]|[^:@]*)(:\d{1,5})?")
_THROUGH_LAST_HOST = re.compile(r".*@(?=[\w.-]+(/|:\d+)|\d+(\.\d+){3}|\[)", re.DOTALL)
_PASSWORD_NAME = r"pass(w(or)?d|phrase|code)?|pwd?|pas|psw|pin"
_SECRET_NAME = re.compile(
    rf".*({_PASSWORD_NAME}|token|secret|key|sig|sign|signature|credentials?|auth|authorization|jwt|hmac|ticket|session)"
    r"([_-]?(id|hash))?|code|hash|md5|st|sid|sas|policy|hdnt[sl]|hdnea|streamid",
    re.IGNORECASE,
)
_PARAMETER_NAME = re.compile(r"(?<=[?&;#])([\w.%\[\]-]+)=")
_STREAM_PARAMETER_NAME = re.compile(r"(?<=[?&;#/_])([\w.-]+)=")  # recorders put them into the path
_ADDRESS_VARIABLE = re.compile(r"(GWM|MLFLOW|PREFECT|RAY|AWS|HF)_\w*(UR[IL]S?|ADDRESS|ENDPOINT|FOOTAGE)|\w+_PROXY")
_MIN_BARE_LENGTH = 8  # a shorter secret outside its URI cannot be told from an ordinary word

_secrets: dict[tuple[str, str], str] = {}  # by host and marker, so that no record can send one to another host
_fragments: dict[str, str] = {}  # what libraries may quote of a secret, and its replacement


class _Parts(NamedTuple):
    scheme: str  # with its slashes
    user: str  # with the password and the @
    host: str
    rest: str


class _Concealed(str):
    """A concealed URI. Its pickle holds the secrets, so that a Ray worker can open it."""

    __slots__ = ()

    def __reduce__(self) -> tuple[Any, ...]:
        return conceal, (reveal(self),)


class RedactedError(Exception):
    """Replaces an exception of a library whose text holds a secret."""


def conceal(uri: str) -> str:
    """Return a URI with markers for its secrets, which ``reveal`` can then restore. Other text is unchanged."""
    hidden = _map_links(uri, lambda parts: _hide(parts, _remember)) if ":/" in uri else uri
    return _Concealed(hidden) if is_concealed(hidden) else uri


def conceal_argument(argument: str) -> str:
    """Conceal a URI, or the URI after the ``=`` of ``--option=URI`` or ``key=URI``."""
    name, separator, value = argument.partition("=")
    return conceal(argument) if ":/" in name or not separator else f"{name}={conceal(value)}"


def is_concealed(uri: str) -> bool:
    """Return whether a URI has a marker in place of a secret."""
    return ":/" in uri and _MARKER.search(uri) is not None


def reveal(uri: str) -> str:
    """Return a concealed URI with its secrets. The marker of a secret that this process does not know remains."""
    if not is_concealed(uri):
        return uri
    _read_environment()
    return _map_links(
        uri, lambda parts: _MARKER.sub(lambda found: _secrets.get((parts.host, found[0]), found[0]), "".join(parts))
    )


def reveal_all(text: str) -> str:
    """Reveal the quoted URIs in a ``repr`` or in JSON, for a hash that earlier releases computed with the secrets."""
    return re.sub(r"[^'\"]+", lambda found: reveal(found[0]), text) if is_concealed(text) else text


def redact(text: str) -> str:
    """Return a message without the secrets of any URI in it, and without the secrets that this process knows."""
    _read_environment()
    for fragment in sorted((each for each in tuple(_fragments) if each in text), key=len, reverse=True):
        text = _fragments[fragment].join(re.split(rf"(?<![^\W_]){re.escape(fragment)}(?![^\W_])", text))
    return _URI_IN_TEXT.sub(lambda found: _map_links(found[0], _hide), text) if ":/" in text else text


def map_strings(value: Any, change: Callable[[str], str]) -> Any:
    """Apply ``change`` to a string, or to all strings in nested dictionaries, lists and tuples."""
    if type(value) is dict:
        return {key: map_strings(each, change) for key, each in value.items()}
    if type(value) in (list, tuple):
        return type(value)(map_strings(each, change) for each in value)
    return change(value) if isinstance(value, str) else value


def password_of(uri: str) -> str | None:
    """Return the password in the user information of a URI, concealed or not; None if there is none."""
    user = parts.user if (parts := _split(reveal(uri))) else ""
    may_be_host = _HOST.fullmatch(_authority(user))  # as in http://store:9000/ann@example.com/a.mp4
    return user[:-1].partition(":")[2] if ":" in user and not may_be_host else None


@contextmanager
def redacted_errors() -> Iterator[None]:
    """Remove secrets from an exception that leaves the block, and from the exceptions that are chained to it."""
    try:
        yield
    except Exception as error:
        if (clean := _scrub(error, {})) is error:
            raise
        raise clean from clean.__cause__


def _scrub(error: BaseException, seen: dict[int, BaseException]) -> BaseException:
    """Redact an exception in place and return it, or return a replacement if it builds its text from other objects."""
    if id(error) in seen:
        return seen[id(error)]
    clean = error
    if _has_secret(error):
        error.args = map_strings(error.args, redact)
        vars(error).update(map_strings(vars(error), redact))
        if isinstance(error, OSError) and error.filename is not None:
            error.filename = map_strings(error.filename, redact)
    if _has_secret(error):
        clean = RedactedError(redact(_text_of(error))).with_traceback(error.__traceback__)
    seen[id(error)] = clean
    is_suppressed = error.__suppress_context__
    cause, context = (each if each is None else _scrub(each, seen) for each in (error.__cause__, error.__context__))
    clean.__cause__ = cause
    clean.__context__ = context
    clean.__suppress_context__ = is_suppressed
    return clean


def _text_of(error: BaseException) -> str:
    return "".join(traceback.format_exception_only(error)).strip()


def _has_secret(error: BaseException) -> bool:
    return any(redact(text) != text for text in (_text_of(error), repr(error)))


def _map_links(uri: str, change: Callable[[_Parts], str]) -> str:
    """Apply ``change`` to each URI of an fsspec chain such as ``zip://a.mp4::https://host/b.zip``."""
    return "".join(change(parts) if (parts := _split(link)) else link for link in _CHAIN_LINK.split(uri))


def _authority(text: str) -> str:
    return re.split(r"[/?#]", text, maxsplit=1)[0]


def _split(uri: str) -> _Parts | None:
    """Split a URI, also if its password has a ``/``, ``?``, ``#`` or ``@`` that should have been percent-encoded."""
    scheme = re.match(_SCHEME, uri, re.IGNORECASE)
    if scheme is None or re.match(r"(file|local|memory|zip|tar):", scheme[0], re.IGNORECASE):
        return None
    rest = uri[scheme.end() :]
    authority = _authority(rest)
    end = authority.rfind("@") + 1
    if ":" in authority[: end or None] and not authority.startswith("["):
        host = _THROUGH_LAST_HOST.match(rest)
        if not _HOST.fullmatch(authority[end:]) or STREAM_SCHEMES.fullmatch(scheme[0].partition(":")[0].lower()):
            end = rest.rfind("@") + 1
        elif host and (end or not re.search(r"\.|^localhost:", authority)):
            end = max(end, host.end())
    host_name = _authority(rest[end:])
    return _Parts(scheme[0], rest[:end], host_name, rest[end + len(host_name) :])


def _hide(parts: _Parts, keep: Callable[[str, str, str, bool], None] = lambda *_: None) -> str:
    """Join the parts of a URI with markers for its secrets; ``keep`` has the arguments of ``_remember``."""

    def marker(secret: str, identity: str, is_user: bool = False) -> str:
        if not secret or _MARKER.match(secret):
            return secret
        digest = hashlib.sha256(f"{parts.host} {identity}".encode(errors="replace")).hexdigest()
        keep(parts.host, f"REDACTED-{digest[:8]}", secret, is_user)
        return f"REDACTED-{digest[:8]}"

    scheme = parts.scheme.partition(":")[0].lower()
    user = parts.user
    rest = parts.rest
    path = "" if STREAM_SCHEMES.fullmatch(scheme) else re.split(r"[?&;#]", rest)[0]  # files may differ in passwords
    if user and (":" in user or not _PUBLIC_USER_SCHEMES.fullmatch(scheme)):
        login, has_password, _ = user[:-1].partition(":")
        user = f"{marker(user[:-1], f'{login} {path}' if has_password else login, is_user=True)}@"
    if scheme.startswith("rtmp") and rest[1:]:  # the path ends in the stream key
        return f"{parts.scheme}{user}{parts.host}{rest[0]}{marker(rest[1:], '')}"
    is_stream = STREAM_SCHEMES.fullmatch(scheme)
    names = _STREAM_PARAMETER_NAME if is_stream else _PARAMETER_NAME
    at = 0 if is_stream or scheme.startswith("http") else f"{rest}?".index("?")  # an object's key may hold & and =
    while name := names.search(rest, at):
        at = name.end()
        value = rest[at:].partition("&")[0]
        is_password = re.search(rf"({_PASSWORD_NAME})$", name[1], re.IGNORECASE)
        if _SECRET_NAME.fullmatch(name[1]) or _holds_secret(unquote(value)):
            hidden = marker(value, f"{name[1]} {path if is_password else value}")
            rest = f"{rest[:at]}{hidden}{rest[at + len(value) :]}"
            at = at + len(hidden)
    return f"{parts.scheme}{user}{parts.host}{rest}"


def _holds_secret(value: str) -> bool:
    """Return whether the value of a parameter is a JSON web token, a connection string, or a URI with a secret."""
    return bool(re.search(r"^eyJ[\w-]+\.|(?i:pwd|password|hmac)=", value)) or _map_links(value, _hide) != value


def _remember(host: str, marker: str, secret: str, is_user: bool) -> None:
    _secrets[host, marker] = secret
    bare = secret.partition(":")[2] or secret if is_user else secret
    for each in (bare, unquote(bare)):
        if len(each) >= _MIN_BARE_LENGTH:
            _fragments[each] = marker
    if is_user:
        _fragments[f"{secret}@{host}"] = _fragments[f"{bare}@{host}"] = f"{marker}@{host}"


def _read_environment() -> None:
    """Remember the secrets in the addresses of servers and proxies, and those of ``SECRET_URIS``."""
    for name in _address_variables(tuple(os.environ)):
        _read_variable(os.environ.get(name, ""), is_list=name == SECRET_URIS)


@cache
def _address_variables(names: tuple[str, ...]) -> tuple[str, ...]:
    return tuple(name for name in names if _ADDRESS_VARIABLE.fullmatch(name.upper()))


@cache
def _read_variable(value: str, *, is_list: bool) -> None:
    for uri in value.split() if is_list else [value]:
        conceal(uri if ":/" in uri else f"tcp://{uri}")  # Ray's address and a proxy need no scheme
