"""Pseudo-labels: a teacher's soft masks for a sample of a dataset, stored in ``<dataset>/pseudo_labels``.

Each labelled window is one immutable file::

    pseudo_labels/<teacher's key>/<video_id>-<recipe_hash>-<shot>-<first frame>-<end frame>.npz

The NumPy archive holds ``format`` and ``probabilities``, uint8 [frames, rows, columns], where 255 is foreground.
``coarse`` has the masks before their refinement, and ``is_sharp`` [frames] marks those of background subtraction. The
files of releases up to 0.2.0 lack these two, and have the key ``<teacher>-<release>``. ``ids``, uint16, has the
teacher's objects at a higher resolution; files up to 0.5.0 lack it.
"""

from __future__ import annotations

import io
import logging
import zipfile
import zlib
from contextlib import suppress
from typing import Any

import numpy as np
from jaxtyping import UInt8

from tasks.base.errors import DatasetError
from tasks.base.release import refuse_newer
from tasks.dataset.windows import Window
from tasks.storage.location import Location, location
from tasks.storage.retries import with_retries

logger = logging.getLogger(__name__)

_FORMAT = 1
_ARCHIVE_ERRORS = (ValueError, KeyError, EOFError, OSError, RuntimeError, zipfile.BadZipFile, zlib.error)
"""What reading a damaged NumPy archive from memory raises."""


def is_whole_archive(content: bytes, array: str) -> bool:
    """Return whether the bytes are a NumPy archive with this array, all of whose checksums match."""
    with suppress(*_ARCHIVE_ERRORS), zipfile.ZipFile(io.BytesIO(content)) as archive:
        return f"{array}.npy" in archive.namelist() and archive.testzip() is None
    return False


def label_file(window: Window, teacher: str) -> Location:
    """Return where the pseudo-labels of a window are stored; ``teacher`` is the teacher's key."""
    return location(window.dataset.uri) / "pseudo_labels" / teacher / f"{window.key}.npz"


def has_pseudo_labels(window: Window, teacher: str) -> bool:
    """Return whether a window has intact pseudo-labels. A damaged file is deleted, so that it is computed again."""
    file = label_file(window, teacher)
    if not with_retries(file.exists):
        return False
    if is_whole_archive(with_retries(file.read_bytes), "format"):
        return True
    logger.warning("%s is damaged, and is computed again", file.uri)
    with_retries(file.delete)
    return False


def write_pseudo_labels(window: Window, teacher: str, probabilities: UInt8[np.ndarray, "t h w"], **more: Any) -> None:
    """Store the pseudo-labels of a window atomically. Those that another process stored first are kept."""
    stream = io.BytesIO()
    np.savez_compressed(stream, format=_FORMAT, probabilities=probabilities, **more)
    with_retries(lambda: label_file(window, teacher).write_new(stream.getvalue()))


def read_pseudo_labels(
    window: Window, teacher: str, array: str = "probabilities", *, is_optional: bool = False
) -> np.ndarray:
    """Return an array of a window's pseudo-labels; raises DatasetError if they are missing or damaged.

    An optional array that the file lacks is returned empty.
    """
    file = label_file(window, teacher)
    if not with_retries(file.exists):
        raise DatasetError(f"{window} has no pseudo-labels at {file.uri}: gwm train and gwm retrain compute them")
    content = with_retries(file.read_bytes)
    try:
        with np.load(io.BytesIO(content)) as archive:
            row_format = int(archive["format"])
            is_known = row_format == _FORMAT and not (is_optional and array not in archive)
            probabilities = archive[array] if is_known else np.zeros(0, np.uint8)
    except _ARCHIVE_ERRORS as error:
        raise DatasetError(f"{file.uri} is damaged ({error}): the next training computes it again") from error
    refuse_newer(row_format, _FORMAT, file.uri)
    return np.asarray(probabilities)
