"""Validation of the arguments of the Python API. Every function raises InputError with the argument's name."""

from __future__ import annotations

import logging
import os
import reprlib
from collections.abc import Iterable
from numbers import Integral, Real
from typing import TYPE_CHECKING, Any

import numpy as np

from tasks.base.credentials import conceal, map_strings
from tasks.base.errors import InputError
from tasks.base.options import check_max_pixels
from tasks.base.text import plural

if TYPE_CHECKING:
    from tasks.footage.arrays import MemoryFootage

MODEL = "realtime, models:/NAME@alias, runs:/ID or a folder"
_MAX_NAMES = 5  # of clips in one error message


def require(is_valid: bool, name: str, value: object, expected: str) -> None:
    """Raise an error that shows an abbreviated ``value`` unless it is valid."""
    if not is_valid:
        raise InputError(f"{name}={reprlib.repr(map_strings(value, conceal))}: expected {expected}")


def is_path(value: object) -> bool:
    """Return whether a value is a path or URI; ``as_uri`` identifies the path classes of cloud storage libraries."""
    return isinstance(value, str | os.PathLike) or hasattr(value, "as_uri")


def is_integer(value: object) -> bool:
    """Return whether a value is an integer of Python or NumPy, and not a bool."""
    return isinstance(value, Integral) and not isinstance(value, bool)


def as_path(name: str, value: Any, expected: str) -> str:
    """Return a path or URI as a string."""
    require(is_path(value) and value != "", name, value, expected)
    return str(value) if hasattr(value, "as_uri") else os.fsdecode(value)


def as_flags(**values: object) -> dict[str, bool]:
    """Return flags as bools. Strings are refused, because ``"no"`` would be true."""
    for name, value in values.items():
        require(isinstance(value, Integral | np.bool_ | None), name, value, "True or False")
    return {name: bool(value) for name, value in values.items()}


def as_numbers(**values: Any) -> dict[str, float]:
    """Return the arguments that are not None as floats."""
    for name, value in values.items():
        require(isinstance(value, Real | None) and not isinstance(value, bool), name, value, "a number or None")
    return {name: float(value) for name, value in values.items() if value is not None}


def as_max_pixels(value: Any) -> int | None:
    """Return the analysis resolution as an int, or None."""
    require(value is None or is_integer(value), "max_pixels", value, "an integer such as 640 * 360, or None")
    return None if value is None else check_max_pixels(int(value))


def as_formats(formats: object) -> tuple[str, ...]:
    """Return one format or several as a tuple."""
    names = _as_tuple(formats)
    require(all(isinstance(name, str) for name in names), "formats", formats, "a name such as 'coco', or a list")
    return names


def as_kinds(only: object) -> tuple[str, ...]:
    """Return one kind or several as a tuple."""
    names = _as_tuple(only)
    require(all(isinstance(name, str) for name in names), "only", only, "a kind such as 'car', or a list")
    return names


def as_object_ids(objects: object) -> tuple[int, ...]:
    """Return one object id or several as a tuple."""
    ids = _as_tuple(objects)
    require(all(is_integer(each) and each >= 1 for each in ids), "objects", objects, "object ids, which start at 1")
    return tuple(map(int, ids))


def _as_tuple(value: Any) -> tuple[Any, ...]:
    if value is None or (isinstance(value, str) and not value):
        return ()
    value = value.tolist() if hasattr(value, "tolist") else value
    return tuple(value) if isinstance(value, Iterable) and not isinstance(value, str | bytes) else (value,)


def as_footage(source: Any, fps: Any) -> tuple[str | MemoryFootage, float | None]:
    """Return a path with the frame rate that replaces its own, or frames in memory, which carry theirs, and None."""
    from tasks.footage.arrays import MemoryFootage, check_frame_rate

    if not is_path(source):
        return MemoryFootage(source, **as_numbers(fps=fps)), None
    if (frame_rate := as_numbers(fps=fps).get("fps")) is not None:
        check_frame_rate(frame_rate)
    return as_path("source", source, "a path or URI"), frame_rate


def single_clip(source: str) -> str:
    """Return the absolute URI of the one clip at ``source``. A warning names the file's other video streams."""
    from tasks.base.settings import Settings
    from tasks.footage.discovery import discover, split_streams
    from tasks.storage.retries import with_retries

    found = with_retries(lambda: discover([source]))
    if (count := len(found.items)) > 1:
        names = ", ".join(item.uri for item in found.items[:_MAX_NAMES])
        more = f" and {count - _MAX_NAMES} more" if count > _MAX_NAMES else ""
        advice = found.hint or "call gwm.segment once for each, or use the command `gwm segment`, which takes many"
        raise InputError(f"{source} contains {plural(count, 'clip')} ({names}{more}), expected one: {advice}")
    if others := ", ".join(item.uri for item in split_streams(found, Settings().decode).items[1:]):
        logging.getLogger("gwm").warning("%s has further video streams: to segment them too, pass %s", source, others)
    return found.items[0].uri
