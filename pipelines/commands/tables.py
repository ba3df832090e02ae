"""Output of the commands: tables on a terminal, tab-separated lines in a pipe, and JSON."""

from __future__ import annotations

import dataclasses
import json
import sys
from collections import defaultdict
from collections.abc import Mapping, Sequence
from datetime import datetime
from itertools import chain
from typing import Any

from tasks.base.credentials import map_strings, redact
from tasks.base.errors import printable

_UNSEARCHED = "ignored files that have no video or image extension: {}"
_BESIDE_VIDEOS = (
    "left out images that lie beside videos, as thumbnails do, or that are hidden: {}. "
    "To read them, name the files, as in 'FOLDER/*.jpg', or move the frames of a clip into a folder of their own"
)
_OTHER_IMAGES = {".gif": "left out animations that a search skips: {}. To read one, name its file"} | dict.fromkeys(
    (".arw", ".cr2", ".cr3", ".dng", ".exr", ".jp2", ".jxl", ".nef", ".orf", ".psd", ".raf", ".rw2"),
    "left out images that gwm cannot decode: {}. Export them as JPEG or TIFF",
)


def print_table(rows: Sequence[Mapping[str, Any]], *, title: str) -> None:
    """Print rows that share their keys, or nothing if there are none. A column named ``bytes`` gets units."""
    if not rows:
        return
    columns = list(rows[0])
    texts = ([_text(column, row[column]) for column in columns] for row in rows)
    if not sys.stdout.isatty():
        sys.stdout.writelines("\t".join(cells) + "\n" for cells in chain([columns], texts))
        return
    from rich.console import Console  # imported late to keep start-up fast
    from rich.table import Column, Table
    from rich.text import Text

    # Folding keeps a long path whole, which rich would cut short.
    table = Table(*(Column(name, overflow="fold") for name in columns), title=title, title_justify="left")
    for cells in texts:
        table.add_row(*map(Text, cells))  # Text stops rich from reading a file name as markup
    Console().print(table)


def print_facts(facts: Mapping[str, Any], *, title: str) -> None:
    """Print a mapping as a table of keys and values."""
    print_table([{"what": name, "value": value} for name, value in facts.items()], title=title)


def print_ignored_files(counts: Mapping[str, int]) -> None:
    """List the ignored files by extension, so that the user notices if footage is among them."""
    from tasks.footage.files import IMAGE_EXTENSIONS
    from tasks.footage.search import SKIP_REASONS  # imported late to keep --help fast

    by_cause = defaultdict[str, list[str]](list)
    for name in (name for name in counts if name not in SKIP_REASONS):
        cause = _UNSEARCHED if name not in IMAGE_EXTENSIONS else _BESIDE_VIDEOS
        by_cause[_OTHER_IMAGES.get(name, cause)].append(f"{counts[name]} {name}")
    for cause, listed in by_cause.items():
        print(cause.format(", ".join(listed)))  # noqa: T201
    for reason in filter(counts.get, SKIP_REASONS):
        print(f"left out: {reason} ({counts[reason]})")  # noqa: T201


def print_json(value: Any) -> None:
    """Print a dataclass or plain values as JSON, with times in ISO 8601."""
    plain = json.loads(json.dumps(value, default=_plain))
    print(json.dumps(map_strings(plain, _without_secrets), indent=2))  # noqa: T201


def readable_bytes(number: float) -> str:
    """Format a number of bytes in decimal units."""
    from humanize import naturalsize  # imported late to keep start-up fast

    return naturalsize(number).replace("Byte", "byte")


def _without_secrets(text: str) -> str:
    return redact(text) if ":/" in text or "@" in text else text  # a table may have a million cells


def _plain(value: Any) -> Any:
    if dataclasses.is_dataclass(value) and not isinstance(value, type):
        return {field.name: getattr(value, field.name) for field in dataclasses.fields(value)}
    if isinstance(value, datetime):
        return value.isoformat(timespec="seconds")
    return value.model_dump(mode="json")  # pydantic: recipes


def _text(column: str, value: Any) -> str:
    if value is None:
        return ""
    if column == "bytes":
        return readable_bytes(value)
    return f"{value:.3f}" if isinstance(value, float) else printable(_without_secrets(str(value)))
