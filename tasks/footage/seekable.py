"""Makes a stream seekable, as demuxers need it."""

from __future__ import annotations

import os
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from typing import BinaryIO

from tasks.base.limits import DecodeLimits
from tasks.footage.files import check_size, reading

_CHUNK_BYTES = 1 << 20


@contextmanager
def seekable(stream: BinaryIO, limits: DecodeLimits, name: str) -> Iterator[BinaryIO]:
    """Yield the stream itself, or a temporary copy if its server does not support range requests."""
    with stream:
        check_size(stream, name, limits)
        if can_seek(stream):
            yield stream
            return
        with tempfile.TemporaryFile() as copy:
            with reading(name):
                while chunk := stream.read(_CHUNK_BYTES):  # a server may send data without end
                    limits.check_bytes(copy.tell() + len(chunk), f"{name}, of which more may follow,")
                    copy.write(chunk)
            copy.seek(0)
            yield copy


def can_seek(stream: BinaryIO) -> bool:
    """Test by seeking: fsspec's HTTP streams claim to be seekable and then raise ValueError."""
    try:
        stream.seek(0, os.SEEK_END)
        stream.seek(0)
    except (OSError, ValueError):
        return False
    return True
