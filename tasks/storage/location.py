"""``Location``: a file or folder addressed by a path, ``file://...``, ``s3://bucket/key`` or any other fsspec URI.

``prove_writable`` and ``require_atomic_create`` check a location before hours of work depend on it.
"""

from __future__ import annotations

import contextlib
import os
import shutil
import sys
import threading
import uuid
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import partial
from pathlib import Path, PurePosixPath
from typing import Literal
from urllib.parse import urlsplit
from urllib.request import url2pathname

import fsspec
import pyarrow as pa
import pyarrow.fs as pafs

from tasks.base.credentials import conceal, password_of
from tasks.base.errors import StorageError
from tasks.storage.filesystems import arrow_view, fsspec_view, scheme_of
from tasks.storage.links import TEMPORARY_SUFFIX, publish_new
from tasks.storage.retries import error_code

PART_BYTES = 16 << 20
"""Size of one part of an upload to S3; two are in memory at a time."""

_BLOCK_BYTES = 1 << 20
_MAX_CONFLICTS = 20
_WRITERS = 8
_ROUNDS = 5  # a race may be missed by chance, although plain Swift 2.38.3 loses it reliably
_Mode = Literal["overwrite", "create"]


@dataclass(frozen=True, kw_only=True)
class Location:
    """A file or folder; create it with ``location``. It holds only the URI, so it can be pickled."""

    uri: str

    @property
    def is_local(self) -> bool:
        """Whether this is a path on the local file system."""
        return scheme_of(self.uri) == "file"

    @property
    def filesystem(self) -> pafs.FileSystem:
        """The pyarrow file system that ``path`` belongs to."""
        return arrow_view(self.uri)[0]

    @property
    def path(self) -> str:
        """The path inside ``filesystem``, such as ``bucket/key`` for S3."""
        return arrow_view(self.uri)[1]

    def fsspec(self) -> tuple[fsspec.AbstractFileSystem, str]:
        """Return the fsspec file system of this location and the path within it."""
        return fsspec_view(self.uri)

    @property
    def local_path(self) -> Path:
        """The local path. Raises StorageError for a remote location."""
        if not self.is_local:
            raise StorageError(f"{self.uri} is not on this machine; expected a local path")
        return Path(self.uri)

    @property
    def name(self) -> str:
        """Last part of the URI."""
        return PurePosixPath(urlsplit(self.uri).path if "://" in self.uri else self.uri).name

    @property
    def parent(self) -> Location:
        """The folder that contains this location. Raises StorageError for a bucket and for the root."""
        head, separator, name = self.uri.rpartition("/")
        if not separator or not name or head.endswith(":/"):
            raise StorageError(f"{self.uri} has no parent folder; expected a longer path")
        return Location(uri=head or "/")

    def __truediv__(self, relative: str) -> Location:
        """Join a relative path; raises StorageError when it would lead out of this folder."""
        if any(part in ("", ".", "..") for part in relative.split("/")):
            raise StorageError(f"{self.uri} / {relative!r}: expected a relative path without '..' or empty parts")
        return Location(uri=conceal(f"{self.uri.rstrip('/')}/{relative}"))

    def exists(self) -> bool:
        """Return whether a file or folder exists here."""
        return self._info().type != pafs.FileType.NotFound

    def is_folder(self) -> bool:
        """Return whether this is a folder; on an object store, whether any key has this prefix and a slash."""
        return self._info().type == pafs.FileType.Directory

    def size(self) -> int:
        """Return the size of the file in bytes. Raises StorageError if there is no file."""
        info = self._info()
        if not info.is_file:
            raise StorageError(f"can not get the size of {self.uri}: there is no such file")
        return int(info.size)

    def modified(self) -> datetime:
        """Return the modification time of the file. Raises StorageError if there is no file."""
        with _as_storage_error("access", self.uri):
            if self.is_local:
                return datetime.fromtimestamp(self.local_path.stat().st_mtime, UTC)
            filesystem, path = self.fsspec()  # pyarrow does not report it for every driver
            written: datetime = filesystem.modified(path)
            return written

    def read_bytes(self) -> bytes:
        """Read the whole file. Raises StorageError on failure.

        On S3 this is a single request through s3fs. pyarrow would request the size first, and if the file is replaced
        in between, it returns a truncated file or uninitialised memory after it (pyarrow 25.0).
        """
        with _as_storage_error("read", self.uri):
            if self.is_local:
                return self.local_path.read_bytes()
            filesystem, path = self.fsspec()
            return bytes(filesystem.cat_file(path))

    def open_input(self) -> pa.NativeFile:
        """Open the file for random access, as Parquet readers need. The caller closes it."""
        with _as_storage_error("read", self.uri):
            return self.filesystem.open_input_file(self.path)

    def write_bytes(self, data: bytes) -> None:
        """Write a file atomically: readers see the old content or the complete new one."""
        self._write(data, "overwrite")

    def write_new(self, data: bytes) -> bool:
        """Create a file unless it exists, and return whether it was written. Of concurrent writers exactly one wins.

        After a StorageError the file may exist nevertheless, so check before retrying.
        """
        return self._write(data, "create")

    def upload(self, file: Path) -> None:
        """Copy a local file here atomically."""
        self._write(file, "overwrite")

    def upload_new(self, file: Path) -> bool:
        """Copy a local file here unless the target exists, and return whether it was copied.

        Use different names for different contents: some servers (Ceph 16) ignore the condition for multipart uploads.
        """
        return self._write(file, "create")

    def list(self, *, recursive: bool = False) -> tuple[Location, ...]:
        """Return the files in this folder, sorted by URI; empty if the folder does not exist."""
        return self._children(pafs.FileType.File, recursive=recursive)

    def list_folders(self) -> tuple[Location, ...]:
        """Return the direct subfolders, sorted by URI; empty if the folder does not exist."""
        return self._children(pafs.FileType.Directory, recursive=False)

    def makedirs(self) -> None:
        """Create this folder and its parents. Does nothing on S3, which has no folders."""
        if scheme_of(self.uri) != "s3":
            with _as_storage_error("make the folder", self.uri):
                self.filesystem.create_dir(self.path, recursive=True)

    def delete(self) -> None:
        """Remove the file, or the folder with everything in it, if it exists."""
        kind = self._info().type
        if kind != pafs.FileType.NotFound:
            with _as_storage_error("remove", self.uri):
                remove = self.filesystem.delete_dir if kind == pafs.FileType.Directory else self.filesystem.delete_file
                remove(self.path)

    def _info(self) -> pafs.FileInfo:
        with _as_storage_error("access", self.uri):
            return self.filesystem.get_file_info(self.path)

    def _children(self, kind: pafs.FileType, *, recursive: bool) -> tuple[Location, ...]:
        root = self.path
        with _as_storage_error("list", self.uri):
            infos = self.filesystem.get_file_info(pafs.FileSelector(root, recursive=recursive, allow_not_found=True))
        found = [info.path.lstrip("/").removeprefix(root.strip("/")).strip("/") for info in infos if info.type == kind]
        return tuple(
            Location(uri=f"{self.uri.rstrip('/')}/{relative}")
            for relative in sorted(found)
            if relative and not _is_temporary(relative.rsplit("/", 1)[-1])
        )

    def _write(self, content: bytes | Path, mode: _Mode) -> bool:
        """Write atomically. Returns False if ``mode`` is ``create`` and the file exists."""
        if self.is_local:
            with _as_storage_error("write", self.uri):
                return write_local(self.local_path, content, mode)
        filesystem, path = self.fsspec()
        if isinstance(content, bytes):
            write = partial(filesystem.pipe_file, path, content, mode=mode)
        else:
            parts = {"chunksize": PART_BYTES, "max_concurrency": 2} if scheme_of(self.uri) == "s3" else {}
            write = partial(filesystem.put_file, str(content), path, mode=mode, **parts)
        for _ in range(_MAX_CONFLICTS):
            try:
                with _as_storage_error("write", self.uri):
                    write()
                    return True
            except StorageError as error:
                if isinstance(error.__cause__, FileExistsError) or error_code(error) == "PreconditionFailed":
                    return False
                if error_code(error) != "ConditionalRequestConflict":  # Amazon S3: a concurrent write, so retry
                    raise
        raise StorageError(f"can not write {self.uri}: it conflicted with other writers {_MAX_CONFLICTS} times")


