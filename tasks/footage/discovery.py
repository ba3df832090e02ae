"""Discovers and names the clips in files, folders, DAVIS roots, globs and URIs.

The first rule that matches a source decides how it is read:

- A file is a video or a single image, by its extension. A file with an unknown extension is tried as a video. An image
  file with several frames is a video too.
- A folder that contains ``JPEGImages`` is a DAVIS root. Of several resolutions ``480p`` is read, as in the benchmarks,
  or else the first; pass ``JPEGImages/<resolution>`` to read another.
- A folder of videos is searched recursively. Images next to videos are skipped; ``split_albums`` adds the photos
  among them.
- A folder of images is one clip, with the files in natural order as its frames.
- ``files.py`` has the URIs of one video stream of a file, and of a range of a folder's images.
- Every match of a glob is read by these rules, but a matched file needs a known extension.

A search skips and counts the project's own outputs, folders of thumbnails or deleted files (``search.py``), and
files without a video or image extension.

A frame folder below ``JPEGImages`` has its annotations, if any, at the same relative path below ``Annotations``.
"""

from __future__ import annotations

import hashlib
import logging
import re
import unicodedata
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field, replace
from itertools import pairwise
from pathlib import PurePosixPath

import numpy as np

from tasks.base.credentials import conceal, reveal
from tasks.base.errors import (
    FootageError,
    InputError,
    Rejection,
    TransientStorageError,
    describe_all,
    describe_unavailable,
)
from tasks.base.limits import DecodeLimits
from tasks.base.settings import Settings
from tasks.footage.files import (
    IMAGE_EXTENSIONS,
    VIDEO_EXTENSIONS,
    base_name,
    extension,
    natural_key,
    range_of,
    stream_of,
    stream_uri,
    whole_uri,
)
from tasks.footage.frames import further_streams
from tasks.footage.images import ImageDecoder
from tasks.footage.search import FootageItem, Search, is_stream

MAX_CLIP_NAME_BYTES = 120
"""File systems allow 255 bytes for a name; this leaves room for a prefix and an extension."""

_logger = logging.getLogger(__name__)

_EXPECTED = (
    "videos (.3gp, .avi, .mkv, .mov, .mp4, .mts, .webm and others), folders of videos, folders of frames "
    f"({', '.join(sorted(IMAGE_EXTENSIONS))}), a DAVIS root, a glob or an fsspec URI"
)
_STACK_EXTENSIONS = frozenset({".avif", ".webp", ".png", ".tif", ".tiff"})
_MIN_FRAMES = 3  # consecutively numbered files that may be frames of one video
_MAX_FRAME_DIFFERENCE = 16.0  # mean absolute difference of adjacent frames, of 255; separate photographs differ more
_SMALL_SIDE = 32

File = tuple[str, str | None]
"""A URI, and the folder that its links must stay in."""

_THREADS = 8  # hides the latency of remote storage


def clip_names(uris: Iterable[str]) -> Mapping[str, str]:
    """Return a unique name for every URI.

    The name is the file's stem. Colliding stems are prefixed with their folder's name, and if they still collide, get
    a hash of the URI instead. Collisions ignore case, and the names do not depend on the order of the URIs.
    """
    names = {uri: _safe(_stem(uri)) for uri in uris}
    for rename in (_name_with_folder, _hashed_name):
        counts = Counter(map(str.casefold, names.values()))
        names = {uri: rename(uri) if counts[name.casefold()] > 1 else name for uri, name in names.items()}
    return names


def possible_names(uris: Iterable[str]) -> Callable[[str], tuple[str, ...]]:
    """Return a function that lists candidate names for a clip, best first, for use where some may be taken already.

    The candidates are the stem, the stem prefixed with more and more parent folders, the stem with its extension, and a
    unique name with a hash. Candidates that another of the clips could also use come last.
    """
    counts = Counter(name.casefold() for uri in uris for name in _longer_names(uri))
    return lambda uri: tuple(sorted(_longer_names(uri), key=lambda name: counts[name.casefold()] > 1))


