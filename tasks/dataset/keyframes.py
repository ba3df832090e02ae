"""The keyframe cache: training samples with their pseudo-labels, optical flow and tokens, in ``<dataset>/keyframes``.

Every eighth frame of a window gives two views, the whole frame and a crop around its objects. Each is one immutable
file of about 1 MB, so training streams them::

    keyframes/<producer>/<window>-<frame>-<whole or crop>.safetensors
    keyframes/leases/<hash>.json     the windows that a training reads, and until when

The producer is a hash of the teacher, the backbone and the format. The folder can be deleted between trainings.
"""

from __future__ import annotations

import hashlib
import json
import logging
import zlib
from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from datetime import UTC, datetime, timedelta

from safetensors import SafetensorError
from safetensors.torch import load, save
from torch import Tensor
from torch.nn import functional as F

from model.images import resize_flow, similar_size
from model.optical_flow.dis import DisEstimator
from model.types import FramePair, PairPart
from tasks.base.errors import DatasetError, StorageError
from tasks.base.release import stamped, unstamped
from tasks.dataset.frames import FrameReader
from tasks.dataset.windows import Window
from tasks.storage.location import Location, location
from tasks.storage.retries import with_retries

logger = logging.getLogger(__name__)

FORMAT = 2
CACHED_PARTS: tuple[PairPart, ...] = ("image", "later_image", "flow", "pseudo_label", "tokens", "change")

_FOLDER = "keyframes"
_STRIDE = 8
_GAP = 2
_LEASES = "leases"
_CHECKSUM = "crc32"  # of the tensors; files up to 0.6.0 have none
_FLOW_SIZE = (256, 448)
_HELD_OUT_FRACTION = 0.2
_GRACE = timedelta(days=1)  # another training may be about to read a file that is younger


@dataclass(frozen=True)
class View:
    """A keyframe, by its index in the clip, or the crop around its objects."""

    window: Window
    frame: int
    is_crop: bool

    def file(self, producer: str) -> Location:
        """Return where the view is cached."""
        name = f"{self.window.key}-{self.frame:07d}-{'crop' if self.is_crop else 'whole'}.safetensors"
        return location(self.window.dataset.uri) / _FOLDER / producer / name


def split_keyframes(window: Window) -> tuple[list[int], list[int]]:
    """Return the keyframes of a window that may be trained on, and its last fifth, which never is."""
    end = window.clip.num_frames - _gap(window)
    frames = [frame for frame in window.frames if frame % _STRIDE == 0 and frame < end]
    count = max(1, len(frames) - max(1, round(_HELD_OUT_FRACTION * len(frames))))
    return frames[:count], frames[count:]


def training_views(window: Window) -> list[View]:
    """Return the views of a window that are cached and trained on."""
    return [View(window, frame, is_crop) for frame in split_keyframes(window)[0] for is_crop in (False, True)]


def read_keyframe(window: Window, frame: int) -> FramePair:
    """Return both images and the optical flow of a keyframe from the dataset. DIS computes flow that is not stored."""
    reader = FrameReader.of_clip(window.dataset, window.clip)
    gap = _gap(window)
    pair = reader.read_pair(0, frame, gap, ("image", "later_image"))
    if frame in window.clip.flow_frames(gap):
        return replace(pair, flow=reader.read_flow(0, frame, gap))
    estimator = DisEstimator()
    size = (window.clip.height, window.clip.width)
    first, second = (
        estimator.encode(
            F.interpolate(image[None], similar_size(*size, _FLOW_SIZE), mode="bilinear", antialias=True)[0]
        )
        for image in (pair.image, pair.later_image)
    )
    return replace(pair, flow=resize_flow(estimator.flow([(first, second)])[0], size, "area"))


def _gap(window: Window) -> int:
    forward = [gap for gap in window.clip.recipe.gaps or (1, _GAP) if 0 < gap < window.clip.num_frames]
    return min(forward, key=lambda gap: abs(gap - _GAP), default=1)


