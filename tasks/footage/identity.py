"""Footage is identified by the SHA-256 of its bytes, regardless of its name, location and modification time.

A *stamp* detects cheaply that a file changed after hashing: the ETag on an object store or web server, or size, inode
and times of a local file; the member of an archive has the archive's. If the stamp differs or is unavailable (servers
without ETags), the bytes are hashed again, so a file that was merely touched is not rejected.
"""

from __future__ import annotations

import hashlib
import io
import os
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import BinaryIO, Literal

from fsspec.implementations.local import LocalFileSystem

from tasks.base.errors import FootageError, InputError, TransientStorageError
from tasks.base.limits import DecodeLimits
from tasks.base.settings import Settings
from tasks.footage.discovery import discover
from tasks.footage.files import (
    base_name,
    can_seek,
    check_size,
    child_uri,
    is_web,
    list_images,
    open_footage,
    reading,
    stream_of,
    whole_uri,
)
from tasks.footage.frames import further_streams
from tasks.footage.search import FootageItem
from tasks.storage.filesystems import fsspec_view
from tasks.storage.hashing import read_digest

_MIN_LISTED = 16  # a few videos may have been named in a huge folder
_CONTENT_MARKS = ("etag", "md5hash", "content-md5")  # S3, Azure and web servers; Google Cloud; other web servers


@dataclass(frozen=True, kw_only=True)
class Content:
    """The id of footage, its size, and its ``further_streams`` if they were asked for."""

    video_id: str
    num_bytes: int
    streams: tuple[int, ...] = ()


def hash_frames(files: Iterable[tuple[str, BinaryIO | io.IOBase]]) -> Content:
    """Return the SHA-256 over names and contents of ``files``, sorted by name.

    Each file adds its name, a zero byte (which no name can contain) and the 32 bytes of its own SHA-256.
    """
    digests = sorted((name, *read_digest(stream)) for name, stream in files)
    total = hashlib.sha256(b"".join(name.encode() + b"\0" + digest for name, digest, _ in digests)).hexdigest()
    return Content(video_id=total, num_bytes=sum(num_bytes for _, _, num_bytes in digests))


def video_id(item: FootageItem) -> str:
    """Return the id of the footage; see ``read_content``."""
    return read_content(item).video_id


def stream_id(file_id: str, index: int) -> str:
    """Return the id of a further video stream of a file."""
    return hashlib.sha256(f"{file_id} stream {index}".encode()).hexdigest()


def read_content(item: FootageItem, limits: DecodeLimits | None = None, *, lists_streams: bool = False) -> Content:
    """Read the footage once and return its id.

    The id of a video is what ``sha256sum`` prints. That of a folder is ``hash_frames`` over its frames and annotations,
    the latter named ``annotation/<file>``. Raises FootageError when the footage is gone or can not be read to its end,
    and before reading a file that is larger than ``limits`` allow, by default those of the settings.
    """
    limits = limits or Settings().decode
    name = base_name(item.uri)
    is_image = item.kind == "image"
    with reading(item.uri):  # a disk or a server may fail in the middle
        if item.kind == "frames":
            return hash_frames(_opened(files_of(item), item.within, limits))
        with open_footage(item.uri, item.within) as stream:
            check_size(stream, name, limits, is_image=is_image)
            digest, num_bytes = read_digest(stream, partial(limits.check_bytes, name=name, is_image=is_image))
            # a remote file that is still open has its last block in memory, which for a short video is all of it
            streams = further_streams(item, limits, stream if can_seek(stream) else None) if lists_streams else ()
    index = stream_of(item.uri)
    found = digest.hex() if index is None else stream_id(digest.hex(), index)
    return Content(video_id=found, num_bytes=num_bytes, streams=streams)


def files_of(item: FootageItem) -> list[tuple[str, str]]:
    """Return (name, URI) of all files that the id of a clip covers."""
    if item.kind != "frames":
        return [(base_name(item.uri), whole_uri(item.uri))]
    files = [(base_name(uri), uri) for uri in list_images(item.uri, item.within)]
    if item.annotation_uri is not None:
        files += [(f"annotation/{base_name(uri)}", uri) for uri in list_images(item.annotation_uri, item.within)]
    return files


def _opened(
    files: Iterable[tuple[str, str]], within: str | None, limits: DecodeLimits
) -> Iterable[tuple[str, BinaryIO]]:
    for name, uri in files:
        with open_footage(uri, within) as stream:
            check_size(stream, name, limits, is_image=True)
            yield name, stream


