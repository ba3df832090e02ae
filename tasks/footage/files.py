"""Lists and opens footage files through fsspec, and names the clips that are only a part of a file or a folder.

Every failure is raised as ``FootageError``, so it rejects one input, not the run. The URIs of parts::

    /dashcam/a.mkv#stream=1                 a further video stream, by its index in the file
    /phone#frames=IMG_12.jpg,IMG_40.jpg     the images of a folder from the first to the last
"""

from __future__ import annotations

import os
import re
import stat
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from itertools import chain, takewhile
from pathlib import Path
from typing import Any, BinaryIO
from urllib.parse import quote, unquote, urlsplit
from weakref import WeakKeyDictionary

from fsspec.implementations.local import LocalFileSystem
from fsspec.utils import glob_translate

from tasks.base.errors import FootageError, Rejection, RejectionReason, printable
from tasks.base.limits import DecodeLimits
from tasks.decoding.raw_streams import RAW_EXTENSIONS
from tasks.storage.filesystems import fsspec_view
from tasks.storage.retries import is_folder_missing, is_transient

_PART = re.compile(r"#(?:stream=(?P<stream>\d{1,4})|frames=(?P<first>[\w.~%-]+),(?P<last>[\w.~%-]+))$")

WILDCARDS = frozenset("*?[")
VIDEO_EXTENSIONS = RAW_EXTENSIONS | frozenset({
    ".3g2", ".3gp", ".asf", ".avi", ".divx", ".dv", ".f4v", ".flv", ".m2t", ".m2ts", ".m4v", ".mkv", ".mod", ".mov",
    ".mp4", ".mpe", ".mpeg", ".mpg", ".mts", ".mxf", ".ogg", ".ogm", ".ogv", ".qt", ".tod", ".trp", ".ts", ".vob",
    ".vro", ".webm", ".wmv", ".xvid",
})  # fmt: skip
"""Extensions that cameras, recorders and discs use for the supported containers. Camera proxies (.lrv) and thumbnails
(.thm) are deliberately excluded."""

IMAGE_EXTENSIONS = frozenset({
    ".avif", ".bmp", ".heic", ".heif", ".hif", ".jfif", ".jpe", ".jpeg", ".jpg", ".png", ".tif", ".tiff", ".webp",
})  # fmt: skip

_FILESYSTEMS: WeakKeyDictionary[BinaryIO, tuple[Any, str]] = WeakKeyDictionary()
"""The file system and the path of every open file. An archive is closed when its file system is garbage-collected."""

_CHUNK_BYTES = 1 << 20


def whole_uri(uri: str) -> str:
    """Return the URI of the file or folder that holds a clip."""
    return uri[: part.start()] if "#" in uri and (part := _PART.search(uri)) else uri


def stream_uri(video: str, index: int) -> str:
    """Return the URI of one video stream of a file."""
    return f"{video}#stream={index}"


def stream_of(uri: str) -> int | None:
    """Return the index of the stream that a URI names; None stands for the one that players show."""
    return int(part["stream"]) if (part := _PART.search(uri)) and part["stream"] else None


def range_uri(folder: str, first_name: str, last_name: str) -> str:
    """Return the URI of consecutive images of a folder."""
    return f"{folder}#frames={quote(first_name)},{quote(last_name)}"


def range_of(uri: str) -> tuple[str, str] | None:
    """Return the names of the first and the last image that a URI names; None stands for all."""
    return (unquote(part["first"]), unquote(part["last"])) if (part := _PART.search(uri)) and part["first"] else None


@dataclass(frozen=True, kw_only=True)
class FolderListing:
    """The URIs of a folder's entries in natural order, without hidden ones.

    ``rejected`` lists folders, videos and images that must not be opened; ``others`` lists files that are not footage.
    """

    folders: Sequence[str]
    videos: Sequence[str]
    images: Sequence[str]
    rejected: tuple[Rejection, ...] = ()
    others: Sequence[str] = ()


def base_name(uri: str) -> str:
    """Return the file name at the end of a path or URI, without the query of a web address."""
    first = whole_uri(uri).partition("::")[0]
    return (urlsplit(first).path if is_web(first) else first).rstrip("/").rpartition("/")[2]  # pathlib is slow


def extension(uri: str) -> str:
    """Return the extension in lower case, with its dot."""
    stem, _, ending = base_name(uri).rpartition(".")
    return f".{ending.lower()}" if stem and ending else ""


def is_web(uri: str) -> bool:
    """Return whether ``uri`` is a web address: it can not be listed, and ``?`` in it is no wildcard."""
    return uri.startswith(("http://", "https://"))


def natural_key(uri: str) -> bytes:
    """Return a sort key by which ``frame2`` comes before ``frame10``: numbers before words, shorter numbers first."""
    parts = filter(None, re.split(r"(\d+)", uri))
    keys = (f"0{chr(len(str(int(part))))}{int(part)}{part}" if part.isdecimal() else f"1{part}" for part in parts)
    return "\0".join(keys).encode(errors="surrogatepass")