def write_view(view: View, producer: str, pair: FramePair) -> None:
    """Store a view atomically. One that another process stored first is kept."""
    parts = {part: getattr(pair, part).contiguous() for part in CACHED_PARTS}
    content = save(parts, {_CHECKSUM: _checksum(save(parts))})
    with_retries(lambda: view.file(producer).write_new(content))


def read_view(view: View, producer: str) -> FramePair:
    """Return a cached view; raises DatasetError if it is missing or damaged."""
    file = view.file(producer)
    if not with_retries(file.exists):
        raise DatasetError(f"{view.window} has no keyframe at {file.uri}: gwm train and gwm retrain compute it")
    if (parts := _parts(with_retries(file.read_bytes))) is None:
        raise DatasetError(f"{file.uri} is damaged: the next training computes it again")
    return FramePair(gap=_gap(view.window), **parts)


def is_intact(file: Location) -> bool:
    """Return whether a cached view can be read. A damaged one is deleted, so that it is computed again."""
    if _parts(with_retries(file.read_bytes)) is not None:
        return True
    logger.warning("%s is damaged, and is computed again", file.uri)
    with_retries(file.delete)
    return False


def _parts(content: bytes) -> dict[str, Tensor] | None:
    """Return the tensors of a view; None if its bytes are damaged."""
    try:
        parts = load(content)
    except (SafetensorError, KeyError):  # the latter for an unknown dtype
        return None
    stored = json.loads(content[8 : _header_end(content)]).get("__metadata__", {}).get(_CHECKSUM)
    return parts if parts.keys() == set(CACHED_PARTS) and stored in (None, _checksum(content)) else None


def _header_end(content: bytes) -> int:
    return 8 + int.from_bytes(content[:8], "little")


def _checksum(content: bytes) -> str:
    return str(zlib.crc32(memoryview(content)[_header_end(content) :]))


def cached_files(uri: str) -> dict[str, Location]:
    """Return the views in the cache of a dataset, by URI."""
    files = with_retries(lambda: (location(uri) / _FOLDER).list(recursive=True))
    return {file.uri: file for file in files if file.parent.name != _LEASES}


def renew_lease(windows: Sequence[Window], producer: str) -> None:
    """Protect the views of these windows from eviction for the next day."""
    for uri in {window.dataset.uri for window in windows}:
        names = [f"{producer}/{window.key}" for window in windows if window.dataset.uri == uri]
        file = location(uri) / _FOLDER / _LEASES / f"{hashlib.sha256(repr(names).encode()).hexdigest()[:16]}.json"
        lease = stamped({"until": (datetime.now(UTC) + _GRACE).isoformat(), "windows": names})
        with suppress(StorageError):  # a complete cache may be read-only
            file.write_bytes(json.dumps(lease).encode())


def without_leased(files: Iterable[Location], uri: str) -> list[Location]:
    """Return those of a dataset's cached views that no training has leased, and delete the expired leases."""
    leased = set()
    for file in with_retries((location(uri) / _FOLDER / _LEASES).list):
        if windows := _leased_windows(file):
            leased.update(windows)
        else:
            with suppress(StorageError):
                file.delete()
    return [file for file in files if f"{file.parent.name}/{file.name.rsplit('-', 2)[0]}" not in leased]


def _leased_windows(file: Location) -> list[str]:
    """Return the windows of a lease; none if it has expired or is damaged. A running training renews it."""
    with suppress(json.JSONDecodeError, UnicodeDecodeError, KeyError, AttributeError):
        lease = unstamped(json.loads(with_retries(file.read_bytes)), file.uri)
        if datetime.fromisoformat(lease["until"]) > datetime.now(UTC):
            return list(lease["windows"])
    return []


def evict(unused: Iterable[Location], num_kept: int) -> None:
    """Delete all but the newest ``num_kept`` of these files, unless they were written within the last day."""
    if len(files := list(unused)) > num_kept:
        dated = sorted(((file.modified(), file) for file in files), key=lambda each: each[0], reverse=True)
        for written, file in dated[num_kept:]:
            if datetime.now(UTC) - written > _GRACE:
                file.delete()
