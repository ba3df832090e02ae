"""SHA-256 of bytes and of streams."""

from __future__ import annotations

import hashlib
import io
from collections.abc import Callable
from typing import BinaryIO

_CHUNK_BYTES = 1 << 20


def hash_bytes(data: bytes) -> str:
    """SHA-256 of ``data`` as 64 hex digits."""
    return hashlib.sha256(data).hexdigest()


def hash_file(stream: BinaryIO | io.IOBase) -> str:
    """SHA-256 of the rest of ``stream`` as 64 hex digits."""
    return read_digest(stream)[0].hex()


def read_digest(
    stream: BinaryIO | io.IOBase, on_bytes: Callable[[int], None] = lambda num_bytes: None
) -> tuple[bytes, int]:
    """SHA-256 (32 bytes) of the rest of ``stream``, and its number of bytes, which ``on_bytes`` gets as it grows."""
    digest = hashlib.sha256()
    num_bytes = 0
    while chunk := stream.read(_CHUNK_BYTES):
        digest.update(chunk)
        num_bytes += len(chunk)
        on_bytes(num_bytes)
    return digest.digest(), num_bytes