def child_uri(uri: str, path: str, filesystem: Any = None) -> str:
    """Return the URI of a path that the file system of ``uri`` listed; keeps chains such as ``zip://a::s3://b``."""
    first, link, rest = uri.partition("::")
    if link:
        return f"{first.partition('://')[0]}://{path.lstrip('/')}::{rest}"
    filesystem = filesystem or fsspec_view(uri)[0]
    protocols = filesystem.protocol if isinstance(filesystem.protocol, tuple | list) else (filesystem.protocol,)
    return path if "file" in protocols else str(filesystem.unstrip_protocol(path))


@contextmanager
def reading(uri: str, action: str = "read") -> Iterator[None]:
    """Turn a file system error into a FootageError: "unavailable" if it is transient, otherwise "not_found".

    Every ``Exception`` counts, because file systems have their own types (botocore's, aiohttp's) and a missing archive
    member is a KeyError.
    """
    try:
        yield
    except FootageError:
        raise
    except Exception as error:
        reason: RejectionReason = "unavailable" if is_transient(error) or is_folder_missing(error) else "not_found"
        raise FootageError(reason, f"can not {action} {uri}: {error}") from error


def list_folder(uri: str, within: str | None = None) -> FolderListing:
    """List one folder.

    Rejects links that point outside ``within`` (None allows any target), names that are not valid UTF-8, and pipes,
    devices and sockets, which could block a reader forever. Raises FootageError: as ``reading`` if the folder cannot
    be listed, "forbidden" if it is itself outside ``within``.
    """
    entries = sorted(_entries(uri, within), key=lambda entry: natural_key(entry[0]))
    folders, videos, images, others = (
        tuple(child for child, kind in entries if kind == wanted) for wanted in ("folder", "video", "image", "other")
    )
    rejected = tuple(kind for _, kind in entries if isinstance(kind, Rejection))
    return FolderListing(folders=folders, videos=videos, images=images, rejected=rejected, others=others)


def _entries(uri: str, within: str | None) -> Iterator[tuple[str, str | Rejection]]:
    """Yield the URI of each non-hidden entry of a folder, with its kind or its rejection."""
    with reading(uri, "list"):
        filesystem, path = fsspec_view(uri)
        if isinstance(filesystem, LocalFileSystem) and (why := _why_outside(os.path.realpath(path), uri, within)):
            raise FootageError("forbidden", why)
        for entry in filesystem.ls(path, detail=True):
            child = child_uri(uri, str(entry["name"]).rstrip("/"), filesystem)
            if not base_name(child).startswith(".") and str(entry["name"]).strip("/") != path.strip("/"):
                yield child, _kind_of(child, entry, filesystem, within)


def _kind_of(uri: str, entry: Mapping[str, Any], filesystem: Any, within: str | None) -> str | Rejection:
    # fsspec gives every link the type "other"
    is_folder = entry["type"] == "directory" or (bool(entry.get("islink")) and filesystem.isdir(entry["name"]))
    ending = extension(uri)
    if not is_folder and ending not in VIDEO_EXTENSIONS | IMAGE_EXTENSIONS:
        return "other"
    if why := _why_forbidden(uri, entry, within, is_local=isinstance(filesystem, LocalFileSystem)):
        return Rejection(source=storable(uri), reason="forbidden", detail=printable(why))
    return "folder" if is_folder else "video" if ending in VIDEO_EXTENSIONS else "image"


def list_matches(pattern: str) -> Sequence[tuple[str, bool]]:
    """Return the URIs that a glob matches, in natural order, and whether each is a folder.

    The matches equal those of fsspec's ``glob``, but that reports a store that denies listing as empty.
    """
    filesystem, path = fsspec_view(pattern)
    # Skip a local ``lost+found``, but report a store's denial.
    closed = [PermissionError] if isinstance(filesystem, LocalFileSystem) else []
    is_match = re.compile(glob_translate(path)).match
    slash = "/" if path.endswith("/**") else ""

    def below(folder: str) -> Iterator[tuple[str, bool]]:
        with suppress(FileNotFoundError, NotADirectoryError, *closed):
            for entry in filesystem.ls(folder, detail=True):
                name = str(entry["name"]).rstrip("/")
                is_folder = filesystem.isdir(name) if entry.get("islink") else entry["type"] == "directory"
                if name.strip("/") != folder.strip("/"):
                    yield name, is_folder
                    if is_folder and not entry.get("islink") and ("**" in path or name.count("/") < path.count("/")):
                        yield from below(name)

    root = before_wildcards(path)
    entries = chain([(root, True)] if slash else [], below(root))
    found = ((child_uri(pattern, name), is_folder) for name, is_folder in entries if is_match(name + slash * is_folder))
    return sorted(found, key=lambda match: natural_key(match[0]))


