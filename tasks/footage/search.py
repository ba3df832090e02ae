"""Walks folders and globs, and collects their clips, without what devices and programs keep beside the footage."""

from __future__ import annotations

import os
import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from functools import cache
from pathlib import PurePosixPath
from typing import Any, Literal

from tasks.base.credentials import STREAM_SCHEMES, conceal, password_of
from tasks.base.errors import FootageError, Rejection, StorageError
from tasks.footage.files import (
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
    range_of,
    reading,
    storable,
    whole_uri,
)
from tasks.storage.filesystems import fsspec_view
from tasks.storage.location import location

OWN_RESULTS = "results of gwm segment"
OWN_EXPORTS = "exports of gwm export-dataset"
HOUSEKEEPING = "thumbnails, proxies, snapshots or deleted files"
EXCLUDED = "matches of --exclude"
ALBUMS = "folders of photos that are no sequence"
INTERLEAVED = "folders with several images per frame"
SKIP_REASONS = (OWN_RESULTS, OWN_EXPORTS, HOUSEKEEPING, EXCLUDED, ALBUMS, INTERLEAVED)
"""Keys of ``Discovery.ignored_files``. A folder counts once, however many files it holds."""

EXPORT_RECORDS = frozenset({"gwm_export_plan.json", "gwm_export.json"})

_HOUSEKEEPING_FOLDERS = (
    *("@eadir", "#recycle", "#snapshot", "@recycle", "@recently-snapshot", "@__thumb", "@transcode"),  # Synology, QNAP
    *("$recycle.bin", "system volume information", "__macosx", "network trash folder"),  # Windows, macOS
    *("thmbnl", "m4root/sub", "xdroot/sub", "avchdtn", "misc/thm"),  # camera cards
    *("*.photoslibrary/resources", "*.lrdata", "encoded-video", "*.trickplay", "plex versions"),  # media libraries
    *("proxy media", "proxymedia", "render files", "transcoded media", "cacheclip", "adobe premiere pro * previews"),
)

_ARTWORK = re.compile(r"(^|[-_.])(thumb|thumbnail|poster|cover|folder|fanart|backdrop|banner)$")
_LIVE_PHOTO = re.compile(r"^img_|\.hei[cf]$")

FootageKind = Literal["video", "frames", "image"]

DAVIS_FRAMES = "JPEGImages"
DAVIS_ANNOTATIONS = "Annotations"
DAVIS_RESOLUTION = "480p"

_RESULT_RECORD = "result.json"
_RESULT_MASKS = ("masks", "objects")
_RESULTS_PAGE = "index.html"
"""The file and one of the folders mark a clip's result in every release. The page lies next to the results."""

_RESULT_FRAMES = (*_RESULT_MASKS, "found", "rgba")  # subfolders of a result with one image per frame

_STREAM_ADVICE = (
    "which only `gwm watch` reads. For other commands, record it to a file first. With the stream's address in the "
    'variable URL, this records one minute: ffmpeg -i "$URL" -t 60 -c copy recording.mkv'
)


def matches(uri: str, globs: Iterable[str]) -> bool:
    """Return whether any glob matches the last parts of a path or URI, in any case."""
    path = PurePosixPath(uri.partition("::")[0].lower())
    patterns = (PurePosixPath(glob.lower().removeprefix("**/").removesuffix("/**")) for glob in globs)
    return any(pattern.parts and path.match(str(pattern)) for pattern in patterns)


def is_housekeeping(folder: str) -> bool:
    """Return whether a folder holds only derived or deleted files, according to its name."""
    return matches(folder, _HOUSEKEEPING_FOLDERS)


def photos_beside(videos: Iterable[str], images: Iterable[str]) -> tuple[str, ...]:
    """Return the images that are no thumbnails of the videos. The still of a Live Photo has its video's name too."""
    names = [base_name(uri).lower() for uri in videos]
    taken = {*names, *(name.rpartition(".")[0] for name in names)}

    def is_photo(uri: str) -> bool:
        name = base_name(uri).lower()
        stem = name.rpartition(".")[0]
        return not _ARTWORK.search(stem) and (stem not in taken or bool(_LIVE_PHOTO.search(name)))

    return tuple(filter(is_photo, images))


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


def source_uri(source: str) -> str:
    """Return the canonical absolute URI of a source, so that duplicates are recognised. Raises StorageError."""
    source = conceal(source)
    if is_web(source) and (password := password_of(source)) is not None:
        if re.search(r"[/?#]", password):
            raise StorageError("its password has a reserved character: write / as %2F, ? as %3F and # as %23")
        return source
    uri = location(source).uri if "::" not in source else source
    return uri if is_web(uri) else child_uri(uri, fsspec_view(uri)[1])


def is_davis_sequence(uri: str) -> bool:
    """Return whether a folder of images lies in the layout of DAVIS, which has only videos of a known rate."""
    return f"/{DAVIS_FRAMES}/" in uri


def is_stream(source: str) -> bool:
    """Return whether a source is the address of a live stream."""
    scheme, separator, _ = source.partition("://")
    return bool(separator and STREAM_SCHEMES.fullmatch(scheme.lower()))


