"""Discovers the clips in files, folders, DAVIS roots, globs and URIs.

The first rule that matches a source decides how it is read:

- A file is a video or a single image, by its extension. A file with an unknown extension is tried as a video. An image
  file with several frames is a video too.
- A folder that contains ``JPEGImages`` is a DAVIS root. Of several resolutions ``480p`` is read, as in the benchmarks,
  or else the first; pass ``JPEGImages/<resolution>`` to read another.
- A folder of videos is searched recursively. Images next to videos are treated as thumbnails and skipped.
- A folder of images is one clip, with the files in natural order as its frames.
- Every match of a glob is read by these rules, but a matched file needs a known extension.

Outputs of ``gwm segment`` among the footage are skipped, as are files without a video or image extension.

A frame folder below ``JPEGImages`` has its annotations, if any, at the same relative path below ``Annotations``.
"""

from __future__ import annotations

import logging
import os
import re
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, Literal

from tasks.credentials import STREAM_SCHEMES, conceal, password_of
from tasks.errors import FootageError, InputError, Rejection, StorageError, TransientStorageError, describe_unavailable
from tasks.footage._files import (
    IMAGE_EXTENSIONS,
    VIDEO_EXTENSIONS,
    WILDCARDS,
    base_name,
    before_wildcards,
    child_uri,
    extension,
    is_web,
    list_folder,
    list_matches,
    storable,
    unreadable,
)
from tasks.footage._names import clip_names
from tasks.footage._stacks import find_stacks, folder_of_frames
from tasks.settings import Settings
from tasks.storage import fsspec_view, location

FootageKind = Literal["video", "frames", "image"]

_logger = logging.getLogger(__name__)

DAVIS_FRAMES, DAVIS_ANNOTATIONS, DAVIS_RESOLUTION = "JPEGImages", "Annotations", "480p"

OWN_RESULTS = "results of gwm segment"
_RESULT_RECORD, _RESULT_MASKS, _RESULTS_PAGE = "result.json", "masks", "index.html"
"""The file and folder that every release writes into a clip's result, and the overview page next to the results."""

_RESULT_FRAMES = (_RESULT_MASKS, "objects", "found", "rgba")  # subfolders of a result with one image per frame

_MAX_REASONS = 3  # in one error message
_EXPECTED = (
    "videos (.3gp, .avi, .mkv, .mov, .mp4, .mts, .webm and others), folders of videos, folders of frames "
    f"({', '.join(sorted(IMAGE_EXTENSIONS))}), a DAVIS root, a glob or an fsspec URI"
)
_STREAM_ADVICE = (
    "which only `gwm watch` reads. For other commands, record it to a file first. With the stream's address in the "
    'variable URL, this records one minute: ffmpeg -i "$URL" -t 60 -c copy recording.mkv'
)


@dataclass(frozen=True, kw_only=True)
class FootageItem:
    """One clip to be decoded.

    Attributes:
        uri: Absolute path or URI of a video file, an image file or a frame folder; its secrets are concealed.
        clip: A name that is unique within one discovery and safe as a file name.
        annotation_uri: Folder of masks named like the frames, if there is one.
        within: Symbolic links inside the clip must resolve to this folder; None allows any target.
    """

    uri: str
    clip: str
    kind: FootageKind
    annotation_uri: str | None = None
    within: str | None = None

    def __post_init__(self) -> None:
        object.__setattr__(self, "uri", conceal(self.uri))


@dataclass(frozen=True, kw_only=True)
class Discovery:
    """The result of ``discover``.

    Attributes:
        items: Clips in the order of the sources, and in natural order within each source.
        rejections: Sources that cannot be used.
        ignored_files: Number of skipped files per extension, most frequent first. Skipped outputs of ``gwm segment``
            are counted under ``OWN_RESULTS``.
        hint: Advice for the user if the clips look like the frames of one video.
    """

    items: Sequence[FootageItem]
    rejections: tuple[Rejection, ...] = ()
    ignored_files: Mapping[str, int] = field(default_factory=dict)
    hint: str | None = None


