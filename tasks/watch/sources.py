"""Turns the user's sources (URLs, devices, recordings and YAML files) into cameras."""

from __future__ import annotations

import logging
import re
from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import chain
from pathlib import Path
from typing import Annotated

from pydantic import BaseModel, ConfigDict, Field, field_validator

from tasks.base.credentials import conceal
from tasks.base.documents import load_yaml, naming_odd_spaces, read_document
from tasks.base.errors import InputError
from tasks.base.limits import DecodeLimits
from tasks.base.settings import Settings
from tasks.base.text import plural
from tasks.decoding.tls import may_use_tls, parse_certificates
from tasks.footage.discovery import discover
from tasks.footage.files import extension, natural_key
from tasks.footage.search import FootageItem
from tasks.storage.location import location
from tasks.watch.addresses import live_address
from tasks.watch.layouts import LAYOUTS, custom_layout, parse_zone, read_path
from tasks.watch.names import Identity, address_identity, choose_names, folder_identity
from tasks.watch.recordings import Recording, group_by_camera, in_order
from tasks.watch.regions import Name, Regions, validated
from tasks.watch.tracks import EventRules

logger = logging.getLogger(__name__)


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
