"""Derives clip names that are unique and safe as file names."""

from __future__ import annotations

import hashlib
import re
import unicodedata
from collections import Counter
from collections.abc import Callable, Iterable, Mapping
from pathlib import PurePosixPath

from tasks.base.credentials import reveal
from tasks.footage.files import IMAGE_EXTENSIONS, VIDEO_EXTENSIONS, base_name, extension
from tasks.footage.parts import range_of, stream_of, whole_uri

MAX_CLIP_NAME_BYTES = 120
"""File systems allow 255 bytes for a name; this leaves room for a prefix and an extension."""


def clip_names(uris: Iterable[str]) -> Mapping[str, str]:
    """Return a unique name for every URI.

    The name is the file's stem. Colliding stems are prefixed with their folder's name, and if they still collide, get
    a hash of the URI instead. Collisions ignore case, and the names do not depend on the order of the URIs.
    """
    names = {uri: _safe(_stem(uri)) for uri in uris}
    for rename in (_name_with_folder, _hashed_name):
        counts = Counter(map(str.casefold, names.values()))
        names = {uri: rename(uri) if counts[name.casefold()] > 1 else name for uri, name in names.items()}
    return names


def possible_names(uris: Iterable[str]) -> Callable[[str], tuple[str, ...]]:
    """Return a function that lists candidate names for a clip, best first, for use where some may be taken already.

    The candidates are the stem, the stem prefixed with more and more parent folders, the stem with its extension, and a
    unique name with a hash. Candidates that another of the clips could also use come last.
    """
    counts = Counter(name.casefold() for uri in uris for name in _longer_names(uri))
    return lambda uri: tuple(sorted(_longer_names(uri), key=lambda name: counts[name.casefold()] > 1))


def _longer_names(uri: str) -> tuple[str, ...]:
    folders = [part for part in PurePosixPath(uri).parent.parts if part.strip("/") and not part.endswith(":")]
    stem = _stem(uri)
    longer = ["_".join([*folders[len(folders) - count :], stem]) for count in range(len(folders) + 1)]
    longer.append(base_name(uri).replace(".", "_") + _part_name(uri))
    readable = [_safe(name) for name in longer if len(name.encode()) <= MAX_CLIP_NAME_BYTES]
    return tuple(dict.fromkeys([*readable, _hashed_name(uri)]))


def _name_with_folder(uri: str) -> str:
    return _safe(f"{PurePosixPath(uri).parent.name}_{_stem(uri)}")


def _stem(uri: str) -> str:
    name = base_name(uri)
    stem = name.rpartition(".")[0] if extension(uri) in VIDEO_EXTENSIONS | IMAGE_EXTENSIONS else name
    return stem + _part_name(uri)


def _part_name(uri: str) -> str:
    if uri == whole_uri(uri):
        return ""
    return f"_{_stem(names[0])}" if (names := range_of(uri)) else f"_stream{stream_of(uri)}"


def _hashed_name(uri: str) -> str:
    return f"{_safe(_stem(uri))}-{hashlib.sha256(reveal(uri).encode()).hexdigest()[:8]}"


def _safe(name: str) -> str:
    """Keep letters, their marks and digits of any script, ``-``, ``_`` and inner dots; anything else becomes ``_``."""
    name = unicodedata.normalize("NFC", name)
    marks = "".join(each for each in name if unicodedata.category(each).startswith("M"))
    cleaned = re.sub(rf"[^\w.\-{marks}]+", "_", name).strip("._-")
    return cleaned.encode()[:MAX_CLIP_NAME_BYTES].decode(errors="ignore") or "clip"
