"""Turns the user's sources (URLs, devices, recordings and YAML files) into cameras.

A camera that no YAML file names gets its name from its own source, and the name stays with that source.
"""

from __future__ import annotations

import hashlib
import logging
import os
import re
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from itertools import chain
from pathlib import Path
from typing import Annotated, NamedTuple
from urllib.parse import quote, unquote, urlsplit

from pydantic import BaseModel, ConfigDict, Field, field_validator

from tasks.base.credentials import (
    SECRET_URIS,
    STREAM_SCHEMES,
    conceal,
    conceal_credentials,
    is_concealed,
    password_of,
    reveal,
)
from tasks.base.documents import load_yaml, naming_odd_spaces, read_document
from tasks.base.errors import InputError
from tasks.base.limits import DecodeLimits
from tasks.base.settings import Settings
from tasks.base.text import plural
from tasks.decoding.channel import LIVE_PROTOCOLS
from tasks.decoding.tls import may_use_tls, parse_certificates
from tasks.footage.discovery import discover
from tasks.footage.files import VIDEO_EXTENSIONS, extension, natural_key
from tasks.footage.search import FootageItem
from tasks.storage.location import location
from tasks.watch.layouts import LAYOUTS, custom_layout, parse_zone, read_path
from tasks.watch.recordings import Recording, group_by_camera, in_order
from tasks.watch.regions import Name, Regions, validated
from tasks.watch.tracks import EventRules

logger = logging.getLogger(__name__)

STDIN = "-"
_VARIABLE = re.compile(r"\$\{(\w+)\}")
_DEVICE = re.compile(r"/dev/(video\d+|v4l/.+)")

_DEFAULT_PORTS = {"rtsp": 554, "rtsps": 322, "rtmp": 1935, "rtmps": 443, "http": 80, "https": 443}
_WORD = r"(?:(?:h26[45])?[A-Za-z][a-z]{0,11}(?:[A-Z][a-z]{2,11})?\d{0,3}|\d{1,4})"
_PLAIN = re.compile(rf"[\w.-]{{1,15}}|{_WORD}(?:[_.-]{_WORD})+")
_WORDS = re.compile(rf"{_WORD}(?:[_.-]{_WORD})*")
_USUAL_FOLDER = re.compile(
    r"\d{1,4}|(api|axis-cgi|axis-media|cam(era)?s?|cgi-bin|ch(annels?)?|h26[45]|isapi|live|main|media|mjpe?g|mpeg4|onvif"
    r"|profile|stream(s|ing)?|sub|unicast|videos?)\d{0,3}",
    re.IGNORECASE,
)
_SELECTOR = re.compile(
    r"(?<![a-z])(?:(?:ch|chn|channel|cam|camera|monitor|subtype|stream|profile)(?:id)?=\d{1,4}(?![^\W_])"
    r"|(?<=[?&])src=[\w-]{1,15}(?=&|$))",
    re.IGNORECASE,
)
_LOGIN = re.compile(r"[\w.-]+=REDACTED-\w{8}|(?<![a-z])(?:user|username|usr)=[^&;/_]*", re.IGNORECASE)


class Identity(NamedTuple):
    """The possible names of a source, the preferred one first, and hashes that recognise it, the strictest first."""

    names: tuple[str, ...]
    hashes: tuple[str, ...]

    def with_suffix(self, suffix: str) -> Identity:
        """Return the identity of a part of this source."""
        return Identity(tuple(name + suffix for name in self.names), tuple(_hash(each, suffix) for each in self.hashes))


def address_identity(address: str) -> Identity:
    """Return the identity of a live source. Its name has the host, the path and the channel, but no secret."""
    if "://" not in address:
        name = "stdin" if address == STDIN else Path(address).name
        exact = _hash(address)
        return Identity((name, f"{name} #{exact[:6]}"), (exact,))
    name = _name_of(address, _is_harmless)
    key = _name_of(address, lambda part, _: bool(_PLAIN.fullmatch(part)))  # stored hashes depend on this rule
    exact = _hash(key, conceal_credentials(address))
    return Identity((name, f"{name} #{exact[:6]}"), (exact, _hash(key)))


def _is_harmless(part: str, is_folder: bool) -> bool:
    """Return whether a part of a path cannot be a token: a folder that cameras usually have, or a name of words."""
    return bool((_USUAL_FOLDER if is_folder else _WORDS).fullmatch(part))