def location(uri: str | Path) -> Location:
    """Create a Location from a path or URI. A local path is made absolute, and the secrets of a URI are concealed.

    Raises StorageError if the URI is empty, contains a password or has an unknown scheme.
    """
    text = str(uri)
    if not text.strip():
        raise StorageError("the location is empty: expected a path or a URI such as s3://bucket/folder")
    if scheme_of(text) == "file":
        path = url2pathname(urlsplit(text).path) if text.startswith("file:") else text
        try:
            expanded = Path(path).expanduser()
        except RuntimeError as error:
            raise StorageError(f"{text}: there is no such user; expected a path, or ./{text} for a folder") from error
        return Location(uri=str(Path(os.path.abspath(expanded))))  # noqa: PTH100 - resolve() would follow links
    if password_of(text) is not None:
        raise StorageError(f"{conceal(text)} holds a password: put credentials into the environment instead")
    place = Location(uri=conceal(text.rstrip("/")))
    if scheme_of(text) != "s3":  # a bucket is checked at first use
        place.fsspec()  # raises for an unknown scheme now, not at first use
    return place


def write_local(target: Path, content: bytes | Path, mode: _Mode = "overwrite") -> bool:
    """Write or copy to a local file atomically. Returns False if ``mode`` is ``create`` and the file exists.

    A killed writer leaves at most a hidden temporary file.
    """
    with temporary_beside(target) as temporary:
        with temporary.open("xb") as stream:
            if isinstance(content, bytes):
                stream.write(content)
            else:
                with content.open("rb") as source:
                    shutil.copyfileobj(source, stream, _BLOCK_BYTES)
            stream.flush()
            os.fsync(stream.fileno())
        if mode == "overwrite":
            temporary.replace(target)
            return True
        return publish_new(temporary, target)


