"""Exclusive creation of local files, also on disks without hard links, such as exFAT.

A hard link publishes a complete file and fails if the name is taken. Without one, writers lock the folder, check the
name and rename. ``O_EXCL`` would not do: a killed writer would leave a partial file under the final name.
"""

from __future__ import annotations

import errno
import fcntl
import os
import uuid
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from pathlib import Path

TEMPORARY_SUFFIX = ".partial"
"""Suffix of a local file that is still being written. Such files are hidden, and ``Location.list`` omits them."""

LOCKED_TABLE = ContextVar[str | None]("locked_table", default=None)
"""The table whose ``commit_lock`` this thread holds."""

_UNSUPPORTED = {errno.EPERM, errno.EACCES, errno.ENOTSUP, errno.EOPNOTSUPP, errno.ENOSYS, errno.EMLINK, errno.EXDEV}


def publish_new(temporary: Path, target: Path) -> bool:
    """Give a complete file the name ``target``; return False if that is taken. ``temporary`` may remain."""
    try:
        if _link(temporary, target):
            return True
    except FileExistsError:
        return False
    with _locked(target.parent):
        if os.path.lexists(target):
            return False
        temporary.rename(target)
    return True


@contextmanager
def commit_lock(uri: str) -> Iterator[None]:
    """Serialise the commits to a Delta table on a disk without hard links. Open the table inside the block."""
    if "://" in uri or not _lacks_links(Path(uri)):
        yield
        return
    Path(uri).mkdir(parents=True, exist_ok=True)
    with _locked(Path(uri)):
        token = LOCKED_TABLE.set(uri)
        try:
            yield
        finally:
            LOCKED_TABLE.reset(token)


def _link(source: Path, target: Path) -> bool:
    """Create a hard link; return False if the file system has none."""
    try:
        os.link(source, target)
    except OSError as error:
        if error.errno in _UNSUPPORTED:
            return False
        raise
    return True


def _lacks_links(path: Path) -> bool:
    folder = next(each for each in (path, *path.parents) if each.exists())
    probe, link = (folder / f".{uuid.uuid4().hex}{TEMPORARY_SUFFIX}" for _ in range(2))
    with suppress(OSError):  # the commit reports why the folder is not writable
        probe.touch()
        try:
            return not _link(probe, link)
        finally:
            probe.unlink()
            link.unlink(missing_ok=True)
    return False


@contextmanager
def _locked(folder: Path) -> Iterator[None]:
    handle = os.open(folder, os.O_RDONLY)
    try:
        fcntl.flock(handle, fcntl.LOCK_EX)
        yield
    finally:
        os.close(handle)