def _name_of(address: str, is_shown: Callable[[str, bool], bool]) -> str:
    parts = urlsplit(address)
    host = f"{parts.hostname}{'' if parts.port in (None, _DEFAULT_PORTS[parts.scheme]) else f':{parts.port}'}"
    rest = address.partition(parts.netloc)[2]
    if parts.scheme.startswith("rtmp"):  # its path ends in a key
        shown = []
        hidden = [parts.path.strip("/")]
        rest = parts.query
        query = conceal_credentials(f"rtsp://host/?{parts.query}").partition("?")[2]
    else:
        path, _, query = conceal_credentials(f"rtsp://host{rest}").removeprefix("rtsp://host").partition("?")
        last = path.rstrip("/").rpartition("/")[2]
        shown = [each for each in path.split("/") if is_shown(each, each != last)]
        hidden = [each for each in path.split("/") if each not in shown]
    selectors = "&".join(sorted(_SELECTOR.findall(rest)))
    other = sorted(re.findall(r"[^&;_]+", _SELECTOR.sub("", _LOGIN.sub("", "&".join(["", *hidden, query])))))
    return "/".join([host, *shown]) + (selectors and f"?{selectors}") + (f" #{_hash(*other)[:6]}" if other else "")


def folder_identity(folders: Sequence[str], label: str, out: Path | None) -> Identity:
    """Return the identity of a series of recordings. It is also recognised after it has moved together with ``out``."""
    place = str(Path(*folders))
    shown = [each for each in folders if each != "/"]
    if place.startswith(("http:", "https:")):  # any folder of a web address may be a token
        shown = [f"{shown[1]} #{_hash(place)[:6]}"]
    parts = [*shown, label] if label else shown
    shortest = 1 + bool(label) + bool(shown and shown[-1].isdigit())
    names = ["/".join(parts[-count:]) or "camera" for count in range(shortest, max(shortest, len(parts)) + 1)]
    relative = [_hash(os.path.relpath(place, out), label)] if out and place.startswith("/") else []
    return Identity((*names, f"{names[0]} #{_hash(place, label)[:6]}"), (_hash(place, label), *relative))


def choose_names(
    identities: Sequence[Identity], known: Mapping[str, Sequence[str]], taken: Collection[str]
) -> list[str]:
    """Return a different name for each source.

    Args:
        identities: A source gets the first of its names that no other source has or could have.
        known: The hashes of the sources that an output folder knows, by name. These keep their names.
        taken: The names in YAML files.
    """
    shared = Counter(value for each in identities for value in {*each.names, *each.hashes})
    chosen: dict[int, str] = {}
    for rank in (0, -1):
        for at, each in enumerate(identities):
            owners = [name for name, hashes in known.items() if each.hashes[rank] in hashes]
            if len(owners) == shared[each.hashes[rank]] == 1 and owners[0] not in (*taken, *chosen.values()):
                chosen.setdefault(at, owners[0])
    for at, each in enumerate(identities):
        free = [name for name in each.names if shared[name] == 1 and not known.get(name) and name not in taken]
        chosen.setdefault(at, next(iter(free), each.names[-1]))
    return [chosen[at] for at in range(len(identities))]


def _hash(*parts: str) -> str:
    return hashlib.sha256(ascii(parts).encode()).hexdigest()[:12]


class CameraSettings(Regions, EventRules):
    """The keys of a camera in a YAML file, except its source."""

    fps: float = Field(default=10.0, ge=1, le=60)
    """Frames per second that are analysed while an object is in view."""
    max_pixels: int | None = Field(default=None, ge=32 * 32, le=1920 * 1080)
    """The working resolution; None is the model's."""


class _Entry(CameraSettings):
    source: list[Annotated[str, Field(min_length=1)]] = Field(min_length=1)
    time_pattern: str | None = None
    timezone: str | None = None
    certificate: Annotated[str, Field(min_length=1)] | None = None

    @field_validator("source", mode="before")
    @classmethod
    def _as_list(cls, source: object) -> object:
        return source if isinstance(source, list) else [source]


class _File(BaseModel):
    model_config = ConfigDict(extra="forbid", coerce_numbers_to_str=True)

    cameras: dict[Name, _Entry] = Field(min_length=1)


@dataclass(frozen=True, kw_only=True)
class Camera:
    """A live source or a series of recordings.

    Attributes:
        address: A URL with its password, the path of a device, or ``STDIN``; None for recordings.
        certificates: The camera's own TLS certificate, or its authority's, as PEM; None trusts the system's.
        identity: What its name is chosen from; None if the user has named it.
    """

    name: str
    address: str | None = field(default=None, repr=False)
    certificates: str | None = field(default=None, repr=False)
    recordings: tuple[Recording, ...] = ()
    identity: Identity | None = None
    settings: CameraSettings = field(default_factory=CameraSettings)

    @property
    def is_remote(self) -> bool:
        """Whether another process or machine can read it too."""
        return "://" in (self.address or "")


def find_cameras(sources: Sequence[str], *, out: Path | None = None, certificate: str | None = None) -> list[Camera]:
    """Return the cameras of ``sources``. Videos in the folder ``out`` are the watcher's own clips, and are left out.

    ``certificate`` is the path of a PEM file for the URLs among ``sources``.

    Raises:
        InputError: A source is invalid or has no video, or two cameras have the same name.
    """
    cameras = list[Camera]()
    addresses = list[str]()
    paths = list[str]()
    for source in sources:
        if extension(source) in (".yaml", ".yml"):
            cameras += _read_cameras(source, out)
        elif address := live_address(source):
            addresses.append(address)
        else:
            paths.append(source)
    certificates = _read_certificates(certificate, addresses, "--certificate")
    for each in dict.fromkeys(addresses):
        cameras.append(Camera(name="", address=each, certificates=certificates, identity=address_identity(each)))
    files = [Recording(each.uri, read_path(each.uri), each.within) for each in (_videos(paths, out) if paths else ())]
    for key, recordings in group_by_camera(files).items():
        cameras.append(Camera(name="", recordings=recordings, identity=folder_identity(*key, out)))
    limits = Settings().decode
    return named([each for camera in cameras for each in (camera, *_further_streams(camera, limits))], {})