@contextlib.contextmanager
def temporary_beside(target: Path) -> Iterator[Path]:
    """Yield an unused name in the folder of ``target``, and remove that file afterwards unless it was renamed."""
    target.parent.mkdir(parents=True, exist_ok=True)
    temporary = target.with_name(f".{target.name}.{uuid.uuid4().hex}{TEMPORARY_SUFFIX}")
    try:
        yield temporary
    finally:
        with contextlib.suppress(OSError):
            temporary.unlink()


def _is_temporary(name: str) -> bool:
    return name.startswith(".") and name.endswith(TEMPORARY_SUFFIX)


@contextlib.contextmanager
def _as_storage_error(action: str, uri: str) -> Iterator[None]:
    """Convert errors of the storage libraries into a StorageError that names the action and the URI."""
    try:
        yield
    except _library_errors() as error:
        first_line = (str(error).splitlines() or [type(error).__name__])[0]
        raise StorageError(f"can not {action} {uri}: {first_line}") from error


def _library_errors() -> tuple[type[Exception], ...]:
    """Return the exception types to convert. botocore's connection errors are not OSErrors."""
    errors = sys.modules.get("botocore.exceptions")
    return (OSError, pa.ArrowException, *([errors.BotoCoreError] if errors else []))


def prove_writable(place: Location) -> None:
    """Write, read and delete a probe file. Raises StorageError that says which step failed and what to check."""
    probe = place / f".gwm_probe_{uuid.uuid4().hex}"
    try:
        place.makedirs()
        probe.write_bytes(b"probe")
        if probe.read_bytes() != b"probe":
            raise StorageError("the bytes that were read differ from those that were written")
        probe.delete()
    except StorageError as error:
        hint = "check that it is a folder that you may write to, on a disk with free space"
        if not place.is_local:
            hint = "check the bucket, AWS_ENDPOINT_URL, AWS_REGION and the credentials in the environment"
        raise StorageError(f"{place.uri} is not writable: {error}; {hint}") from error


def require_atomic_create(place: Location) -> None:
    """Check that conditional writes are atomic: race writers for one file, and raise StorageError unless one wins.

    Every Delta commit creates a file that must not exist yet. Amazon S3, Ceph and local disks enforce this. Swift
    checks the condition only when a write begins, so several writers succeed, and all commits but one are lost.
    """
    for _ in range(_ROUNDS):
        file = place / f".gwm_race_{uuid.uuid4().hex}"
        start = threading.Barrier(_WRITERS)

        def write(number: int, file: Location = file, start: threading.Barrier = start) -> bool:
            start.wait()
            return file.write_new(b"%d" % number)

        try:
            with ThreadPoolExecutor(_WRITERS) as pool:
                num_first = sum(pool.map(write, range(_WRITERS)))
        finally:
            file.delete()
        if num_first != 1:
            raise StorageError(
                f"{num_first} of {_WRITERS} writers created the same file in {place.uri}: this server loses commits; "
                "run one ingest at a time into it, or use another server"
            )
