"""Discovers the clips in files, folders, DAVIS roots, globs and URIs.

The first rule that matches a source decides how it is read:

- A file is a video or a single image, by its extension. A file with an unknown extension is tried as a video. An image
  file with several frames is a video too.
- A folder that contains ``JPEGImages`` is a DAVIS root. Of several resolutions ``480p`` is read, as in the benchmarks,
  or else the first; pass ``JPEGImages/<resolution>`` to read another.
- A folder of videos is searched recursively. Images next to videos are skipped; ``split_albums`` adds the photos
  among them.
- A folder of images is one clip, with the files in natural order as its frames.
- ``parts.py`` has the URIs of one video stream of a file, and of a range of a folder's images.
- Every match of a glob is read by these rules, but a matched file needs a known extension.

A search skips and counts the project's own outputs, folders of thumbnails or deleted files (``libraries.py``), and
files without a video or image extension.

A frame folder below ``JPEGImages`` has its annotations, if any, at the same relative path below ``Annotations``.
"""

from __future__ import annotations

import logging
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace

from tasks.base.credentials import conceal
from tasks.base.errors import (
    FootageError,
    InputError,
    Rejection,
    TransientStorageError,
    describe_all,
    describe_unavailable,
)
from tasks.base.settings import Settings
from tasks.footage.files import IMAGE_EXTENSIONS, extension
from tasks.footage.names import clip_names
from tasks.footage.search import FootageItem, Search, is_stream
from tasks.footage.stacks import find_stacks, folder_of_frames

_logger = logging.getLogger(__name__)

_EXPECTED = (
    "videos (.3gp, .avi, .mkv, .mov, .mp4, .mts, .webm and others), folders of videos, folders of frames "
    f"({', '.join(sorted(IMAGE_EXTENSIONS))}), a DAVIS root, a glob or an fsspec URI"
)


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
    _beside_videos: Mapping[str, tuple[Sequence[str], str | None]] = field(default_factory=dict)
    """The photos beside videos by folder, with where their links must stay."""


def discover(sources: Sequence[str], *, follow_links: bool | None = None, exclude: Sequence[str] = ()) -> Discovery:
    """Find the clips in ``sources``. A clip that is named several times is returned once.

    Missing sources, subfolders that cannot be listed, devices, pipes and sockets become rejections.

    Args:
        sources: Paths, globs or URIs.
        follow_links: Whether symbolic links in a folder may point outside the source; None uses the settings. A source
            may always be a link itself.
        exclude: Globs of the files and folders that a search skips, such as ``*_small.mp4`` or ``2024/drafts``.

    Raises:
        InputError: No source contains a clip.
        TransientStorageError: No clip was found, and a source is temporarily unreachable.
    """
    follow_links = Settings().decode.follow_links if follow_links is None else follow_links
    if not sources:
        raise InputError("no sources given: expected videos, folders, globs or URIs")
    search = Search(follow_links, exclude)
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
    return Discovery(items=items, rejections=rejections, ignored_files=ignored_files, hint=hint, _beside_videos=beside)


def _hint(images: Sequence[tuple[str, str | None]]) -> str | None:
    """Return ``Discovery.hint``. It is also logged right away, because segmenting every image separately is slow."""
    if (folder := folder_of_frames(images)) is None:
        return None
    hint = (
        f"these {len(images)} images look like frames of one video, but each is treated separately: "
        f"name their folder, {folder}, to process them as one clip"
    )
    _logger.warning(hint)
    return hint


def count_extensions(uris: Iterable[str]) -> dict[str, int]:
    """Count files by their extension, the most frequent first."""
    return dict(Counter(extension(uri) or "without an extension" for uri in uris).most_common())