def _further_streams(camera: Camera, limits: DecodeLimits) -> list[Camera]:
    """Return a camera for each other video stream of its recordings. The first and the last tell if there are any."""
    files = camera.recordings
    if not any(each.further_streams(limits) for each in dict.fromkeys(files[:1] + files[-1:])):
        return []
    by_stream = defaultdict(list)
    for each in chain.from_iterable(file.further_streams(limits) for file in files):
        by_stream[f" stream {each.stream}"].append(each)
    identity = camera.identity
    return [
        replace(
            camera,
            name=camera.name + suffix,
            recordings=tuple(found),
            identity=identity and identity.with_suffix(suffix),
        )
        for suffix, found in by_stream.items()
    ]


def named(cameras: Sequence[Camera], known: Mapping[str, Sequence[str]]) -> list[Camera]:
    """Return the cameras with the names of ``choose_names``. Raises InputError if two have the same."""
    taken = {each.name for each in cameras if each.identity is None}
    names = iter(choose_names([each.identity for each in cameras if each.identity], known, taken))
    cameras = [replace(each, name=next(names)) if each.identity else each for each in cameras]
    if repeated := [name for name, count in Counter(camera.name for camera in cameras).items() if count > 1]:
        raise InputError(f"two cameras are called {repeated[0]!r}: give each its own name in a YAML file")
    return cameras


def _read_cameras(path: str, out: Path | None) -> list[Camera]:
    place = location(path)
    text = read_document(place)
    values = load_yaml(text, path, as_text=True)
    with naming_odd_spaces(text):
        entries = validated(_File, values, path).cameras
        return [_configured(name, entry, place.parent.uri, out, path) for name, entry in entries.items()]


def _configured(name: str, entry: _Entry, folder: str, out: Path | None, path: str) -> Camera:
    settings = CameraSettings(**entry.model_dump(include=set(CameraSettings.model_fields)))
    where = f"{path}, at cameras.{name}"
    address = next(filter(None, map(live_address, entry.source)), None)
    certificate = entry.certificate and _relative_to(folder, entry.certificate)
    certificates = _read_certificates(certificate, [address] if address else [], f"{where}.certificate")
    if address:
        if len(entry.source) > 1 or entry.time_pattern or entry.timezone:
            raise InputError(f"{where}: a live camera takes one source, and neither time_pattern nor timezone")
        return Camera(name=name, address=address, certificates=certificates, settings=settings)
    try:
        layouts = (custom_layout(entry.time_pattern),) if entry.time_pattern else LAYOUTS
        zone = parse_zone(entry.timezone) if entry.timezone else None
    except ValueError as error:
        raise InputError(f"{where}: {error}") from None
    videos = _videos([_relative_to(folder, each) for each in entry.source], out)
    files = in_order(Recording(each.uri, read_path(each.uri, layouts, zone), each.within) for each in videos)
    if (entry.time_pattern or zone) and all(each.facts.start is None for each in files):
        raise InputError(
            f"{where}: found no time in paths such as {files[0].uri}; expected a time_pattern that matches them, or "
            "neither time_pattern nor timezone"
        )
    return Camera(name=name, recordings=files, settings=settings)


def _relative_to(folder: str, path: str) -> str:
    return path if re.match(r"[/~]|\w+://", path) else f"{folder}/{path}"


def _read_certificates(path: str | None, addresses: Sequence[str], where: str) -> str | None:
    if path is None:
        return None
    if not addresses or not all(map(may_use_tls, addresses)):
        raise InputError(
            f"{where} applies only to the URL of a live camera with https, rtsps or rtmps: give such a URL beside it, "
            "or leave it out"
        )
    return parse_certificates(read_document(location(path)), path)


def _videos(sources: Sequence[str], out: Path | None) -> tuple[FootageItem, ...]:
    found = discover(sources)
    for rejection in found.rejections:
        logger.warning("skipping %s: %s", rejection.source, rejection.detail)
    items = [item for item in found.items if out is None or not Path(item.uri).is_relative_to(out / "clips")]
    videos = sorted((item for item in items if item.kind == "video"), key=lambda item: natural_key(item.uri))
    if not videos:
        raise InputError(f"no video in {', '.join(map(conceal, sources))}: expected recordings, not images or clips")
    if len(videos) < len(items):
        logger.warning("skipping %s: only videos are scanned", plural(len(items) - len(videos), "image source"))
    return tuple(videos)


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
