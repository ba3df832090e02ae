"""The table of recorders' layouts: what the path of a recording says about its camera and its start. No I/O."""

from __future__ import annotations

import re
from contextlib import suppress
from datetime import UTC, datetime, timedelta, timezone, tzinfo
from pathlib import PurePosixPath
from typing import NamedTuple
from urllib.parse import unquote
from zoneinfo import ZoneInfo

from tasks.base.credentials import conceal_credentials, reveal
from tasks.footage.files import whole_uri

_MONTHS = ("jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec")
_OFFSET = r"(?:0\d|1[0-4])[:_-]?(?:00|30|45)"
_FIELDS = {
    **dict.fromkeys("ymdHIMS", r"\d\d|(?<!\d)\d(?!\d)"),
    "Y": r"(?:19|20)\d\d",
    "b": f"(?i:{'|'.join(_MONTHS)})",
    "p": r"[AaPp][Mm](?![A-Za-z])",
    "f": r"\d{1,6}",
    "s": r"1\d{9}",
    "z": rf"(?:(?:UTC|GMT)(?:[+-](?:{_OFFSET}|1[0-4]|0?\d))?|Z|[+-]{_OFFSET}|\+(?:0\d|1[0-4]))(?![A-Za-z\d])",
}
"""The directives of ``strftime``, as regular expressions."""


class Layout(NamedTuple):
    """A pattern of a part of a path, and the zone of its times; None is local time.

    Its groups are those of ``_FIELDS``, ``camera`` for folders within the match, and ``number`` for a running number.
    """

    name: str
    pattern: re.Pattern[str]
    zone: tzinfo | None = None


def _layout(name: str, pattern: str, zone: tzinfo | None = None) -> Layout:
    expanded = re.sub(r"%(.)", lambda found: f"(?P<{found[1]}>{_FIELDS[found[1]]})", pattern)
    return Layout(name, re.compile(rf"(?<!\d){expanded}(?!\d)"), zone)


_DATE = r"%Y[-_./]?%m[-_./]?%d"
_AT = r"(?:[-_.,T /]{0,3}| at )"
_ZONE = r"(?:[ _]?(?!-0[0-2]|-\d\d(?:[-_]|30|45))%z)?"  # -0001 to -0299 and -12-30 are rather a number or an end
_TIME = r"%H[-_.:h/]?%M[-_.:m]?%Ss?(?:(?:\.|(?=\d{3}(?!\d)))%f)?(?:[\s_-]?%p)?" + _ZONE
_PREFIX = r"(?:[^\d/][^/]*?[-_ ](?=\d\d\D\d\d\D\d))?"  # after a word, six plain digits are rather a running number
_IN_NAME = r"(?=[^/]*$)"

LAYOUTS = (
    _layout("Frigate", r"%Y-%m-%d/%H/(?P<camera>[^/]+)/%M\.%S$", UTC),
    _layout("Dahua", r"%Y-%m-%d/(?P<camera>(?:[^/]+/){0,3})%H\.%M\.%S-\d\d\.\d\d\.\d\d[^/]*$"),
    _layout("Reolink", r"(?<=Rec[MS]\w\w_)(?:DST)?%Y%m%d_%H%M%S_\d{6}_[^/]*$"),
    _layout("Motion", r"(?:(?<=/)|(?<=/\d-))(?P<number>\d{2,6})-%Y%m%d%H%M%S$"),
    _layout("UniFi Protect, month first", rf"%m-%d-%Y, {_TIME}{_IN_NAME}"),
    _layout("Xiaomi", r"\d\dM\d\dS_%s$", UTC),
    _layout(
        "ISO 8601", rf"{_DATE}(?:T| - )%H[-_.:]?%M[-_.:]?%S(?:\.%f)?(?:[-_]+[-\d]{{8,10}}T[-\d:.]{{6,8}})?%z{_IN_NAME}"
    ),
    _layout("date and time", rf"{_IN_NAME}{_DATE}{_AT}{_TIME}"),
    _layout("day first", rf"%d\.%m\.%Y{_AT}{_TIME}{_IN_NAME}"),
    _layout("Unix time", rf"(?<![A-Za-z])%s(?:\d{{3}})?(?![A-Za-z]){_IN_NAME}", UTC),
    _layout("date and minute", rf"{_IN_NAME}{_DATE}(?:[T ]|[-_](?=\d\d\D)|)%H[-_.:h]?%M(?:\s?%p)?{_ZONE}"),
    _layout("Wyze", r"%Y%m%d/%H/%M$"),
    _layout("dated folder", rf"(?:(?<=/)|^){_DATE}/(?P<camera>(?:[^/]+/){{0,2}}{_PREFIX}){_IN_NAME}{_TIME}"),
    _layout("dated folder", rf"{_DATE}{_AT}{_TIME}"),
)
"""The first one that gives a valid time applies. Of two times in a name, the first is the start."""

