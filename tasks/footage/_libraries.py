"""Recognises what storage devices, desktops, editors and cameras keep beside the footage."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import PurePosixPath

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


def matches(uri: str, globs: Iterable[str]) -> bool:
    """Return whether any glob matches the last parts of a path or URI, in any case."""
    path = PurePosixPath(uri.partition("::")[0].lower())
    patterns = (PurePosixPath(glob.lower().removeprefix("**/").removesuffix("/**")) for glob in globs)
    return any(pattern.parts and path.match(str(pattern)) for pattern in patterns)


def is_housekeeping(folder: str) -> bool:
    """Return whether a folder holds only derived or deleted files, according to its name."""
    return matches(folder, _HOUSEKEEPING_FOLDERS)
