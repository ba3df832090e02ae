"""Recognises what storage devices, desktops, editors and cameras keep beside the footage."""

from __future__ import annotations

import re
from collections.abc import Iterable
from pathlib import PurePosixPath

from tasks.footage.files import base_name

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
