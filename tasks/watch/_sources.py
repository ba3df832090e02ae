"""Turns the user's sources (URLs, devices, recordings and YAML files) into cameras."""

from __future__ import annotations

import logging
import os
import re
from collections import Counter, defaultdict
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from urllib.parse import quote, unquote, urlsplit

from pydantic import BaseModel, ConfigDict, Field

from tasks.credentials import SECRET_URIS, STREAM_SCHEMES, conceal, is_concealed, password_of, reveal
from tasks.decoding import LIVE_PROTOCOLS
from tasks.documents import load_yaml
from tasks.errors import InputError
from tasks.footage import VIDEO_EXTENSIONS, FootageItem, discover, extension, natural_key
from tasks.storage import location
from tasks.text import decode_text, plural
from tasks.watch._recordings import camera_keys, short_names
from tasks.watch._regions import Name, Regions, validated
from tasks.watch._tracks import EventRules

logger = logging.getLogger(__name__)

STDIN = "-"
_VARIABLE = re.compile(r"\$\{(\w+)\}")
_DEVICE = re.compile(r"/dev/(video\d+|v4l/.+)")


class CameraSettings(Regions, EventRules):
    """The keys of a camera in a YAML file, except its source."""

    fps: float = Field(default=10.0, ge=1, le=60)
    """Frames per second that are analysed while an object is in view."""
    max_pixels: int | None = Field(default=None, ge=32 * 32, le=1920 * 1080)
    """The working resolution; None is the model's."""


class _Entry(CameraSettings):
    source: str = Field(min_length=1)


class _File(BaseModel):
    model_config = ConfigDict(extra="forbid", coerce_numbers_to_str=True)

    cameras: dict[Name, _Entry] = Field(min_length=1)


@dataclass(frozen=True, kw_only=True)
class Camera:
    """A live source or a series of recordings.

    Attributes:
        address: A URL with its password, the path of a device, or ``STDIN``; None for recordings.
    """

    name: str
    address: str | None = field(default=None, repr=False)
    recordings: tuple[FootageItem, ...] = ()
    settings: CameraSettings = field(default_factory=CameraSettings)

    @property
    def is_remote(self) -> bool:
        """Whether another process or machine can read it too."""
        return "://" in (self.address or "")


def find_cameras(sources: Sequence[str], *, out: Path | None = None) -> list[Camera]:
    """Return the cameras of ``sources``. Videos in the folder ``out`` are the watcher's own clips, and are left out.

    Raises:
        InputError: A source is invalid or has no video, or two cameras have the same name.
    """
    cameras, addresses, paths = list[Camera](), list[str](), list[str]()
    for source in sources:
        if extension(source) in (".yaml", ".yml"):
            cameras += _read_cameras(source, out)
        elif address := _live_address(source):
            addresses.append(address)
        else:
            paths.append(source)
    files, videos = defaultdict(list), _recordings(paths, out) if paths else ()
    for video, key in zip(videos, camera_keys([each.uri for each in videos]), strict=True):
        files[key].append(video)
    addresses = list(dict.fromkeys(addresses))
    names = short_names([*map(_address_key, addresses), *files])
    cameras += [Camera(name=name, address=address) for name, address in zip(names, addresses, strict=False)]
    for name, items in zip(names[len(addresses) :], files.values(), strict=True):
        cameras.append(Camera(name=name, recordings=tuple(items)))
    if repeated := [name for name, count in Counter(camera.name for camera in cameras).items() if count > 1]:
        raise InputError(f"two cameras are called {repeated[0]!r}: give each its own name in a YAML file")
    return cameras


def _read_cameras(path: str, out: Path | None) -> list[Camera]:
    place = location(path)
    entries = validated(_File, load_yaml(decode_text(place.read_bytes(), path), path), path).cameras
    cameras = []
    for name, entry in entries.items():
        settings = CameraSettings(**entry.model_dump(exclude={"source"}))
        if address := _live_address(entry.source):
            cameras.append(Camera(name=name, address=address, settings=settings))
        else:
            is_relative = not re.match(r"[/~]|\w+://", entry.source)
            source = f"{place.parent.uri}/{entry.source}" if is_relative else entry.source
            cameras.append(Camera(name=name, recordings=_recordings([source], out), settings=settings))
    return cameras


def _recordings(sources: Sequence[str], out: Path | None) -> tuple[FootageItem, ...]:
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


def _live_address(source: str) -> str | None:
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
    if password := password_of(url):  # users rarely encode its reserved characters
        rest = rest.replace(f":{password}@", f":{quote(unquote(password), safe='')}@", 1)
    with suppress(ValueError):
        if (parts := urlsplit(f"{scheme}://{rest}")).hostname and parts.port != 0:
            return f"{scheme}://{rest}"
    raise InputError(f"{conceal(url)}: expected a URL such as rtsp://user:password@host:554/path")


def _variable(found: re.Match[str]) -> str:
    if found[1] not in os.environ:
        raise InputError(f"a source names {found[0]}, but that environment variable is not set")
    is_login = "@" in found.string[found.end() :]
    return quote(os.environ[found[1]], safe="") if is_login else os.environ[found[1]]


def _address_key(address: str) -> tuple[str, ...]:
    """Return the parts of a camera's name. A URL's path may hold a token, so only a short, plain end of it is used."""
    if "://" not in address:
        return ("stdin" if address == STDIN else Path(address).name,)
    parts = urlsplit(address)
    last = parts.path.rpartition("/")[2]
    is_plain = re.fullmatch(r"[\w.-]{1,15}", last) and not parts.scheme.startswith("rtmp")  # RTMP's ends in a key
    return (f"{parts.hostname}/{last}" if is_plain else str(parts.hostname),)