class Search:
    """Collects clips by their URI, rejections, and the URIs of files that are not footage."""

    def __init__(self, follow_links: bool, exclude: Sequence[str]) -> None:
        self._exclude = exclude
        self._follow_links = follow_links
        self._within: str | None = None
        self.items: dict[str, FootageItem] = {}
        self.rejections: list[Rejection] = []
        self.ignored_files: set[str] = set()
        self.beside_videos: dict[str, tuple[Sequence[str], str | None]] = {}
        self.skipped: dict[str, str] = {}
        self._seen_folders: dict[str, bool] = {}

    @property
    def skip_reasons(self) -> str:
        """What was skipped, for a message."""
        return " and ".join(dict.fromkeys(self.skipped.values()))

    def scan(self, source: str) -> None:
        """Add the clips of one source. Raises FootageError when it has none."""
        if source != storable(source):
            raise FootageError("forbidden", f"the name {source} is not valid UTF-8; rename it")
        if is_stream(source):
            raise FootageError("not_video", f"{source} is a live stream, {_STREAM_ADVICE}")
        with reading(source):
            self._scan_uri(source_uri(source), source)

    def reject(self, source: str, error: FootageError) -> None:
        """Record that a source, or a folder inside one, can not be used."""
        self.rejections.append(Rejection(source=storable(source), reason=error.reason, detail=error.detail))

    def _scan_uri(self, uri: str, source: str) -> None:
        filesystem, path = fsspec_view(whole_uri(uri))
        filesystem.invalidate_cache()  # a long-lived process must see files that were added since its last listing
        self._within = None
        if self._skips(uri):
            return
        if is_web(uri):
            _require_page(filesystem, path)
            self._add_file(uri)
        elif filesystem.exists(path):
            if filesystem.isdir(path):
                self._within = None if self._follow_links else _dataset_root(whole_uri(uri))
                if range_of(uri):
                    self._add(FootageItem(uri=uri, clip="", kind="frames"))
                elif not self._walk(uri, frozenset()):
                    but = f", only {self.skip_reasons}" if self.skipped else ""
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
        found = list_matches(pattern)
        num_others = 0
        skips_folder = cache(self._skips_matched_folder)
        start = len(before_wildcards(pattern)) + 1
        for uri, is_folder in found:
            parents = [uri[:end] for end in range(start, len(uri.partition("::")[0])) if uri[end] == "/"]
            _, link, archive = uri.partition("::")
            if any(skips_folder(parent + link + archive) for parent in parents) or self._skips(uri, is_folder):
                continue
            if is_folder:
                self._walk_inside(uri, frozenset({pattern}))
            elif base_name(uri).startswith(".") or extension(uri) not in VIDEO_EXTENSIONS | IMAGE_EXTENSIONS:
                self.ignored_files.add(uri)
                num_others += 1
            elif not self._is_own(uri):
                self._add_file(uri)
        if num_others == len(found):
            raise FootageError("not_found", f"no footage matches {pattern} (other matching files: {num_others})")

    def _skips(self, uri: str, is_folder: bool = False) -> bool:
        """Return whether a file or folder is skipped for its name, and record that."""
        if self._exclude and matches(whole_uri(uri), self._exclude):
            self.skipped[uri] = EXCLUDED
        elif is_folder and is_housekeeping(uri):
            self.skipped[uri] = HOUSEKEEPING
        return uri in self.skipped

    def _skips_matched_folder(self, uri: str) -> bool:
        filesystem, path = fsspec_view(uri)
        if any(filesystem.exists(f"{path}/{name}") for name in EXPORT_RECORDS):
            self.skipped[uri] = OWN_EXPORTS
        return self._skips(uri, is_folder=True)

    def _is_own(self, uri: str) -> bool:
        """Return whether a file belongs to a result of ``gwm segment``, and record that result."""
        if is_web(uri) or "::" in uri:
            return False
        folder = uri.rpartition("/")[0] or "/"
        folder = folder.rpartition("/")[0] if base_name(folder) in _RESULT_FRAMES else folder
        if folder not in self._seen_folders:
            filesystem, path = fsspec_view(folder)
            own = filesystem.exists(f"{path}/{_RESULT_RECORD}") and any(
                filesystem.isdir(f"{path}/{name}") for name in _RESULT_MASKS
            )
            self._seen_folders[folder] = own
            if own:
                self.skipped[folder] = OWN_RESULTS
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
        by_name = {base_name(each): each for each in listing.folders}
        if by_name.keys() & _RESULT_MASKS and _RESULT_RECORD in map(base_name, listing.others):
            self.skipped[uri] = OWN_RESULTS
            return False
        if len(parents) > 1 and not EXPORT_RECORDS.isdisjoint(map(base_name, listing.others)):
            self.skipped[uri] = OWN_EXPORTS
            return False
        if DAVIS_FRAMES in by_name:
            return self._walk(self._davis_frames(by_name[DAVIS_FRAMES]), parents)
        videos = [video for video in listing.videos if not self._skips(video)]
        wanted = [image for image in listing.images if not matches(image, self._exclude)]
        is_clip = not listing.videos and bool(wanted)
        # a rejected file among frames rejects the whole clip later, when the clip is hashed
        rejected = [
            entry for entry in listing.rejected if not (is_clip and extension(entry.source) in IMAGE_EXTENSIONS)
        ]
        self.rejections += [entry for entry in rejected if not self._skips(entry.source, is_folder=True)]
        self.ignored_files.update(listing.others, () if is_clip else listing.images)
        if listing.videos:
            self.beside_videos[uri] = photos_beside(listing.videos, wanted), self._within
        for video in videos:
            self._add_file(video)
        if is_clip and len(wanted) < len(listing.images):
            got = f"--exclude matches {len(listing.images) - len(wanted)} of the {len(listing.images)} images in {uri}"
            advice = "expected all or none, because a folder of frames is one clip: move those to another folder"
            self.reject(uri, FootageError("forbidden", f"{got}; {advice}"))
        elif is_clip:
            self._add(FootageItem(uri=uri, clip="", kind="frames", annotation_uri=self._annotations_beside(uri)))
        folders = [folder for folder in listing.folders if not self._skips(folder, is_folder=True)]
        num_inside = sum(self._walk_inside(folder, parents) for folder in folders)
        if any(self.skipped.get(folder) == OWN_RESULTS for folder in listing.folders):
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
