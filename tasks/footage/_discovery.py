"""Find the clips in files, folders, DAVIS roots, globs and URIs.

The first rule that fits a source decides how it is read:

- a file is a video or a single image, by its extension. A file with an unknown extension counts as a video, and
  decoding shows whether it is one. So does an image file that holds several pictures;
- a folder that contains ``JPEGImages`` is a DAVIS root. If it has several resolutions, ``480p`` is read, as benchmarks
  do, else the first; name ``JPEGImages/<resolution>`` to read another;
- a folder of videos is searched recursively. Images beside videos are thumbnails and are skipped;
- a folder of images is one clip. Its frames are the files in natural order;
- every match of a glob is read by these rules, but a matched file needs a known extension.

Results of ``gwm segment`` that lie among the footage are left out, as are files that are not footage by their names.

A folder of frames below ``JPEGImages`` has its annotations at the same place below ``Annotations``, if any.
"""

from __future__ import annotations

import logging
import os
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Literal

from tasks.errors import FootageError, InputError, Rejection, StorageAwayError, describe_away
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
"""File and folder that every release writes into the result of a clip, and the page beside the results."""

_RESULT_FRAMES = (_RESULT_MASKS, "objects", "found", "rgba")  # folders with a picture for each frame

_MAX_REASONS = 3  # in one error message
_EXPECTED = (
    "videos (.3gp, .avi, .mkv, .mov, .mp4, .mts, .webm and others), folders of videos, folders of frames "
    f"({', '.join(sorted(IMAGE_EXTENSIONS))}), a DAVIS root, a glob or an fsspec URI"
)


@dataclass(frozen=True, kw_only=True)
class FootageItem:
    """One clip to be decoded.

    uri: absolute path or URI of a video file, an image file, or a folder of frames.
    clip: a name that no other clip of the same discovery has, safe as a file name.
    annotation_uri: folder of masks named like the frames, if there is one.
    within: links inside the clip must stay in this folder; None allows any target.
    """

    uri: str
    clip: str
    kind: FootageKind
    annotation_uri: str | None = None
    within: str | None = None


@dataclass(frozen=True, kw_only=True)
class Discovery:
    """Clips in the order of the sources, in natural order inside each, and the rejected sources.

    ignored_files: number of files that are not footage by their names, per extension, most frequent first; and of
    results of ``gwm segment``, under OWN_RESULTS.
    hint: what to name instead, where the clips seem to be the frames of one video.
    """

    items: Sequence[FootageItem]
    rejections: tuple[Rejection, ...] = ()
    ignored_files: Mapping[str, int] = field(default_factory=dict)
    hint: str | None = None


def discover(sources: Sequence[str], *, follow_links: bool | None = None) -> Discovery:
    """Find the clips in ``sources``; each clip once, however often it is named.

    A source that does not exist becomes a rejection, and so does a folder inside a source that can not be listed, and
    every device, pipe and socket. Raises InputError when no source has a clip, StorageAwayError when one may have some,
    but can not be read for now.

    follow_links: whether links in a folder may lead out of the source; None asks the settings of this process. A source
    may itself be a link.
    """
    follow_links = Settings().decode.follow_links if follow_links is None else follow_links
    if not sources:
        raise InputError("no sources given: expected videos, folders, globs or URIs")
    search = _Search(follow_links)
    for source in sources:
        try:
            search.look_at(str(source))
        except FootageError as error:
            search.reject(str(source), error)
    rejections, ignored_files = tuple(search.rejections), count_extensions(sorted(search.ignored_files))
    if search.own_results:
        ignored_files |= {OWN_RESULTS: len(search.own_results)}
    if not search.items:
        details = "; ".join(rejection.detail for rejection in rejections[:_MAX_REASONS])
        more = f"; and {len(rejections) - _MAX_REASONS} more" if len(rejections) > _MAX_REASONS else ""
        if describe_away(rejections):
            raise StorageAwayError(f"no footage found: {details}{more}")
        raise InputError(f"no footage found: {details}{more}. Expected {_EXPECTED}")
    names = clip_names(search.items)
    images = [(uri, item.within) for uri, item in search.items.items() if item.kind == "image"]
    stacks = find_stacks(images)  # image files of several pictures are clips as videos are
    items = tuple(
        replace(item, clip=names[uri], kind="video" if uri in stacks else item.kind)
        for uri, item in search.items.items()
    )
    hint = _hint(images) if len(images) == len(items) else None
    return Discovery(items=items, rejections=rejections, ignored_files=ignored_files, hint=hint)


def _hint(images: Sequence[tuple[str, str | None]]) -> str | None:
    """Return the hint of ``Discovery``, and log it, since to segment each picture by itself may take long."""
    if (folder := folder_of_frames(images)) is None:
        return None
    hint = (
        f"these {len(images)} pictures look like frames of one video, but each is taken for itself: "
        f"name their folder, {folder}, to have them as one clip"
    )
    _logger.warning(hint)
    return hint


def source_uri(source: str) -> str:
    """Return the absolute spelling of a source, so that a clip named twice is one clip. Raises StorageError."""
    uri = location(source).uri if "::" not in source else source
    return uri if is_web(uri) else child_uri(uri, fsspec_view(uri)[1])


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

    def look_at(self, source: str) -> None:
        """Add the clips of one source. Raises FootageError when it has none."""
        if source != storable(source):
            raise FootageError("forbidden", f"the name {source} is not valid UTF-8; rename it")
        try:
            self._look_at_uri(source_uri(source), source)
        except FootageError:
            raise
        except Exception as error:
            raise unreadable(source, error) from error

    def reject(self, source: str, error: FootageError) -> None:
        """Record that a source, or a folder inside one, can not be used."""
        self.rejections.append(Rejection(source=storable(source), reason=error.reason, detail=error.detail))

    def _look_at_uri(self, uri: str, source: str) -> None:
        filesystem, path = fsspec_view(uri)
        filesystem.invalidate_cache()  # a long-lived process must see files that arrived since its last listing
        self._within = None
        if is_web(uri):
            filesystem.info(path)  # FileNotFoundError when the server has no such page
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
            self._look_at_matches(uri)
        else:
            raise FootageError("not_found", f"nothing at {uri}")

    def _look_at_matches(self, pattern: str) -> None:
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
            raise FootageError("not_found", f"no footage matches {pattern} ({num_others} other files do)")

    def _is_own(self, uri: str) -> bool:
        """Tell whether a file is part of a result of ``gwm segment``; remember the result if so."""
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
        # a rejected file among frames makes their whole clip a rejection, as soon as the clip is hashed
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
        """Walk one folder of several; if it can not be listed (``lost+found``), reject it and go on with the others."""
        try:
            return self._walk(uri, parents)
        except FootageError as error:
            self.reject(uri, error)
            return True

    def _davis_frames(self, uri: str) -> str:
        """Return the folder of sequences in ``JPEGImages``: of one resolution, or itself where there are none."""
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


def _dataset_root(uri: str) -> str:
    """Return the folder in which links must stay: the DAVIS root of frames, since annotations lie beside them."""
    return f"{uri}/".partition(f"/{DAVIS_FRAMES}/")[0].rstrip("/") or "/"
