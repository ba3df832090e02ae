"""Text helpers: counts with correct plurals, and decoding of text files in the encodings that editors write."""

from __future__ import annotations

import json

from model.errors import InputError


def plural(count: int, noun: str) -> str:
    """Return a count followed by its noun in the right number.

    >>> plural(1, "clip"), plural(0, "clip")
    ('1 clip', '0 clips')
    """
    return f"{count} {noun if count == 1 else noun + 's'}"


def decode_text(data: bytes, name: str) -> str:
    """Decode a text file in UTF-8 or UTF-16, with or without a byte order mark.

    Raises:
        InputError: For any other encoding; the message names the file and the line.
    """
    encoding = json.detect_encoding(data)
    try:
        return data.decode(encoding)
    except UnicodeDecodeError as error:
        line = data[: error.start].count(b"\n") + 1
        raise InputError(
            f"{name}, line {line}: byte 0x{data[error.start]:02x} is not {encoding}; save the file as UTF-8"
        ) from error


def clock_time(seconds: float) -> str:
    """Format a position in a video as players do.

    >>> clock_time(9.6), clock_time(3725)
    ('0:10', '1:02:05')
    """
    minutes, rest = divmod(round(seconds), 60)
    return f"{minutes // 60}:{minutes % 60:02d}:{rest:02d}" if minutes >= 60 else f"{minutes}:{rest:02d}"
