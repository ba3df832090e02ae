"""Real footage for benchmarks, found where the tests find theirs."""

from __future__ import annotations

from pathlib import Path

from benchmarks import MissingInput
from tests.shared import DAVIS

_REMEDY = "set GWM_TEST_SHARED to the folder above data/"


def require(path: Path) -> Path:
    """Return a path of the reference data. Raises MissingInput if it is absent."""
    if not path.exists():
        raise MissingInput(f"{path} not found: {_REMEDY}")
    return path


def davis_frames(sequence: str, num_frames: int) -> list[Path]:
    """Return the first frames of a DAVIS sequence. Raises MissingInput if there are too few."""
    folders = DAVIS.parent.glob(f"{DAVIS.name}*/JPEGImages/480p/{sequence}")
    folder = next(folders, DAVIS / "JPEGImages" / "480p" / sequence)
    paths = sorted(folder.glob("*.jpg"))[:num_frames]
    if len(paths) < num_frames:
        raise MissingInput(f"{folder} has {len(paths)} of {num_frames} frames: {_REMEDY}")
    return paths
