"""Which files belong to one camera, and when each was recorded. These functions only look at names and numbers."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from datetime import datetime
from pathlib import PurePosixPath

_MAX_SEAM_SECONDS = 5.0  # between consecutive files; names give whole seconds, and recorders cut at keyframes
_MAX_SINGLES = 16
_TIMESTAMP = re.compile(r"(?<!\d)((?:19|20)\d\d)[-_./]?(\d\d)[-_./]?(\d\d)[-_.T /]?(\d\d)[-_.:h/]?(\d\d)[-_.:m]?(\d\d)")
_DIGITS = re.compile(r"[\d\-_. ]+")


def camera_keys(uris: Sequence[str]) -> list[tuple[str, ...]]:
    """Return for each file the parts of its path that identify its camera.

    These are the folders and the file's name, without dates, times and running numbers. If a folder has very many
    names that occur once, they follow a scheme that is not known here, and the folder alone is the camera.
    """
    parts = [_split(uri) for uri in uris]
    counts = Counter(parts)
    singles = Counter(folders for (folders, _), count in counts.items() if count == 1)
    return [
        (*folders, stem) if stem and (counts[folders, stem] > 1 or singles[folders] <= _MAX_SINGLES) else folders
        for folders, stem in parts
    ]


def _split(uri: str) -> tuple[tuple[str, ...], str]:
    path, folders, is_dated = PurePosixPath(uri.partition("?")[0] if "://" in uri else uri), [], False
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


def short_names(keys: Sequence[tuple[str, ...]]) -> list[str]:
    """Name each key by as few of its last parts as tell it from the others. Equal keys get numbers."""
    endings = Counter(key[start:] for key in set(keys) for start in range(len(key)))
    names, seen = [], Counter[str]()
    for key in keys:
        name = "/".join(next((key[-n:] for n in range(1, len(key)) if endings[key[-n:]] == 1), key))
        seen[name] += 1
        names.append(name if seen[name] == 1 else f"{name} ({seen[name]})")
    return names


def recording_start(
    uri: str, *, created: str, modified: float, duration: float, previous_end: float | None
) -> tuple[float, bool]:
    """Return the Unix time of a file's first frame, and whether it continues the previous file.

    A time in the path, which is local time, is trusted. The container's creation time and the file's modification time
    are not, because copying and splitting change them: they can show a break between two files, but not an overlap.
    """
    for stamp in reversed(_TIMESTAMP.findall(uri)):
        with suppress(ValueError):
            start = datetime.strptime("".join(stamp), "%Y%m%d%H%M%S").timestamp()
            return start, previous_end is not None and abs(start - previous_end) <= _MAX_SEAM_SECONDS
    start = modified - duration
    with suppress(ValueError, OverflowError):
        declared = datetime.fromisoformat(created)
        start = declared.timestamp() if 1990 < declared.year < 2200 else start  # else the clock was never set
    if previous_end is not None and start <= previous_end + _MAX_SEAM_SECONDS:
        return previous_end, True
    return start, False
