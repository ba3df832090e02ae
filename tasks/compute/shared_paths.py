"""Checks that the workers of a cluster see the local paths that the driver sees.

A folder of the same name may exist on a worker's own disk, so a worker looks for files that the driver found or put
there. Object stores need no such check.
"""

from __future__ import annotations

import socket
import uuid
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from itertools import islice
from pathlib import Path

from tasks.base.errors import ConfigError, StorageError
from tasks.storage.location import Location, location

# a sample is enough to find a missing mount
_MAX_FOLDERS = 64
_MAX_FILES = 8


@dataclass(frozen=True, kw_only=True)
class SharedPath:
    """A path that workers need. ``role`` names it for the user; a node that sees it finds one of ``evidence``."""

    role: str
    path: str
    evidence: tuple[str, ...]

    def is_visible(self) -> bool:
        """Return whether this process sees the driver's files."""
        return any(map(_exists, self.evidence))


def _exists(path: str) -> bool:
    with suppress(OSError):  # such as a folder of another user
        return Path(path).exists()
    return False


def require_visible(paths: Iterable[SharedPath]) -> None:
    """Raise ConfigError that names each path that this process does not see."""
    if missing := [f"{each.role} {each.path}" for each in paths if not each.is_visible()]:
        raise ConfigError(
            f"the Ray worker on {socket.gethostname()} does not see {' or '.join(missing)}: expected storage that all "
            "nodes share; use s3://, or a file system with the same path on every node"
        )


def read_paths(role: str, uris: Iterable[str]) -> list[SharedPath]:
    """Return a sample of the local files and folders among ``uris``, grouped by their parent folder."""
    by_parent: dict[Path, list[Path]] = defaultdict(list)
    for path in (Path(uri) for uri in uris if uri.startswith("/")):
        if path.parent in by_parent or len(by_parent) < _MAX_FOLDERS:
            by_parent[path.parent].append(path)
    found = [
        SharedPath(role=role, path=str(parent if len(paths) > 1 else paths[0]), evidence=_evidence(paths))
        for parent, paths in by_parent.items()
    ]
    return [each for each in found if each.is_visible()]  # what the driver lacks too is reported where it is read


def _evidence(paths: list[Path]) -> tuple[str, ...]:
    """Return files and folder entries from the whole list, since some footage may be deleted during a long job."""
    found: list[Path] = []
    for path in paths[:: max(1, len(paths) // _MAX_FILES)]:
        with suppress(OSError):
            found += islice(path.iterdir(), _MAX_FILES) if path.is_dir() else [path]
    return tuple(map(str, found))


@contextmanager
def marked_folders(folders: Mapping[str, str]) -> Iterator[list[SharedPath]]:
    """Put a hidden file into each local one of ``folders`` (URIs by role) for the duration of the block."""
    with ExitStack() as stack:
        marked = []
        for role, uri in folders.items():
            if (folder := location(uri)).is_local:
                marker = folder / f".gwm_probe_{uuid.uuid4().hex}"
                marker.write_bytes(b"")
                stack.callback(_remove, marker)
                marked.append(SharedPath(role=role, path=folder.uri, evidence=(marker.uri,)))
        yield marked


def _remove(marker: Location) -> None:
    with suppress(StorageError):  # the outcome of the work matters more
        marker.delete()