def stamp_of(item: FootageItem, *, fresh: bool = False) -> str | None:
    """Return the stamp of a clip, over all files of a folder; None if some file has none.

    ``fresh`` queries the server instead of using a cached listing.
    """
    try:
        files = [(name, uri.rpartition("::")[2]) for name, uri in files_of(item)]
        listed = _listed_stamps(item, fresh)
        found = {uri: listed.get(uri) or _stamp(uri, fresh) for uri in {uri for _, uri in files}}
        stamps = [(name, found[uri]) for name, uri in files]
    except Exception:  # every file system raises its own errors; reading the footage will report the cause
        return None
    if any(stamp is None for _, stamp in stamps):
        return None
    return _digest(stamps)


def stamps_of(items: Sequence[FootageItem]) -> list[str | None]:
    """Return the stamps of clips in one folder. Many remote videos cost one listing instead of a request each."""
    listed: dict[str, str | None] = {}
    first = items[0].uri
    if len(items) >= _MIN_LISTED and "://" in first and "::" not in first and not is_web(first):
        with suppress(Exception):  # the credentials may allow reading but not listing
            listed = _folder_stamps(first.rpartition("/")[0], fresh=False)
    return [
        _digest([(base_name(item.uri), stamp)])
        if item.kind != "frames" and (stamp := listed.get(item.uri))
        else stamp_of(item)
        for item in items
    ]


def _digest(stamps: Sequence[tuple[str, str | None]]) -> str:
    return hashlib.sha256(repr(stamps).encode()).hexdigest()


def require_unchanged(item: FootageItem, video_id: str, stamp: str | None) -> None:
    """Raise FootageError if the clip no longer hashes to ``video_id`` ("changed") or cannot be read.

    Call it after decoding, so that it covers everything that was decoded. ``stamp`` is the result of ``stamp_of`` from
    before the clip was hashed.
    """
    if stamp is not None and stamp_of(item, fresh=True) == stamp:
        return
    found = read_content(item).video_id
    if found != video_id:
        raise FootageError(
            "changed",
            f"{item.uri} changed since this ingest hashed it: it was {video_id[:16]}, now it is {found[:16]}; "
            "ingest again when nobody writes to it",
        )


def _listed_stamps(item: FootageItem, fresh: bool) -> dict[str, str | None]:
    """Return the stamps of a remote folder's files by URI, from its listing instead of one request per frame."""
    stamps: dict[str, str | None] = {}
    if item.kind == "frames" and "://" in item.uri and "::" not in item.uri:
        for folder in filter(None, (whole_uri(item.uri), item.annotation_uri)):
            stamps |= _folder_stamps(folder, fresh)
    return stamps


def _folder_stamps(folder: str, fresh: bool) -> dict[str, str | None]:
    filesystem, path = fsspec_view(folder)
    if fresh:
        filesystem.invalidate_cache(path)
    return {child_uri(folder, it["name"], filesystem): _remote_stamp(it) for it in filesystem.ls(path, detail=True)}


def _stamp(uri: str, fresh: bool) -> str | None:
    filesystem, path = (None, uri) if uri.startswith("/") else fsspec_view(uri)
    if filesystem is None or isinstance(filesystem, LocalFileSystem):
        info = os.stat(path)  # noqa: PTH116 - follows links
        return f"{info.st_size} {info.st_ino} {info.st_mtime_ns} {info.st_ctime_ns}"
    if fresh:
        filesystem.invalidate_cache(path)
    return _remote_stamp(filesystem.info(path))


def _remote_stamp(info: Mapping[str, object]) -> str | None:
    info_by_name = {name.lower(): value for name, value in info.items()}
    marks = [str(info_by_name[name]) for name in _CONTENT_MARKS if info_by_name.get(name)]
    return f"{info_by_name.get('size')} {marks}" if marks else None


@dataclass(frozen=True, kw_only=True)
class SourceCheck:
    """The current state of a source. ``item`` is the footage to decode, if it still exists."""

    state: Literal["same", "changed", "gone"]
    detail: str
    item: FootageItem | None = None


def check_source(source: str, expected_id: str) -> SourceCheck:
    """Find the footage at ``source``, read all of it, and compare its id with ``expected_id``."""
    try:
        found = discover([source])
        item = next((item for item in found.items if item.uri == source), found.items[0])
        actual = video_id(item)
    except (InputError, FootageError, TransientStorageError) as error:
        return SourceCheck(state="gone", detail=str(error))
    if actual != expected_id:
        return SourceCheck(state="changed", detail=f"its SHA-256 is {actual} now, it was {expected_id}", item=item)
    return SourceCheck(state="same", detail="unchanged", item=item)
