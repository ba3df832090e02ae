"""Bounds the memory that a request to a served model takes before MLflow has parsed it."""

from __future__ import annotations

import re
from collections.abc import AsyncIterable

import numpy as np

from tasks.base.errors import InputError

MAX_BYTES = 64_000_000
MAX_VALUES = 9_000_000
"""Numbers, strings and lists. The pixels of a 1080p image are 8.3 million."""

_MAX_DEPTH = 16
_MAX_PADDED_CHARACTERS = 128_000_000  # NumPy pads every value to the longest string, at four bytes a character
_STRING = re.compile(rb'"(?:[^"\\]++|\\.)*+"?', re.DOTALL)
_NOT_BRACKETS = bytes(set(range(256)) - set(b"[]{}"))
_ADVICE = "send fewer or smaller images at a time, as JPEG files in Base64"


async def read_request(chunks: AsyncIterable[bytes], content_type: str) -> bytes:
    """Return the body of a request; raises InputError if it is too large or too deep."""
    kept = []
    num_bytes = 0
    async for chunk in chunks:  # to the end, since a client that is still sending reads no answer
        num_bytes += len(chunk)
        if num_bytes <= MAX_BYTES:
            kept.append(chunk)
    if num_bytes > MAX_BYTES:
        raise InputError(f"the request has {num_bytes} bytes: expected at most {MAX_BYTES}; {_ADVICE}")
    if "csv" in content_type or "parquet" in content_type:
        raise InputError("the request is a table: expected application/json with images in `inputs`")
    body = b"".join(kept)
    _check_json(body)
    return body


def _check_json(body: bytes) -> None:
    if body.count(b'"') > MAX_VALUES // 10:
        raise InputError(f"the request has more than {MAX_VALUES // 20} strings: {_ADVICE}")
    longest = max((found.end() - found.start() for found in _STRING.finditer(body)), default=0)
    structure = _STRING.sub(b"", body)
    num_values = sum(map(structure.count, (b",", b"[", b"{")))  # each precedes a value
    if num_values > MAX_VALUES:
        raise InputError(f"the request has {num_values} values: expected at most {MAX_VALUES}; {_ADVICE}")
    brackets = np.frombuffer(structure.translate(None, _NOT_BRACKETS)[: 2 * MAX_VALUES], np.uint8)
    steps = np.where((brackets == ord("[")) | (brackets == ord("{")), np.int8(1), np.int8(-1))
    if (depth := steps.cumsum(dtype=np.int32).max(initial=0)) > _MAX_DEPTH:
        raise InputError(f"the request is nested {depth} deep: expected a list of images, or pixels [n, H, W, 3]")
    if (num_values - 1) * longest > _MAX_PADDED_CHARACTERS:
        raise InputError(f"the request has {num_values} values, the longest of {longest} characters: {_ADVICE}")