def discover(sources: Sequence[str], *, follow_links: bool | None = None) -> Discovery:
    """Find the clips in ``sources``. A clip that is named several times is returned once.

    Missing sources, subfolders that cannot be listed, devices, pipes and sockets become rejections.

    Args:
        sources: Paths, globs or URIs.
        follow_links: Whether symbolic links in a folder may point outside the source; None uses the settings. A source
            may always be a link itself.

    Raises:
        InputError: No source contains a clip.
        TransientStorageError: No clip was found, and a source is temporarily unreachable.
    """
    follow_links = Settings().decode.follow_links if follow_links is None else follow_links
    if not sources:
        raise InputError("no sources given: expected videos, folders, globs or URIs")
    search = _Search(follow_links)
    for source in (conceal(str(each)) for each in sources):
        try:
            search.scan(source)
        except FootageError as error:
            search.reject(source, error)
    rejections, ignored_files = tuple(search.rejections), count_extensions(sorted(search.ignored_files))
    if search.own_results:
        ignored_files |= {OWN_RESULTS: len(search.own_results)}
    if not search.items:
        details = "; ".join(rejection.detail for rejection in rejections[:_MAX_REASONS])
        more = f"; and {len(rejections) - _MAX_REASONS} more" if len(rejections) > _MAX_REASONS else ""
        if describe_unavailable(rejections):
            raise TransientStorageError(f"no footage found: {details}{more}")
        are_streams = rejections and all(_is_stream(rejection.source) for rejection in rejections)
        raise InputError(f"no footage found: {details}{more}{'' if are_streams else f'. Expected {_EXPECTED}'}")
    names = clip_names(search.items)
    images = [(uri, item.within) for uri, item in search.items.items() if item.kind == "image"]
    stacks = find_stacks(images)  # multi-frame image files are treated as videos
    items = tuple(
        replace(item, clip=names[uri], kind="video" if uri in stacks else item.kind)
        for uri, item in search.items.items()
    )
    hint = _hint(images) if len(images) == len(items) else None
    return Discovery(items=items, rejections=rejections, ignored_files=ignored_files, hint=hint)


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


def source_uri(source: str) -> str:
    """Return the canonical absolute URI of a source, so that duplicates are recognised. Raises StorageError."""
    source = conceal(source)
    if is_web(source) and (password := password_of(source)) is not None:
        if re.search(r"[/?#]", password):
            raise StorageError("its password has a reserved character: write / as %2F, ? as %3F and # as %23")
        return source
    uri = location(source).uri if "::" not in source else source
    return uri if is_web(uri) else child_uri(uri, fsspec_view(uri)[1])


def _is_stream(source: str) -> bool:
    scheme, separator, _ = source.partition("://")
    return bool(separator and STREAM_SCHEMES.fullmatch(scheme.lower()))


def count_extensions(uris: Iterable[str]) -> dict[str, int]:
    """Count files by their extension, the most frequent first."""
    return dict(Counter(extension(uri) or "without an extension" for uri in uris).most_common())


