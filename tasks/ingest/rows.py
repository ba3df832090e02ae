"""Produces the rows of a clip: encodes its frames, and estimates their optical flow or copies it from stored rows.

Each stored shard is checked against its hash, and its frames against freshly decoded ones.
"""

from __future__ import annotations

import math
import tempfile
from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path

import cv2
import numpy as np
import torch
from numpy.typing import NDArray
from torch import Tensor

from model.masks.resize import scaled_size
from model.optical_flow.estimator import OpticalFlowEstimator, clip_flows
from model.optical_flow.keyframes import flow_size, keyframe_flows
from model.threads import mapped, prefetched
from tasks.base.errors import DatasetError, FootageError, InputError, StorageError, TransientStorageError
from tasks.base.limits import DecodeLimits
from tasks.compute.allocation import total_memory
from tasks.dataset.clips import ClipObserver
from tasks.dataset.flow_codec import decode_flow, encode_flow
from tasks.dataset.recipe import Recipe
from tasks.dataset.rows import StoredRow, read_shard_rows
from tasks.dataset.schema import flow_column
from tasks.dataset.snapshot import StoredClip, matches_name
from tasks.dataset.writer import FrameRow
from tasks.footage.frames import Frame, probe
from tasks.footage.search import FootageItem
from tasks.storage.hashing import hash_file
from tasks.storage.location import Location, location
from tasks.storage.retries import is_transient

FLOWS_AHEAD = 2
"""Optical flow is estimated this many frames ahead of encoding, so that the two overlap."""

_MAX_GREY_DIFFERENCE = 12  # of 255, between thumbnails of a frame and of its stored JPEG

# The memory of RAFT's correlation volume.
_CELL_PX = 8
_PAIR_BYTES = 4 * (1 + 1 / 4 + 1 / 16 + 1 / 64)  # of two cells: float32, in a pyramid of four levels
_USABLE = 0.8  # of a device's memory
_SMALL_BYTES = 1e9  # fits wherever an ingest runs
_NUM_PROBES = 8  # headers read at a time


class StaleRowsError(Exception):
    """Stored rows cannot be reused: they are damaged or missing, or the footage now decodes to different frames."""


def frame_rows(
    estimator: OpticalFlowEstimator | None,
    frames: Iterator[Frame],
    recipe: Recipe,
    *,
    stored: StoredFlows | None = None,
    observer: ClipObserver | None = None,
) -> Iterator[FrameRow]:
    """Yield the encoded rows of ``frames``, in order.

    Optical flow is estimated in a thread, ``FLOWS_AHEAD`` frames ahead of encoding. Memory holds as many frames as the
    longest gap.

    The gaps that ``stored`` provides are copied instead of estimated. ``observer`` receives every frame.
    """
    waiting: deque[Frame] = deque()
    gaps = tuple(gap for gap in recipe.gaps if stored is None or gap not in stored.gaps)

    def images() -> Iterator[Tensor]:
        for frame in frames:
            if gaps:
                require_memory(frame.image.shape, recipe, str(getattr(estimator, "device", "cpu")))
            waiting.append(frame)
            # Copies only when necessary: torch accepts neither negative strides nor read-only arrays.
            yield torch.from_numpy(np.require(frame.image, requirements=["C", "W"])).permute(2, 0, 1)

    sparse_flows = partial(keyframe_flows, stride=recipe.flow_stride, max_side=recipe.flow_max_side)
    estimate = clip_flows if recipe.is_dense else sparse_flows
    estimated = estimate(estimator, images(), gaps) if estimator and gaps else ({} for _ in images())
    with prefetched(_with_rejections(estimated), FLOWS_AHEAD) as ahead:
        for tensors in ahead:
            frame = waiting.popleft()
            size = frame.image.shape[0], frame.image.shape[1]
            flows = {gap: None if flow is None else flow.numpy() for gap, flow in tensors.items()}
            encoded = {gap: None if flow is None else encode_flow(flow, size) for gap, flow in flows.items()}
            row = _row(frame, recipe, encoded | (stored.of(frame) if stored else {}))
            if observer is not None:
                copied = None if observer.gap in flows else row.flows.get(observer.gap)
                flow = decode_flow(copied) if copied else flows.get(observer.gap)
                observer.see(row, frame.image, flow, is_damaged=frame.is_damaged)
            yield row
    if stored is not None:
        stored.require_end()


def _with_rejections(flows: Iterator[dict[int, Tensor | None]]) -> Iterator[dict[int, Tensor | None]]:
    """Yield ``flows``; an InputError of the estimator means that the frames are too small, so reject the footage."""
    try:
        yield from flows
    except InputError as error:
        raise FootageError("too_small", str(error)) from error


def stored_jpeg(frame: Frame, recipe: Recipe) -> bytes:
    """Encode a frame; if its source file is a JPEG of exactly these pixels, return that file unchanged."""
    quality = [cv2.IMWRITE_JPEG_QUALITY, recipe.jpeg_quality]
    return frame.jpeg or _encode(".jpg", cv2.cvtColor(frame.image, cv2.COLOR_RGB2BGR), quality)


def _row(frame: Frame, recipe: Recipe, flows: dict[int, bytes | None]) -> FrameRow:
    height, width = frame.image.shape[:2]
    mask = frame.annotation
    return FrameRow(
        time_seconds=frame.time_seconds,
        width=width,
        height=height,
        jpeg=stored_jpeg(frame, recipe),
        annotation=None if mask is None else _encode(".png", mask.astype(np.uint8) * 255, []),
        flows=flows,
    )


def _encode(extension: str, image: NDArray[np.uint8], options: list[int]) -> bytes:
    is_encoded, data = cv2.imencode(extension, image, options)
    if not is_encoded:
        raise FootageError("internal", f"OpenCV could not encode a {image.shape} frame as {extension}")
    return bytes(data)