_STAMP = re.compile(
    r"(?<!\d)(?:(?:19|20)\d\d[-_.]?\d\d[-_.]?\d\d|\d\d?[-_.]\d\d?[-_.]20\d\d|\d{6}(?=[-_]\d{6}))[-\d_.,: ]*"
)
_UUID = r"[0-9a-fA-F]{8}(?:-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12}"
_ID = re.compile(rf"(?<![^\W_])(?:{_UUID}|(?=[a-fA-F]*\d)[0-9a-fA-F]{{6,}}|[^\W_]*(?:\d+[A-Za-z]+){{2}}\d*)(?![^\W_])")
_CHANNEL = re.compile(r"(?<![a-z])(?:ch|channel|cam|camera)[-_ ]?\d{1,3}(?!\d)", re.IGNORECASE)
_NO_CAMERA = re.compile(
    r"motion|person|vehicle|animal|alarm|event|normal|copy|to|(?:part|seg|segment)\d*", re.IGNORECASE
)
_OWN_FOLDER = re.compile(r"DCIM|[1-9]\d\d[A-Z_][A-Z_\d]{4}|dav|Mp4Record|record")  # of a recorder or a memory card
_PART = re.compile(r"(?:(?:part|seg|segment)[-_ ]?\d+|(?<!\d)\d{3,5})$", re.IGNORECASE)


class PathFacts(NamedTuple):
    """What a path states.

    Attributes:
        folders: Those that identify the camera: all but dates, hours and the recorder's own.
        label: The words of the file's name that identify the camera; may be empty.
        number: The rest, which is either a running number or a channel.
        start: Unix time; None if no layout applies.
        origin: The layout and the zone of that time, for messages.
        is_part: Whether the name ends like that of a part of a longer recording.
    """

    folders: tuple[str, ...]
    label: str
    number: str
    start: float | None
    origin: str
    is_part: bool


def custom_layout(pattern: str) -> Layout:
    """Return the layout of a user's ``strftime`` pattern, in which ``*`` is any text. Raises ValueError."""
    fields = re.findall(r"%(.?)", pattern)
    is_complete = "s" in fields or all(set(either) & set(fields) for either in ("Yy", "mb", "d", "HI"))
    if not is_complete or len(set(fields) & _FIELDS.keys()) < len(fields) or ("I" in fields and "p" not in fields):
        known = " ".join(f"%{field}" for field in _FIELDS)
        raise ValueError(
            f"time_pattern is {pattern!r}; expected a date and a time, such as '%d-%m-%Y_%H%M%S', "
            f"with at most one each of {known}"
        )
    stem = re.sub(r"\.[A-Za-z]\w{1,3}$", "", pattern).strip("*/")
    return _layout("time_pattern", re.escape(stem).replace(r"\*", "[^/]*?"), UTC if "s" in fields else None)


def parse_zone(text: str) -> tzinfo:
    """Return the zone of a name or an offset. Raises ValueError."""
    if text in ("Z", "UTC", "GMT"):
        return UTC
    try:
        if offset := re.fullmatch(r"(?:UTC|GMT)?([+-])(\d\d?)[:_-]?(\d\d)?", text):
            return timezone(int(f"{offset[1]}1") * timedelta(hours=int(offset[2]), minutes=int(offset[3] or 0)))
        return ZoneInfo(text)
    except (KeyError, ValueError, OSError):
        raise ValueError(f"timezone is {text!r}; expected a zone such as Europe/Berlin, UTC or +02:00") from None