def before_wildcards(pattern: str) -> str:
    """Return the folder that a glob starts from."""
    return "/".join(takewhile(WILDCARDS.isdisjoint, pattern.split("/"))) or "/"


def list_images(uri: str, within: str | None = None) -> tuple[str, ...]:
    """Return the URIs of a folder's images, or of a range of them, in natural order.

    Raises FootageError: "not_found" if there are none, "forbidden" if ``list_folder`` rejects one of them, because
    dropping a frame would silently change the clip.
    """
    listing = list_folder(whole_uri(uri), within)
    for entry in listing.rejected:
        if extension(entry.source) in IMAGE_EXTENSIONS and _is_in_range(entry.source, uri):
            raise FootageError("forbidden", entry.detail)
    if not (images := tuple(image for image in listing.images if _is_in_range(image, uri))):
        expected = ", ".join(sorted(IMAGE_EXTENSIONS))
        raise FootageError("not_found", f"no images in {uri}: expected files ending in {expected}")
    return images


def _is_in_range(image: str, folder: str) -> bool:
    names = range_of(folder)
    return names is None or natural_key(names[0]) <= natural_key(base_name(image)) <= natural_key(names[1])


def open_footage(uri: str, within: str | None = None) -> BinaryIO:
    """Open a file for reading.

    Raises FootageError: as ``reading`` if it cannot be opened, "forbidden" if it is not a regular file or is outside
    ``within``. Both are checked on the open descriptor, so the file cannot be swapped between check and use.
    """
    with reading(uri, "open"):
        filesystem, path = fsspec_view(whole_uri(uri))
        if isinstance(filesystem, LocalFileSystem):
            return _open_local(path, within)
        stream: BinaryIO = filesystem.open(path, "rb")
    _FILESYSTEMS[stream] = filesystem, path
    return stream


def check_size(stream: BinaryIO, name: str, limits: DecodeLimits, *, is_image: bool = False) -> None:
    """Raise FootageError if a file from ``open_footage`` is too large, without reading it. A server may not tell."""
    num_bytes = None
    with suppress(Exception):  # each file system has its own types; reading reports the cause
        if stream in _FILESYSTEMS:
            filesystem, path = _FILESYSTEMS[stream]
            num_bytes = getattr(stream, "size", None) or filesystem.size(path)
        else:
            num_bytes = os.fstat(stream.fileno()).st_size
    limits.check_bytes(num_bytes or 0, name, is_image=is_image)


def storable(uri: str) -> str:
    """Return ``uri`` with escapes for bytes that are not valid UTF-8, which no table can store."""
    return uri.encode("utf-8", "backslashreplace").decode()


def _open_local(path: str, within: str | None) -> BinaryIO:
    # O_NONBLOCK: opening a pipe would wait for its writer. It changes nothing for regular files.
    stream = open(os.open(path, os.O_RDONLY | os.O_NONBLOCK | os.O_NOCTTY | os.O_CLOEXEC), "rb")  # noqa: PTH123, SIM115
    opened = Path(f"/proc/self/fd/{stream.fileno()}")  # the open file, even if the path leads to another one by now
    real = str(opened.readlink()) if opened.is_symlink() else os.path.realpath(path)
    why = _why_special(os.fstat(stream.fileno()).st_mode, path) or _why_outside(real, path, within)
    if why is not None:
        stream.close()
        raise FootageError("forbidden", why)
    return stream


def _why_forbidden(uri: str, entry: Mapping[str, Any], within: str | None, *, is_local: bool) -> str | None:
    """Return why an entry of a folder must not be opened; None when it may."""
    if uri != storable(uri):
        return f"the name {uri} is not valid UTF-8; rename it"
    is_plain = entry["type"] in ("file", "directory") and not entry.get("islink")
    if is_plain or not is_local:
        return None
    try:
        mode = os.stat(uri).st_mode  # noqa: PTH116 - follows links
    except OSError:
        return None  # gone, or a broken link: opening it raises the error
    return _why_special(mode, uri) or _why_outside(os.path.realpath(uri), uri, within)


def _why_special(mode: int, uri: str) -> str | None:
    if stat.S_ISREG(mode) or stat.S_ISDIR(mode):
        return None
    kinds = {
        stat.S_IFIFO: "a named pipe",
        stat.S_IFSOCK: "a socket",
        stat.S_IFCHR: "a device",
        stat.S_IFBLK: "a device",
    }
    return f"{uri} is {kinds.get(stat.S_IFMT(mode), 'not a regular file')}; expected a file"


def _why_outside(real: str, uri: str, within: str | None) -> str | None:
    if within is None or Path(real).is_relative_to(os.path.realpath(within)):
        return None
    return (
        f"{uri} leads to {real}, out of {within}; expected footage inside that folder. "
        "If you trust its links, set GWM_DECODE_FOLLOW_LINKS=true"
    )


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