def flow_bytes(height: int, width: int, recipe: Recipe) -> float:
    """Return the memory of RAFT's correlation volume, which grows with the square of the pixels; 0 without RAFT."""
    if not _uses_raft(recipe):
        return 0.0
    size = (height, width) if recipe.is_dense else flow_size(height, width, recipe.flow_max_side)
    return _PAIR_BYTES * math.prod(math.ceil(side / _CELL_PX) for side in size) ** 2


def reserved_bytes(videos: Iterable[tuple[FootageItem, Recipe]], limits: DecodeLimits) -> float:
    """Return the largest ``flow_bytes`` of some videos. Only those whose flow has no fixed size are opened."""

    def of_video(video: tuple[FootageItem, Recipe]) -> float:
        item, recipe = video
        with suppress(FootageError):  # its worker rejects it
            header = probe(item, limits)
            width = round(header.width * header.stretch)
            return flow_bytes(*scaled_size(header.height, width, recipe.max_side), recipe)
        return 0.0

    unbounded = (each for each in videos if _uses_raft(each[1]) and not each[1].flow_max_side)
    return max(mapped(of_video, unbounded, _NUM_PROBES), default=0.0)


def require_memory(shape: tuple[int, ...], recipe: Recipe, device: str) -> None:
    """Raise FootageError if the optical flow of frames of this shape cannot fit on a device."""
    height, width = shape[:2]
    if (needed := flow_bytes(height, width, recipe)) < _SMALL_BYTES:
        return
    place = "machine" if device == "cpu" else "GPU"
    there = total_memory() if device == "cpu" else torch.cuda.get_device_properties(device).total_memory
    if needed > _USABLE * there:
        side_px = int(max(height, width) * (_USABLE * there / needed) ** 0.25 / 64) * 64
        raise FootageError(
            "too_large",
            f"{recipe.flow_estimator} needs {needed / 1e9:.1f} GB for frames of {width}x{height}, and this {place} "
            f"has {there / 1e9:.1f} GB: ingest with --max-side {side_px} or less",
        )


def _uses_raft(recipe: Recipe) -> bool:
    return bool(recipe.gaps) and recipe.flow_estimator.startswith("raft")


def copied_rows(frames: Location, clip: StoredClip) -> Iterator[FrameRow]:
    """Yield the rows of a stored clip whose shards are in the folder ``frames``. Raises StaleRowsError."""
    gaps = clip.recipe.gaps
    for row in _stored_rows(frames, clip, ("time_seconds", "width", "height", "jpeg", "annotation"), gaps):
        flows = {gap: row.pop(flow_column(gap)) for gap in gaps}
        yield FrameRow(**row, flows=flows)


class StoredFlows:
    """Reads the stored optical flow of a clip for the given gaps, frame by frame."""

    def __init__(self, frames: Location, clip: StoredClip, gaps: Sequence[int]) -> None:
        self.gaps = tuple(gaps)
        self._rows = _stored_rows(frames, clip, ("time_seconds", "width", "height", "jpeg"), self.gaps)

    def of(self, frame: Frame) -> dict[int, bytes | None]:
        """Return the encoded optical flow of the next frame. Raises StaleRowsError if the stored frame differs."""
        row = next(self._rows, None)
        height, width = frame.image.shape[:2]
        if row is None or (row["time_seconds"], row["width"], row["height"]) != (frame.time_seconds, width, height):
            raise StaleRowsError(f"frame {frame.index} differs in time or size from the stored one")
        # Earlier releases ignored transparency, so they stored the optical flow of other pixels.
        stored = cv2.imdecode(np.frombuffer(row["jpeg"], np.uint8), cv2.IMREAD_REDUCED_COLOR_8)
        if stored is None:
            raise StaleRowsError(f"the stored JPEG of frame {frame.index} cannot be decoded")
        now = cv2.resize(frame.image, stored.shape[1::-1], interpolation=cv2.INTER_AREA)
        if np.abs(stored.mean(-1) - now.mean(-1)).mean() > _MAX_GREY_DIFFERENCE:
            raise StaleRowsError(f"frame {frame.index} decodes to other pixels than when it was stored")
        return {gap: row[flow_column(gap)] for gap in self.gaps}

    def require_end(self) -> None:
        """Raise StaleRowsError if any stored frames remain unread."""
        if next(self._rows, None) is not None:
            raise StaleRowsError("the footage has fewer frames than when it was stored")


def _stored_rows(
    frames: Location, clip: StoredClip, columns: Sequence[str], gaps: Sequence[int]
) -> Iterator[StoredRow]:
    try:
        for shard in clip.shards:
            with _verified_local_copy(frames / shard.path) as file:
                yield from read_shard_rows(file, [*columns, *map(flow_column, gaps)])
    except (DatasetError, StorageError, OSError) as error:
        if is_transient(error):
            raise TransientStorageError(str(error)) from error
        raise StaleRowsError(f"the stored rows of {clip.clip} cannot be read: {error}") from error


@contextmanager
def _verified_local_copy(shard: Location) -> Iterator[Location]:
    """Yield the shard's file, or a local copy of a remote shard, after checking its SHA-256 against its name."""
    with tempfile.TemporaryDirectory(prefix="gwm-copy-") as folder:
        file = shard
        if not shard.is_local:
            filesystem, path = shard.fsspec()
            filesystem.get_file(path, str(Path(folder) / shard.name))
            file = location(Path(folder) / shard.name)
        with file.local_path.open("rb") as stream:
            sha256 = hash_file(stream)
        if not matches_name(shard, sha256):
            raise StaleRowsError(f"{shard.uri} is damaged: its SHA-256 is {sha256}, which does not match its name")
        yield file
