"""Keeps local folders, which name users, clients and projects, out of the files that people share.

::

    /data/ann/trip/a.mp4    REDACTED-5f1c09d2aa41/a.mp4

The digits are a hash of the folder. ``GWM_HOME/folders`` has a file for each, so only that home can restore the path.
"""

from __future__ import annotations

import hashlib
import os
import re
import uuid
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from tasks.base.settings import Settings

_HIDDEN = re.compile(r"REDACTED-[0-9a-f]{12}")
_FOLDER_IN_TEXT = re.compile(r"(?<![^\s'\"(])/(?:[^\s/]+/)+")


def hide_path(place: str) -> str:
    """Return a local path, or an archive's URI that ends in one, with a marker for its folder; other text as it is."""
    member, folder, name = _split(place)
    return f"{member}{_marker(folder)}/{name}" if folder else place


def is_hidden(place: str) -> bool:
    """Return whether a path has a marker in place of its folder."""
    return _HIDDEN.fullmatch(_split(place)[1]) is not None


def restore_path(place: str) -> str:
    """Undo ``hide_path``. The marker of a folder that this home does not know remains."""
    member, marker, name = _split(place)
    if is_hidden(place):
        with suppress(OSError):
            return f"{member}{os.fsdecode((_index() / marker).read_bytes())}/{name}"
    return place


def remember_paths(places: Iterable[str]) -> None:
    """Let later commands restore these paths. If the home is not writable, they have to search for the files."""
    folders = {_split(place)[1] for place in places if not is_hidden(place)} - {""}
    with suppress(OSError):
        index = _index()
        for folder in (each for each in folders if not (index / _marker(each)).exists()):
            index.mkdir(parents=True, exist_ok=True)
            partial = index / f".{uuid.uuid4().hex}"
            partial.write_bytes(os.fsencode(folder))
            partial.replace(index / _marker(folder))


def without_folder(place: str) -> str:
    """Return the name of a local file, hidden or not, for a page. Other text is unchanged."""
    member, folder, name = _split(place)
    return member + name if folder else place


def without_folders(text: str, place: str) -> str:
    """Return a message about the file ``place`` without local folders; its own may have spaces in their names."""
    for parent in Path(_split(place)[1] or "/", "name").parents[:-1]:
        text = re.sub(rf"(?<![^\s'\"(:]){re.escape(str(parent))}(?:/|(?![\w.-]))", ".../", text)
    return _FOLDER_IN_TEXT.sub(".../", text)


def _split(place: str) -> tuple[str, str, str]:
    """Return the members of archives before a path, its folder (empty unless it is local) and its name."""
    member, link, path = place.rpartition("::") if "://" in place else ("", "", place)
    if re.match(r"(?!file:)[\w+.-]+:/", path):
        return "", "", place
    folder, _, name = path.rstrip("/").rpartition("/")
    return member + link, folder, name


def _marker(folder: str) -> str:
    if _HIDDEN.fullmatch(folder):
        return folder
    return f"REDACTED-{hashlib.sha256(os.fsencode(folder)).hexdigest()[:12]}"


def _index() -> Path:
    return Settings().home.expanduser() / "folders"