def read_path(uri: str, layouts: tuple[Layout, ...] = LAYOUTS, zone: tzinfo | None = None) -> PathFacts:
    """Return what the path of a recording states. ``zone`` applies to times that do not state their own."""
    uri = whole_uri(uri)
    if uri.startswith("http"):  # its folders may state the time
        uri = unquote(conceal_credentials(reveal(uri)).partition("?")[0])
    path = re.sub(r"\.\w+$", "", uri)
    for layout in layouts:
        for found in sorted(layout.pattern.finditer(path), key=lambda each: path.count("/", each.end())):
            fields = {name: value for name, value in found.groupdict().items() if value}
            with suppress(ValueError):
                start = _time(fields, zone or layout.zone)
                before = path[: found.start()]
                after = path[found.end() :]
                if "/" in after:
                    folders, label, number = _undated(path)
                else:
                    folders, label, number = _around(before, fields.get("camera", ""), layout.pattern.sub("", after))
                is_part = bool(_PART.search(_CHANNEL.sub("", after)))
                origin = f"{layout.name}; {start.tzinfo or 'local time'}"
                return PathFacts(folders, label, fields.get("number", number), start.timestamp(), origin, is_part)
    return PathFacts(*_undated(path), None, "", False)


def _time(fields: dict[str, str], zone: tzinfo | None) -> datetime:
    if "s" in fields:
        if int(fields["s"]) < 1_262_304_000:  # before 2010, so rather a counter
            raise ValueError(fields["s"])
        return datetime.fromtimestamp(int(fields["s"]), UTC)
    year = int(fields.get("Y") or f"20{fields['y']}")
    hour = int(fields.get("H") or fields["I"])
    month = _MONTHS.index(fields["b"].lower()) + 1 if "b" in fields else int(fields["m"])
    if "p" in fields:
        hour = hour % 12 + 12 * (fields["p"].lower() == "pm")
    if year <= 1970:  # the clock was never set
        raise ValueError(year)
    rest = int(fields.get("M", 0)), int(fields.get("S", 0)), int(fields.get("f", "").ljust(6, "0"))
    return datetime(year, month, int(fields["d"]), hour, *rest, parse_zone(fields["z"]) if "z" in fields else zone)


def _around(before: str, within: str, after: str) -> tuple[tuple[str, ...], str, str]:
    """Return the folders, the label and the number, given the path before, within and after its time."""
    folder, _, prefix = before.rpartition("/")
    inner = [each.strip("-_ ") for each in within.split("/")]
    hours = [each for each in inner[:-1] if re.fullmatch(r"\d\d", each)]
    inner = [each for each in inner if each not in hours]
    folders, numbers = _folders(folder)
    rest = _ID.sub(" ", re.sub(r"\(\d+\)|(?i:part|seg|segment)[-_ ]?\d+|\[\w\]\[\d+@.*", " ", _CHANNEL.sub(" ", after)))
    words = [re.sub(r"^\d*[NEPM]?([FRI])$", r"\1", word) for word in re.findall(r"[^\W_]+", rest)]  # dashcams
    words = [word for word in words if not (re.fullmatch(r"\d\d+", word) or _NO_CAMERA.fullmatch(word))]
    counted = re.sub(r"(?<![^\W_])0\d{3,}(?![^\W_])[-_ ]?", "", prefix).strip("-_. [(")
    label = "_".join(filter(None, [counted, *_CHANNEL.findall(after), *words]))
    number = next(iter(re.findall(r"[^\W_]*\d[^\W_]*", after) or hours or numbers or re.findall(r"\d+", prefix)), "")
    return (*folders, *(each for each in inner if each and not _OWN_FOLDER.fullmatch(each))), label, number


def _undated(path: str) -> tuple[tuple[str, ...], str, str]:
    folder, _, stem = path.rpartition("/")
    if stamp := _STAMP.search(stem):
        return _around(f"{folder}/{stem[: stamp.start()]}", "", stem[stamp.end() :])
    stem = _ID.sub("", re.sub(r"\[.*\]$| \(\d+\)$", "", stem))
    if not re.search(r"(?i:ch|channel|cam|camera)\d{3}$", stem):
        stem = re.sub(r"^[-\d_. ]+$|^\d{3,}[-_]|\d{3,}$|(?<![a-z])part[-_ ]?\d+$", "", stem)
    return _folders(folder)[0], stem.strip("-_. "), ""


def _folders(path: str) -> tuple[tuple[str, ...], list[str]]:
    """Return the folders that identify a camera, and the short numbers below a date, which are mostly hours."""
    kept = []
    numbers = []
    is_dated = False
    for folder in PurePosixPath(path).parts:
        is_dated = is_dated or bool(re.match(r"(19|20)\d\d", folder))
        if is_dated and re.fullmatch(r"(?!0\d\d$)\d[-\d_.:TZ ]*", folder):
            numbers += [folder] * (len(folder) < 4)
        elif not _OWN_FOLDER.fullmatch(folder):
            kept.append(folder)
    return tuple(kept), numbers[::-1]
