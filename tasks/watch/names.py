"""Names of the cameras that no YAML file names. A name comes from the camera's own source, and stays with it."""

from __future__ import annotations

import hashlib
import os
import re
from collections import Counter
from collections.abc import Callable, Collection, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple
from urllib.parse import urlsplit

from tasks.base.credentials import conceal_credentials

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
        name = "stdin" if address == "-" else Path(address).name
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