def _longer_names(uri: str) -> tuple[str, ...]:
    folders = [part for part in PurePosixPath(uri).parent.parts if part.strip("/") and not part.endswith(":")]
    stem = _stem(uri)
    longer = ["_".join([*folders[len(folders) - count :], stem]) for count in range(len(folders) + 1)]
    longer.append(base_name(uri).replace(".", "_") + _part_name(uri))
    readable = [_safe(name) for name in longer if len(name.encode()) <= MAX_CLIP_NAME_BYTES]
    return tuple(dict.fromkeys([*readable, _hashed_name(uri)]))


def _name_with_folder(uri: str) -> str:
    return _safe(f"{PurePosixPath(uri).parent.name}_{_stem(uri)}")


def _stem(uri: str) -> str:
    name = base_name(uri)
    stem = name.rpartition(".")[0] if extension(uri) in VIDEO_EXTENSIONS | IMAGE_EXTENSIONS else name
    return stem + _part_name(uri)


def _part_name(uri: str) -> str:
    if uri == whole_uri(uri):
        return ""
    return f"_{_stem(names[0])}" if (names := range_of(uri)) else f"_stream{stream_of(uri)}"


def _hashed_name(uri: str) -> str:
    return f"{_safe(_stem(uri))}-{hashlib.sha256(reveal(uri).encode()).hexdigest()[:8]}"


def _safe(name: str) -> str:
    """Keep letters, their marks and digits of any script, ``-``, ``_`` and inner dots; anything else becomes ``_``."""
    name = unicodedata.normalize("NFC", name)
    marks = "".join(each for each in name if unicodedata.category(each).startswith("M"))
    cleaned = re.sub(rf"[^\w.\-{marks}]+", "_", name).strip("._-")
    return cleaned.encode()[:MAX_CLIP_NAME_BYTES].decode(errors="ignore") or "clip"


@dataclass(frozen=True, kw_only=True)
class Discovery:
    """The result of ``discover``.

    Attributes:
        items: Clips in the order of the sources, and in natural order within each source.
        rejections: Sources that cannot be used.
        ignored_files: Number of skipped files per extension, most frequent first. Whatever else was skipped is
            counted under one of ``SKIP_REASONS``.
        hint: Advice for the user if the clips look like the frames of one video.
    """

    items: Sequence[FootageItem]
    rejections: tuple[Rejection, ...] = ()
    ignored_files: Mapping[str, int] = field(default_factory=dict)
    hint: str | None = None
    beside_videos: Mapping[str, tuple[Sequence[str], str | None]] = field(default_factory=dict)
    """The photos beside videos by folder, with where their links must stay."""


def discover(sources: Sequence[str], *, exclude: Sequence[str] = ()) -> Discovery:
    """Find the clips in ``sources``. A clip that is named several times is returned once.

    Missing sources, subfolders that cannot be listed, devices, pipes and sockets become rejections. So do symbolic
    links that point outside their source, unless the settings allow them. A source may be a link itself.

    Args:
        sources: Paths, globs or URIs.
        exclude: Globs of the files and folders that a search skips, such as ``*_small.mp4`` or ``2024/drafts``.

    Raises:
        InputError: No source contains a clip.
        TransientStorageError: No clip was found, and a source is temporarily unreachable.
    """
    if not sources:
        raise InputError("no sources given: expected videos, folders, globs or URIs")
    search = Search(Settings().decode.follow_links, exclude)
    for source in (conceal(str(each)) for each in sources):
        try:
            search.scan(source)
        except FootageError as error:
            search.reject(source, error)
    rejections = tuple(search.rejections)
    ignored_files = count_extensions(sorted(search.ignored_files))
    ignored_files |= Counter(search.skipped.values())
    if not search.items:
        details = describe_all([each.detail for each in rejections]) or f"there are only {search.skip_reasons}"
        if describe_unavailable(rejections):
            raise TransientStorageError(f"no footage found: {details}")
        are_streams = rejections and all(is_stream(rejection.source) for rejection in rejections)
        raise InputError(f"no footage found: {details}{'' if are_streams else f'. Expected {_EXPECTED}'}")
    names = clip_names(search.items)
    images = [(uri, item.within) for uri, item in search.items.items() if item.kind == "image"]
    stacks = find_stacks(images)  # multi-frame image files are treated as videos
    items = tuple(
        replace(item, clip=names[uri], kind="video" if uri in stacks else item.kind)
        for uri, item in search.items.items()
    )
    hint = _hint(images) if len(images) == len(items) else None
    beside = search.beside_videos
    return Discovery(items=items, rejections=rejections, ignored_files=ignored_files, hint=hint, beside_videos=beside)


