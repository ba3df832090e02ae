"""The names that cameras had before ``sources.json``, so that older output folders keep their regions and events."""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from pathlib import Path, PurePosixPath
from urllib.parse import urlsplit

from tasks.base.documents import load_yaml
from tasks.base.errors import InputError
from tasks.watch.regions import Regions
from tasks.watch.sources import Camera, named
from tasks.watch.store import EventStore

_MAX_SINGLES = 16
_TIMESTAMP = re.compile(r"(?<!\d)((?:19|20)\d\d)[-_./]?(\d\d)[-_./]?(\d\d)[-_.T /]?(\d\d)[-_.:h/]?(\d\d)[-_.:m]?(\d\d)")
_DIGITS = re.compile(r"[\d\-_. ]+")


def adopt_former_cameras(
    cameras: Sequence[Camera], drawn: Mapping[str, Regions], store: EventStore, warn: Callable[[str], None]
) -> tuple[dict[str, Sequence[str]], dict[str, Regions]]:
    """Return the entries of ``sources.json`` and the ``drawn`` regions, with those of cameras from before that file.

    Such a camera keeps its name. If it is now split or merged, its successors get its regions.
    """
    known = store.read_document("sources")
    drawn = dict(drawn)
    configured = {each.name for each in cameras if each.identity is None}
    legacy = {*drawn, *store.read_document("state")} - known.keys() - configured
    new = [each for each in named(cameras, known) if each.name not in known]
    if not (legacy and new):
        return known, drawn
    formers = _former_names(new, legacy, {each["file"]: each["camera"] for each in store.recorded_events()}, warn)
    num_heirs = Counter(name for names in formers for name in names)
    for camera, names in zip(new, formers, strict=True):
        if camera.identity and len(names) == 1 and num_heirs[names[0]] == 1:
            known[names[0]] = camera.identity.hashes
            continue
        for name in (name for name in names if name in drawn and name != camera.name):
            drawn[camera.name] = drawn.get(camera.name, Regions()).joined(drawn[name])
            warn(f"{camera.name} has the regions that were drawn on {name!r}; check them on the page")
    return known, drawn


def _former_names(
    cameras: Sequence[Camera], stored: Collection[str], files: Mapping[str, str], warn: Callable[[str], None]
) -> list[list[str]]:
    """Return for each camera those of the ``stored`` names that it had. ``files`` maps a file to its events' camera."""
    uris = [each.uri for camera in cameras if camera.identity for each in camera.recordings]
    keys = dict(zip(uris, _camera_keys(uris), strict=True))
    homes = defaultdict(set)
    for uri, name in files.items():
        if name in stored and ("://" in uri or Path(uri).parent.exists()):  # or else the footage has moved
            homes[name].add(_split(uri)[0])

    def names_of(camera: Camera) -> list[str]:
        if camera.identity is None:
            return _as_number(camera.name)
        if camera.address:
            return _by_position(camera, cameras, stored, warn)
        found = []
        for key, folders in dict.fromkeys((keys[each.uri], _split(each.uri)[0]) for each in camera.recordings):
            endings = ("/".join(key[start:]) for start in range(len(key)))
            found += [name for name in endings if name in stored and folders in homes.get(name, [folders])]
        return list(dict.fromkeys(found))

    return [[name for name in names_of(camera) if name in stored] for camera in cameras]


def _as_number(name: str) -> list[str]:
    """YAML read the name 010 as 8."""
    with suppress(InputError, ValueError):
        return [str(load_yaml(name, "a name"))]
    return []


def _by_position(
    camera: Camera, cameras: Sequence[Camera], stored: Collection[str], warn: Callable[[str], None]
) -> list[str]:
    """Channels of one recorder were "X", "X (2)" and so on. Nothing was stored about their URLs."""
    base = _address_name(camera.address or "")
    peers = [each for each in cameras if each.identity and each.address and _address_name(each.address) == base]
    names = [name for name in (base, *(f"{base} ({n})" for n in range(2, len(stored) + 2))) if name in stored]
    found = [names[peers.index(camera)]] if len(names) == len(peers) else []
    if names and len(names) + len(peers) > 2:
        result = f"is taken to be {found[0]!r}, by its position" if found else "starts without their regions"
        warn(
            f"an earlier release stored {', '.join(map(repr, names))} without URLs, so {camera.name} {result}; "
            "to choose, give the URL its earlier name in a YAML file"
        )
    return found


def _address_name(address: str) -> str:
    parts = urlsplit(address)
    last = parts.path.rpartition("/")[2]
    is_plain = re.fullmatch(r"[\w.-]{1,15}", last) and not parts.scheme.startswith("rtmp")
    return f"{parts.hostname}/{last}" if is_plain else parts.hostname or ""


def _camera_keys(uris: Sequence[str]) -> list[tuple[str, ...]]:
    parts = [_split(uri) for uri in uris]
    counts = Counter(parts)
    singles = Counter(folders for (folders, _), count in counts.items() if count == 1)
    return [
        (*folders, stem) if stem and (counts[folders, stem] > 1 or singles[folders] <= _MAX_SINGLES) else folders
        for folders, stem in parts
    ]


def _split(uri: str) -> tuple[tuple[str, ...], str]:
    path = PurePosixPath(uri.partition("?")[0] if "://" in uri else uri)
    folders = []
    is_dated = False
    for folder in path.parts[:-1]:
        is_dated = is_dated or bool(re.match(r"(19|20)\d\d", folder))
        if not (is_dated and _DIGITS.fullmatch(folder)):  # before a date, a number is a channel
            folders.append(folder)
    stem = re.sub(r"\[.*\]$", "", path.stem)  # Dahua's flags
    if stamp := _TIMESTAMP.search(stem):
        stem = stem[: stamp.start()] or stem[stamp.end() :].lstrip("0123456789-_. ")
    else:
        stem = "" if _DIGITS.fullmatch(stem) else re.sub(r"\d{3,}$", "", stem)
    return tuple(folders), stem.strip("-_. ")