class _Search:
    """Collects clips by their URI, rejections, and the URIs of files that are not footage."""

    def __init__(self, follow_links: bool) -> None:
        self._follow_links = follow_links
        self._within: str | None = None
        self.items: dict[str, FootageItem] = {}
        self.rejections: list[Rejection] = []
        self.ignored_files: set[str] = set()
        self.own_results: set[str] = set()
        self._seen_folders: dict[str, bool] = {}

    def scan(self, source: str) -> None:
        """Add the clips of one source. Raises FootageError when it has none."""
        if source != storable(source):
            raise FootageError("forbidden", f"the name {source} is not valid UTF-8; rename it")
        if _is_stream(source):
            raise FootageError("not_video", f"{source} is a live stream, {_STREAM_ADVICE}")
        try:
            self._scan_uri(source_uri(source), source)
        except FootageError:
            raise
        except Exception as error:
            raise unreadable(source, error) from error

    def reject(self, source: str, error: FootageError) -> None:
        """Record that a source, or a folder inside one, can not be used."""
        self.rejections.append(Rejection(source=storable(source), reason=error.reason, detail=error.detail))

    def _scan_uri(self, uri: str, source: str) -> None:
        filesystem, path = fsspec_view(uri)
        filesystem.invalidate_cache()  # a long-lived process must see files that were added since its last listing
        self._within = None
        if is_web(uri):
            _require_page(filesystem, path)
            self._add_file(uri)
        elif filesystem.exists(path):
            if filesystem.isdir(path):
                self._within = None if self._follow_links else _dataset_root(uri)
                if not self._walk(uri, frozenset()):
                    but = f", only {OWN_RESULTS}" if self.own_results else ""
                    raise FootageError("not_found", f"the folder {source} has no videos and no images{but}")
            elif self._is_own(uri):
                raise FootageError("not_found", f"{source} is one of the {OWN_RESULTS}: name the footage itself")
            else:
                self._add_file(uri)
        elif WILDCARDS & set(path):
            self._within = None if self._follow_links else _dataset_root(before_wildcards(uri))
            self._scan_matches(uri)
        else:
            raise FootageError("not_found", f"nothing at {uri}")

    def _scan_matches(self, pattern: str) -> None:
        matches, num_others = list_matches(pattern), 0
        for uri, is_folder in matches:
            if is_folder:
                self._walk_inside(uri, frozenset())
            elif base_name(uri).startswith(".") or extension(uri) not in VIDEO_EXTENSIONS | IMAGE_EXTENSIONS:
                self.ignored_files.add(uri)
                num_others += 1
            elif not self._is_own(uri):
                self._add_file(uri)
        if num_others == len(matches):
            raise FootageError("not_found", f"no footage matches {pattern} (other matching files: {num_others})")

    def _is_own(self, uri: str) -> bool:
        """Return whether a file belongs to a result of ``gwm segment``, and record that result."""
        if is_web(uri) or "::" in uri:
            return False
        folder = uri.rpartition("/")[0] or "/"
        folder = folder.rpartition("/")[0] if base_name(folder) in _RESULT_FRAMES else folder
        if folder not in self._seen_folders:
            filesystem, path = fsspec_view(folder)
            own = filesystem.isdir(f"{path}/{_RESULT_MASKS}") and filesystem.exists(f"{path}/{_RESULT_RECORD}")
            self._seen_folders[folder] = own
            if own:
                self.own_results.add(folder)
        return self._seen_folders[folder]

    def _add_file(self, uri: str) -> None:
        self._add(FootageItem(uri=uri, clip="", kind="image" if extension(uri) in IMAGE_EXTENSIONS else "video"))

    def _add(self, item: FootageItem) -> None:
        self.items.setdefault(item.uri, replace(item, within=self._within))

    def _walk(self, uri: str, parents: frozenset[str]) -> bool:
        """Add the clips and rejections of a folder and its subfolders; return whether there were any."""
        real = os.path.realpath(uri)
        if real in parents:  # a symbolic link to one of its own parents
            return False
        parents |= {real}
        listing = list_folder(uri, self._within)
        by_name = {name: each for each in listing.folders if (name := base_name(each)) in (_RESULT_MASKS, DAVIS_FRAMES)}
        if _RESULT_MASKS in by_name and _RESULT_RECORD in map(base_name, listing.others):
            self.own_results.add(uri)
            return False
        if DAVIS_FRAMES in by_name:
            return self._walk(self._davis_frames(by_name[DAVIS_FRAMES]), parents)
        is_clip = bool(listing.images) and not listing.videos
        # a rejected file among frames rejects the whole clip later, when the clip is hashed
        rejected = [
            entry for entry in listing.rejected if not (is_clip and extension(entry.source) in IMAGE_EXTENSIONS)
        ]
        self.rejections += rejected
        self.ignored_files.update(listing.others, () if is_clip else listing.images)
        for video in listing.videos:
            self._add_file(video)
        if is_clip:
            self._add(FootageItem(uri=uri, clip="", kind="frames", annotation_uri=self._annotations_beside(uri)))
        num_inside = sum(self._walk_inside(folder, parents) for folder in listing.folders)
        if any(folder in self.own_results for folder in listing.folders):
            self.ignored_files.discard(f"{uri}/{_RESULTS_PAGE}")
        return is_clip or bool(listing.videos or rejected or num_inside)

    def _walk_inside(self, uri: str, parents: frozenset[str]) -> bool:
        """Walk a subfolder. If it cannot be listed (``lost+found``), reject it and continue with the others."""
        try:
            return self._walk(uri, parents)
        except FootageError as error:
            self.reject(uri, error)
            return True

    def _davis_frames(self, uri: str) -> str:
        """Return the folder of sequences: one resolution in ``JPEGImages``, or that folder itself if it has none."""
        folders = list_folder(uri, self._within).folders
        resolutions = [folder for folder in folders if list_folder(folder, self._within).folders]
        preferred = [folder for folder in resolutions if base_name(folder) == DAVIS_RESOLUTION]
        return (preferred or resolutions or [uri])[0]

    def _annotations_beside(self, uri: str) -> str | None:
        head, frames, rest = uri.rpartition(f"/{DAVIS_FRAMES}/")
        candidate = f"{head}/{DAVIS_ANNOTATIONS}/{rest}"
        if not frames or not fsspec_view(candidate)[0].isdir(fsspec_view(candidate)[1]):
            return None
        listing = list_folder(candidate, self._within)
        return candidate if listing.images or listing.rejected else None  # reading them raises the rejection


def _require_page(filesystem: Any, url: str) -> None:
    """Raise FileNotFoundError with the server's answer unless it has the page; fsspec's error only repeats the URL."""
    try:
        filesystem.info(url)
    except FileNotFoundError as error:
        status = getattr(error.__cause__, "status", None)
        advice = "; check its credentials, which may have expired" if status in (401, 403) else ""
        raise FileNotFoundError(f"HTTP status {status}{advice}" if status else "the server does not answer") from error


def _dataset_root(uri: str) -> str:
    """Return the folder that links must stay in. For DAVIS frames it is the root, which includes the annotations."""
    return f"{uri}/".partition(f"/{DAVIS_FRAMES}/")[0].rstrip("/") or "/"