def find_stacks(files: Iterable[File]) -> set[str]:
    """Return the URIs of multi-frame image files: animations and TIFF stacks."""
    with ImageDecoder() as decoder:
        return {uri for uri, within in files if extension(uri) in _STACK_EXTENSIONS and decoder.count(uri, within) > 1}


def _hint(images: Sequence[File]) -> str | None:
    """Return ``Discovery.hint``. It is also logged right away, because segmenting every image separately is slow."""
    if not _are_consecutive_frames(sorted(images, key=lambda file: natural_key(file[0]))):
        return None
    hint = (
        f"these {len(images)} images look like frames of one video, but each is treated separately: "
        f"name their folder, {_folder(images[0][0])}, to process them as one clip"
    )
    _logger.warning(hint)
    return hint


def _are_consecutive_frames(files: Sequence[File]) -> bool:
    """Return whether image files are numbered consecutively in one folder, and the first two are similar."""
    if len(files) < _MIN_FRAMES or not all(_follows(a, b) for (a, _), (b, _) in pairwise(files)):
        return False
    with ImageDecoder() as decoder:
        first, second = (decoder.thumbnail(uri, within, _SMALL_SIDE) for uri, within in files[:2])
    if first is None or second is None or first.size != second.size:
        return False
    return bool(np.abs(first.image.astype(int) - second.image).mean() < _MAX_FRAME_DIFFERENCE)


def _folder(uri: str) -> str:
    return uri.rpartition("/")[0]


def _follows(first: str, second: str) -> bool:
    """Return whether two URIs are equal but for their last number, which is one higher in the second."""
    parts = [re.fullmatch(r"(.*?)(\d+)(\D*)", base_name(uri)) for uri in (first, second)]
    if parts[0] is None or parts[1] is None or _folder(first) != _folder(second):
        return False
    head, number, tail = parts[0].groups()
    other_head, other_number, other_tail = parts[1].groups()
    return (head, tail) == (other_head, other_tail) and int(other_number) == int(number) + 1


def count_extensions(uris: Iterable[str]) -> dict[str, int]:
    """Count files by their extension, the most frequent first."""
    return dict(Counter(extension(uri) or "without an extension" for uri in uris).most_common())


def stream_item(video: FootageItem, index: int) -> FootageItem:
    """Return the clip of a further stream. The stream that players show keeps the name and the URI of the file."""
    return replace(video, uri=stream_uri(video.uri, index), clip=f"{video.clip}_stream{index}")


def split_streams(found: Discovery, limits: DecodeLimits) -> Discovery:
    """Return a discovery in which the further streams of each video follow it."""

    def clips_of(item: FootageItem) -> list[FootageItem] | Rejection:
        try:
            return [item, *(stream_item(item, index) for index in further_streams(item, limits))]
        except FootageError as error:
            return Rejection(source=item.uri, reason=error.reason, detail=error.detail)

    with ThreadPoolExecutor(_THREADS) as threads:
        outcomes = list(threads.map(clips_of, found.items))
    items = {item.uri: item for each in outcomes if isinstance(each, list) for item in each}
    unread = (each for each in outcomes if isinstance(each, Rejection))
    return replace(found, items=tuple(items.values()), rejections=(*found.rejections, *unread))
