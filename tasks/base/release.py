"""The version of this code, and the format stamps of stored records.

Every stored record has a ``format`` number, which is raised when older code could no longer read the record, and the
``release`` (the ``VERSION``) that wrote it. A record without these fields has format 1.
"""

from __future__ import annotations

import hashlib
import os
import subprocess
from collections.abc import Mapping
from contextlib import suppress
from functools import lru_cache
from pathlib import Path
from typing import Any

from tasks.base.errors import NewerReleaseError

RELEASE = "0.6.0"
"""The latest release. Use it, not ``VERSION``, to decide whether a stored result is outdated."""

VERSION_VARIABLE = "GWM_BUILD_VERSION"
"""Environment variable that gives the version to a copy of the sources without git, such as that of a Ray worker."""

_PACKAGES = ("gwm", "model", "pipelines", "tasks")
_SOURCE_SUFFIXES = (".py", ".yaml", ".json", ".safetensors", ".html", ".js", ".css")
_RELEASE_DIGEST = "tasks/base/release.sha256"  # of the sources of RELEASE; unlike a git tag, it reaches every copy


def find_version(root: Path) -> str:
    """Return the PEP 440 version of the project whose packages are in the folder ``root``.

    ============================================  ================================
    the sources of the release, however obtained  ``0.6.0``
    any other commit, here the 813th              ``0.7.0.dev813+g4379383ab``
    a shallow clone, which cannot count commits   ``0.7.0.dev0+g4379383ab``
    sources without git, by their hash            ``0.7.0.dev0+src51c0e7d2a``
    an installed wheel                            the version it was built with
    ============================================  ================================
    """
    for metadata in (*root.glob("gwm-*.dist-info/METADATA"), *root.glob("PKG-INFO")):
        return metadata.read_text(encoding="utf-8").partition("\nVersion: ")[2].split(maxsplit=1)[0]
    digest = _source_digest(root)
    with suppress(FileNotFoundError):
        if digest == (root / _RELEASE_DIGEST).read_text(encoding="utf-8").strip():
            return RELEASE
    major, minor, _ = RELEASE.split(".")
    upcoming = f"{major}.{int(minor) + 1}.0"
    if commits := _git_log(root):
        count = 0 if "grafted" in commits[-1] else len(commits)
        return f"{upcoming}.dev{count}+g{commits[0][:9]}"
    return f"{upcoming}.dev0+src{digest[:9]}"


def _source_digest(root: Path) -> str:
    """Return the SHA-256 of the packages' code, presets, pages and weights."""
    digest = hashlib.sha256()
    for package in _PACKAGES:
        for folder, subfolders, names in os.walk(root / package):
            subfolders[:] = sorted(set(subfolders) - {"__pycache__"})
            for name in sorted(names):
                if name.endswith(_SOURCE_SUFFIXES) and not name.startswith("."):
                    digest.update(Path(folder, name).read_bytes())
    return digest.hexdigest()


def _record_release(root: Path) -> None:
    """Declare the present sources to be ``RELEASE``."""
    (root / _RELEASE_DIGEST).write_text(f"{_source_digest(root)}\n", encoding="utf-8")


def _git_log(root: Path) -> list[str]:
    """Return a line with the hash and references of each commit, newest first; nothing if git cannot tell."""
    command = ["git", "-C", str(root), "log", "--no-show-signature", "--decorate=short", "--format=%H %D"]
    if (root / ".git").exists():  # otherwise git would describe some other repository further up
        with suppress(OSError, subprocess.SubprocessError):
            return subprocess.run(command, capture_output=True, text=True, timeout=120, check=True).stdout.splitlines()
    return []


VERSION = os.environ.get(VERSION_VARIABLE) or find_version(Path(__file__).resolve().parents[2])
"""The exact version of this code, for the package metadata, ``gwm --version`` and stored records."""


def stamped(content: Mapping[str, Any], number: int = 1) -> dict[str, Any]:
    """Return ``content`` with the format ``number`` and this version added."""
    return {"format": number, "release": VERSION, **content}


def unstamped(record: Mapping[str, Any], what: str, *, known: int = 1) -> dict[str, Any]:
    """Return the content of a stamped record; raises NewerReleaseError if its format is newer than ``known``."""
    refuse_newer(record.get("format", 1), known, what, record.get("release"))
    return {key: value for key, value in record.items() if key not in ("format", "release")}


def refuse_newer(found: object, known: int, what: str, release: object = None) -> None:
    """Raise NewerReleaseError if a record has a newer format than this code can read.

    Args:
        found: The record's format number.
        known: The newest format that this code reads.
        what: The record's name, for the message.
        release: The version that wrote the record, if known. Text after a space, such as a commit, is dropped.
    """
    if isinstance(found, int) and found > known:
        writer = f"gwm {str(release).partition(' ')[0]}" if release else "a newer release of gwm"
        raise NewerReleaseError(
            f"{what} was written by {writer} in format {found}; this is gwm {VERSION}, which reads up to format "
            f"{known}: install {writer if release else 'the newest release'} or a later one"
        )


if __name__ == "__main__":
    _record_release(Path(__file__).resolve().parents[2])


@lru_cache(maxsize=1)
def code_version() -> str:
    """Return ``0.2.0 git:<commit>``, with ``+changes`` when tracked files differ from it, or the release alone."""
    root = Path(__file__).resolve().parents[2]
    if (root / ".git").exists():
        commit = _git(root, "rev-parse", "HEAD")
        if commit:
            changed = _git(root, "status", "--porcelain", "--untracked-files=no")
            return f"{VERSION} git:{commit}{'+changes' if changed else ''}"
    return VERSION


def _git(root: Path, *arguments: str) -> str | None:
    try:
        answer = subprocess.run(
            ["git", "-C", str(root), *arguments], capture_output=True, text=True, timeout=120, check=False
        )
    except (OSError, subprocess.TimeoutExpired):  # no git on this machine, or a disk that hangs
        return None
    return answer.stdout.strip() if answer.returncode == 0 else None
