"""What the promotion gate keeps between models and between nights, in ``<dataset>/gate``::

    gate/measurements/<code>-<frames>.v1.pt        what the predictor measures whatever its model
    gate/masks/<code>-<model>-<frames>.v1.npz      one model's ``masks`` and ``ids`` in a few frames

Everything here can be computed again. A file that is missing, damaged or can not be written only costs time, and the
folder can be deleted at any moment. ``<code>`` is a hash of the exact version, so that a comparison never mixes the
results of two versions of the predictor.
"""

from __future__ import annotations

import hashlib
import logging
from collections.abc import Collection
from contextlib import suppress

from tasks.base.errors import StorageError
from tasks.base.release import VERSION
from tasks.dataset.keyframes import evict
from tasks.dataset.pseudo_labels import is_whole_archive
from tasks.dataset.windows import Window
from tasks.storage.location import Location, location

logger = logging.getLogger(__name__)

_CODE = hashlib.sha256(VERSION.encode()).hexdigest()[:8]
_NUM_UNUSED_KEPT = {"measurements": 8, "masks": 200}  # for the comparisons of other models on the same dataset


def measurements_file(window: Window) -> Location:
    """Return where the measurements of a window's frames are kept."""
    return _folder(window.dataset.uri, "measurements") / f"{_CODE}-{window.key}.v1.pt"


def masks_file(window: Window, key: str) -> Location:
    """Return where masks of a window's frames are kept; ``key`` identifies the predictor and the scored frames."""
    return _folder(window.dataset.uri, "masks") / f"{_CODE}-{key}-{window.key}.v1.npz"


def read_cached(file: Location) -> bytes:
    """Return the content of a file, or nothing if it can not be read. Measurements have a checksum of their own."""
    try:
        content = file.read_bytes()
    except StorageError:
        return b""
    return content if not file.name.endswith(".npz") or is_whole_archive(content, "masks") else b""


def write_cached(file: Location, content: bytes) -> None:
    """Write a file atomically, or log why that failed."""
    try:
        file.write_bytes(content)
    except StorageError as error:
        logger.warning("the next comparison will take longer, because its cache was not written: %s", error)


def evict_unused(uri: str, used: Collection[Location]) -> None:
    """Delete the files of a dataset that a comparison has not used, except the newest and those of the last day."""
    wanted = {file.uri for file in used}
    for kind, num_kept in _NUM_UNUSED_KEPT.items():
        with suppress(StorageError):  # the dataset is read-only, or another comparison was faster
            evict((file for file in _folder(uri, kind).list() if file.uri not in wanted), num_kept)


def _folder(uri: str, kind: str) -> Location:
    return location(uri) / "gate" / kind
