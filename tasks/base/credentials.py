"""Keeps the secrets of URIs (user information, signatures, tokens) out of messages, logs and records.

A URI is concealed where it enters the program, and revealed only to open it::

    https://ann:pw@host/s/abc/a.mp4?k=2    https://REDACTED-5f1c09d2@host/REDACTED-90be17aa31c4/a.mp4?k=REDACTED-...

Any part of a web address may grant access, so it keeps only its host, its file name and the names of its parameters.
The digits are a hash of the host and of the user name, folder or value, which may select the file, so different
sources keep different names. A password is not part of that hash. The secrets stay in the memory of the process;
another process gets them with a pickled URI, or from ``GWM_SECRET_URIS``.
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
_PUBLIC_PATH_HOSTS = re.compile(
    r"github\.com|download\.(pytorch\.org|openmmlab\.com)|dl\.fbaipublicfiles\.com"  # weights, then libraries' help
    r"|errors\.pydantic\.dev|docs\.(ray|prefect)\.io|(docs\.)?(pytorch|sqlalchemy|mlflow)\.org|sqlalche\.me"
)
_LOOPBACK = re.compile(r"(127\.0\.0\.1|localhost|\[::1\])(:\d+)?")
_MARKER = re.compile(r"REDACTED-[0-9a-f]{8}(?:[0-9a-f]{4})?")
_WEB_PATH = re.compile(r"(?P<known>(?:.*REDACTED-\w+)?/)(?:(?P<folder>.+)/)?(?P<name>[^/]*)", re.DOTALL)
_FILE_NAME = re.compile(r".+\.[A-Za-z0-9]{1,12}|[a-z]{0,12}")  # or a word, such as download
_QUERY_ITEM = re.compile(r"(?<=[?&;#])(?P<name>[\w.%\[\]-]{1,40}=(?=[^=?&;#]))?(?P<value>[^?&;#]+)")
_STREAM_TOKEN = re.compile(r"[^/]{16,}")
_CHANNEL = re.compile(r"\d{1,4}")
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
_SERVER_VARIABLE = re.compile(r"\w*(MLFLOW|PREFECT|RAY)_\w*")
_MIN_BARE_LENGTH = 8  # a shorter secret outside its URI cannot be told from an ordinary word

_secrets: dict[tuple[str, str], str] = {}  # by host and marker, so that no record can send one to another host
_fragments: dict[str, str] = {}  # what libraries may quote of a secret, and its replacement
_source_hosts: set[str] = set()  # of the addresses whose path or query was concealed
_server_hosts: set[str] = set()  # of MLflow, Prefect and Ray, whose links in messages must stay usable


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
    if ":/" not in uri:
        return uri
    hidden = _map_links(conceal_credentials(uri), lambda parts: _hide_location(parts, _remember_location))
    return _Concealed(hidden) if is_concealed(hidden) else uri


def conceal_credentials(uri: str) -> str:
    """Conceal only the login and the parameters with a secret's name. Stored hashes of addresses depend on this."""
    return _map_links(uri, lambda parts: _hide(parts, _remember))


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
    return _URI_IN_TEXT.sub(lambda found: _redact_uri(found[0]), text) if ":/" in text else text


def _redact_uri(uri: str) -> str:
    def hide(parts: _Parts) -> str:
        is_server = parts.host in _server_hosts or _LOOPBACK.fullmatch(parts.host)
        return "".join(parts) if is_server and parts.host not in _source_hosts else _hide_location(parts)

    return _map_links(_map_links(uri, _hide), hide)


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


def _hide_location(parts: _Parts, keep: Callable[[str, str, str, str], None] = lambda *_: None) -> str:
    """Join the parts of a web or stream address with markers for what may be a token in its path and its query.

    Existing markers stay, so an address that an earlier release concealed in part gets the same name as the complete
    one. ``keep`` has the arguments of ``_remember_location``.
    """

    def marker(secret: str, before: str = "/") -> str:
        if _MARKER.search(secret):
            return secret
        digest = hashlib.sha256(f"{parts.host} {secret}".encode(errors="replace")).hexdigest()
        keep(parts.host, f"REDACTED-{digest[:12]}", secret, before)
        return f"REDACTED-{digest[:12]}"

    def item(found: re.Match[str]) -> str:
        name = found["name"] or ""
        is_selector = (is_stream or name == "stream=") and _CHANNEL.fullmatch(found["value"])
        return found[0] if is_selector else name + marker(found["value"], name)

    scheme = parts.scheme.partition(":")[0].lower()
    is_stream = STREAM_SCHEMES.fullmatch(scheme)
    if not is_stream and scheme not in ("http", "https"):
        return "".join(parts)
    path = re.split(r"[?;#]", parts.rest)[0]
    query = _QUERY_ITEM.sub(item, parts.rest[len(path) :])
    if is_stream:
        path = _STREAM_TOKEN.sub(lambda found: marker(found[0]), path)
    elif not _PUBLIC_PATH_HOSTS.fullmatch(parts.host) and (web := _WEB_PATH.fullmatch(path)):
        folder = f"{marker(web['folder'])}/" if web["folder"] else ""
        path = web["known"] + folder + (web["name"] if _FILE_NAME.fullmatch(web["name"]) else marker(web["name"]))
    return f"{parts.scheme}{parts.user}{parts.host}{path}{query}"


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


def _remember_location(host: str, marker: str, secret: str, before: str) -> None:
    """Most folders and values are ordinary words, so a message loses one only with the text ``before`` it."""
    _secrets[host, marker] = secret
    _source_hosts.add(host)
    if before and len(secret) >= _MIN_BARE_LENGTH and re.search(r"[\dA-Z]", secret):
        _fragments[before + secret] = before + marker


def _read_environment() -> None:
    """Remember the secrets in the addresses of servers and proxies, and those of ``SECRET_URIS``."""
    for name in _address_variables(tuple(os.environ)):
        _read_variable(name, os.environ.get(name, ""))


@cache
def _address_variables(names: tuple[str, ...]) -> tuple[str, ...]:
    return tuple(name for name in names if _ADDRESS_VARIABLE.fullmatch(name.upper()))


@cache
def _read_variable(name: str, value: str) -> None:
    if name == SECRET_URIS or name.endswith("FOOTAGE"):
        for uri in value.split() if name == SECRET_URIS else [value]:
            conceal(uri)
        return
    address = value if ":/" in value else f"tcp://{value}"  # Ray's address and a proxy need no scheme
    conceal_credentials(address)
    if _SERVER_VARIABLE.fullmatch(name) and (parts := _split(address)):
        _server_hosts.add(parts.host)
