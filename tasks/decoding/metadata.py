"""Reads when images were taken, and what the pages of a microscope's TIFF file stand for."""

from __future__ import annotations

import json
import math
import re
from collections.abc import Mapping
from contextlib import suppress
from datetime import datetime
from typing import NamedTuple

from PIL import ExifTags, Image

_SECONDS = {"us": 1e-6, "µs": 1e-6, "ms": 1e-3, "msec": 1e-3, "min": 60.0, "h": 3600.0, "hr": 3600.0, "d": 86400.0}
_SECONDS |= dict.fromkeys(("s", "sec", "second", "seconds"), 1.0)


class StackLayout(NamedTuple):
    """``num_planes`` pages, which are channels or slices, show each moment."""

    num_planes: int = 1
    interval_seconds: float | None = None


def capture_seconds(picture: Image.Image) -> float | None:
    """Return the EXIF time of a photo in Unix seconds; local time counts as UTC unless its offset is given."""
    tags = picture.getexif().get_ifd(ExifTags.IFD.Exif)
    names = (ExifTags.Base.DateTimeOriginal, ExifTags.Base.SubsecTimeOriginal, ExifTags.Base.OffsetTimeOriginal)
    moment, fraction, offset = (str(tags.get(name, "")).strip("\0 ") for name in names)
    with suppress(ValueError):  # a camera whose clock was never set writes zeros or blanks
        whole = datetime.strptime(moment + (offset.strip(" :") or "Z"), "%Y:%m:%d %H:%M:%S%z")
        return whole.timestamp() + float(f"0.{fraction}")
    return None


def stack_layout(picture: Image.Image) -> StackLayout:
    """Return what ImageJ, OME or tifffile wrote into the description of a TIFF file's first page."""
    text = str(getattr(picture, "tag_v2", {}).get(ExifTags.Base.ImageDescription, ""))
    num_samples = len(picture.getbands())
    with suppress(ValueError, KeyError, TypeError):
        if text.startswith("ImageJ="):
            return _imagej_layout(dict(re.findall(r"(\w+)=(.*)", text)))
        if pixels := re.search(r"<(?:\w+:)?Pixels\s[^>]*", text):
            return _ome_layout(dict(re.findall(r"(\w+)=[\"']([^\"']*)", pixels[0])), num_samples)
        axes = [length for length in json.loads(text)["shape"] if length > 1]
        return StackLayout(math.prod(axes[1 : -2 if num_samples == 1 else -3]))
    return StackLayout()


def _imagej_layout(fields: Mapping[str, str]) -> StackLayout:
    channels, slices, frames = (int(fields.get(name, 1)) for name in ("channels", "slices", "frames"))
    return _layout(channels, slices, frames, fields.get("finterval"), fields.get("tunit", "s"))


def _ome_layout(fields: Mapping[str, str], num_samples: int) -> StackLayout:
    channels, slices, frames = (int(fields.get(name, 1)) for name in ("SizeC", "SizeZ", "SizeT"))
    unit = fields.get("TimeIncrementUnit", "s")
    return _layout(max(1, channels // num_samples), slices, frames, fields.get("TimeIncrement"), unit)


def _layout(channels: int, slices: int, frames: int, interval: str | None, unit: str) -> StackLayout:
    """The slices of a stack without frames are its frames, because ImageJ calls the pages of any plain stack so."""
    seconds = float(interval or 0) * _SECONDS.get(unit.strip().lower(), 0)
    return StackLayout(channels * (slices if frames > 1 else 1), seconds if 0 < seconds < math.inf else None)
