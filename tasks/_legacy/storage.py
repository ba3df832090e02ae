"""Functions on files and buckets whose successors take other arguments."""

from __future__ import annotations

import io
from collections.abc import Callable
from pathlib import Path
from typing import BinaryIO

import pyarrow.fs as pafs

from tasks.decoding._containers import identify, is_cut_off
from tasks.errors import FootageError
from tasks.storage._filesystems import _require_bucket, arrow_view, storage_options
from tasks.storage._location import write_local


def require_answer(bucket: str) -> None:
    """Raise StorageError unless a bucket answers."""
    _require_bucket(f"s3://{bucket}")


def arrow_filesystem(bucket: str) -> pafs.FileSystem:
    """Return PyArrow's file system for a bucket."""
    return arrow_view(f"s3://{bucket}")[0]


def delta_options(bucket: str) -> dict[str, str]:
    """Return the storage options of deltalake for a bucket."""
    return storage_options(f"s3://{bucket}")


def sniff_container(head: bytes) -> str:
    """Return the demuxer for a file that begins with ``head``; raises FootageError if it is no video."""
    return identify(io.BytesIO(head), "")[0]


def check_complete(stream: BinaryIO, container: str) -> None:
    """Raise FootageError if a file is shorter than its header declares."""
    if is_cut_off(stream, container):
        raise FootageError("corrupt", "the file is shorter than its header declares: copy it again")


def write_whole(target: Path, write: Callable[[BinaryIO], object]) -> None:
    """Replace a file atomically by what ``write`` writes."""
    write_local(target, _written(write))


def link_new(target: Path, write: Callable[[BinaryIO], object]) -> bool:
    """Create a file atomically; return False if its name is taken."""
    return write_local(target, _written(write), "create")


def _written(write: Callable[[BinaryIO], object]) -> bytes:
    stream = io.BytesIO()
    write(stream)
    return stream.getvalue()
