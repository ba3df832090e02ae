"""Random access to single frames of a dataset, reading only the image or the optical flow over one gap.

Each row is its own row group, so a frame and its flow take two reads. Footers are parsed once per shard. Each thread
keeps its own open files, since Parquet readers are not thread-safe.
"""

from __future__ import annotations

import threading
from bisect import bisect_right
from collections import OrderedDict
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import cached_property
from itertools import accumulate
from typing import Any

import cv2
import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import torch
from numpy.typing import NDArray
from torch import Tensor
from torch.utils.data._utils.collate import default_collate, default_collate_fn_map

from model.optical_flow.dis import DisEstimator
from model.optical_flow.estimator import GAP_PRESETS
from model.optical_flow.keyframes import keyframe_flows
from model.types import FramePair, PairPart
from tasks.base.errors import DatasetError, StorageError
from tasks.dataset.flow_codec import decode_flow
from tasks.dataset.masks import MASK_COLUMNS, decode_objects
from tasks.dataset.recipe import flow_frames
from tasks.dataset.rows import StoredRow, damage_error, why_unreadable
from tasks.dataset.schema import flow_column
from tasks.dataset.snapshot import ClipKey, DatasetPin, DatasetSnapshot, StoredClip, StoredVideo
from tasks.storage.location import Location
from tasks.storage.retries import with_retries

_OPEN_FILES_PER_THREAD = 32


@dataclass(frozen=True, kw_only=True)
class _Footer:
    """The parsed footer of a shard. ``row_ends`` is the cumulative number of rows after each row group."""

    metadata: pq.FileMetaData
    row_ends: tuple[int, ...]


class FrameReader:
    """Random access to the frames of one or more dataset snapshots. Thread-safe."""

    def __init__(self, *snapshots: DatasetSnapshot) -> None:
        # Sorted by id, so that clips have the same numbers on every machine.
        self._stored = tuple(
            (number, clip)
            for number, snapshot in enumerate(snapshots)
            for clip in sorted(snapshot.clips, key=lambda clip: clip.key)
        )
        self._snapshots = snapshots
        self._footers: dict[str, _Footer] = {}
        self._local = threading.local()

    @classmethod
    def of_clip(cls, dataset: DatasetPin, clip: StoredClip) -> FrameReader:
        """Return a reader for one clip, without opening its dataset."""
        video = StoredVideo(**{name: value for name, value in vars(clip).items() if name != "shot"})
        unknown = datetime.fromtimestamp(0, UTC)
        return cls(DatasetSnapshot(uri=dataset.uri, version=dataset.version, videos=(video,), created=unknown))

    def __reduce__(self) -> tuple[type[FrameReader], tuple[DatasetSnapshot, ...]]:
        """Pickle without the open files, for the worker processes of a ``DataLoader``."""
        return type(self), self._snapshots

    @cached_property
    def clips(self) -> tuple[ClipIndex, ...]:
        """The clips; a clip's position here is the number that the other methods take."""
        return tuple(
            ClipIndex(
                num_frames=clip.num_frames,
                gaps=GAP_PRESETS["davis"] if clip.recipe.has_flow_on_demand else clip.recipe.gaps,
                flow_stride=clip.recipe.flow_stride,
                dataset=number,
            )
            for number, clip in self._stored
        )

    def number_of(self, key: ClipKey) -> int:
        """Return the number of a clip of the first dataset."""
        return next(number for number, (_, clip) in enumerate(self._stored) if clip.key == key)

    def clip_name(self, clip: int) -> str:
        """Return the name of a clip."""
        return self._stored[clip][1].clip

    def require_gaps(self, gaps: tuple[int, ...]) -> None:
        """Raise DatasetError unless every clip has optical flow, and over all of ``gaps``."""
        for snapshot in self._snapshots:
            if snapshot.videos and all(video.recipe.has_flow_on_demand for video in snapshot.videos):
                continue
            ingest = f"gwm ingest FOOTAGE --dataset {snapshot.uri}"
            if not any(video.recipe.gaps for video in snapshot.videos):
                raise DatasetError(
                    f"{snapshot.uri} has no optical flow, which this training reads: add it with `{ingest} --estimator "
                    "dis`, or train a preset that needs none, such as amd_dinov2"
                )
            missing = [gap for gap in gaps if gap not in snapshot.gaps]
            if missing:
                raise DatasetError(
                    f"{snapshot.uri} has optical flow over gaps {snapshot.gaps}, training wants {missing} too: "
                    f"add them with `{ingest} --gaps {','.join(map(str, (*snapshot.gaps, *missing)))}` and the other "
                    f"options of its last ingest, train with --set data.gaps={list(snapshot.gaps)}, or with --set "
                    "data.gaps_from=recipe where clips were ingested with gaps of their own"
                )

    def read_pair(self, clip: int, frame: int, gap: int, parts: Sequence[PairPart] = ("image", "flow")) -> FramePair:
        """Return ``parts`` of a frame and the one ``gap`` later; optical flow is in pixels of the stored size.

        Raises DatasetError when the later frame is outside the clip, or when the stored bytes are damaged.
        """
        readers: dict[PairPart, Callable[[], Tensor]] = {
            "image": lambda: self.read_image(clip, frame),
            "later_image": lambda: self.read_image(clip, frame + gap),
            "flow": lambda: self.read_flow(clip, frame, gap),
            "flow_back": lambda: self.read_flow(clip, frame + gap, -gap),
        }
        return FramePair(gap=gap, **{part: readers[part]() for part in parts})

    def read_image(self, clip: int, frame: int) -> Tensor:
        """Return one frame, uint8 RGB [3, H, W]."""
        return self._decoded(clip, frame, self._read_value(clip, frame, "jpeg"))

    def read_seconds(self, clip: int, frame: int) -> float:
        """Return the time of a frame in seconds since the first frame of its video."""
        return float(self._read_value(clip, frame, "time_seconds"))

    def read_annotation(self, clip: int, frame: int) -> Tensor | None:
        """Return the ground-truth mask of a frame, bool [H, W], or None if there is none. Training never reads it."""
        png = self._read_value(clip, frame, "annotation")
        return None if png is None else (self._decoded(clip, frame, png) > 0).any(0)

    def read_objects(self, clip: int, frame: int) -> Tensor | None:
        """Return the predicted label map [H, W], uint8 or with ids above 255 int32; None if the clip has no masks."""
        number, stored = self._stored[clip]
        snapshot = self._snapshots[number]
        if (masks := snapshot.masks.get(stored.key)) is None:
            return None
        ids = decode_objects(self._read_from(snapshot.mask_folder, masks, frame, MASK_COLUMNS))
        return torch.from_numpy(ids if ids.dtype == np.uint8 else ids.astype(np.int32))  # torch has few uint16 kernels

    def read_flow(self, clip: int, frame: int, gap: int) -> Tensor:
        """Return the optical flow from a frame to the one ``gap`` later, float32 [2, H, W].

        Camera samples store none, so theirs is computed here, with DIS.
        """
        recipe = self._stored[clip][1].recipe
        if recipe.has_flow_on_demand:
            images = [self.read_image(clip, each) for each in (frame, frame + gap)]
            flow = next(keyframe_flows(DisEstimator(), images, (1,), 1, recipe.flow_max_side))[1]
            assert flow is not None
            return torch.nn.functional.interpolate(flow[None], images[0].shape[1:], mode="bilinear")[0]
        stored = self._read_value(clip, frame, flow_column(gap))
        if stored is None:
            raise DatasetError(
                f"clip {self.clip_name(clip)!r}, frame {frame}: no optical flow over gap {gap}; "
                f"frame {frame + gap} must be one of its {self._stored[clip][1].num_frames} frames"
                + (f", and the earlier of the two a multiple of {recipe.flow_stride}" if recipe.flow_stride > 1 else "")
            )
        try:
            return torch.from_numpy(decode_flow(stored))
        except DatasetError as error:
            raise self._damaged(clip, frame, str(error)) from error

    def _damaged(self, clip: int, frame: int, what: str) -> DatasetError:
        number, stored = self._stored[clip]
        shard = self._snapshots[number].frames / stored.shard_of(frame).path
        return damage_error(shard, f"in clip {stored.clip!r}, frame {frame}: {what}")

    def _decoded(self, clip: int, frame: int, jpeg: bytes | None) -> Tensor:
        pixels = None if not jpeg else cv2.imdecode(np.frombuffer(jpeg, np.uint8), cv2.IMREAD_COLOR)
        if pixels is None:
            raise self._damaged(clip, frame, "the stored image is damaged")
        return _to_tensor(pixels)

    def _read_value(self, clip: int, frame: int, column: str) -> Any:
        number, stored = self._stored[clip]
        return self._read_from(self._snapshots[number].frames, stored, frame, (column,))[column]

    def _read_from(self, folder: Location, clip: StoredClip, frame: int, columns: tuple[str, ...]) -> StoredRow:
        stored = clip.shard_of(frame)
        shard = folder / stored.path
        row = frame - stored.first_frame
        try:
            return with_retries(lambda: self._read_shard_row(shard, row, columns))
        except DatasetError as error:
            raise DatasetError(f"row {row} of clip {clip.clip!r}: {error}") from error

    def _read_shard_row(self, shard: Location, row: int, columns: tuple[str, ...]) -> StoredRow:
        """Return a row. Raises the errors of ``why_unreadable``."""
        try:
            file = self._open(shard)
            ends = self._footers[shard.uri].row_ends
            group = bisect_right(ends, row)
            table = file.read_row_group(group, columns=list(columns), use_threads=False)
        except (pa.ArrowException, OSError, StorageError) as error:
            self._files.pop(shard.uri, None)
            raise why_unreadable(shard, error) from None  # is_transient must not classify it by the original error
        at = row - (ends[group - 1] if group else 0)
        return {name: table.column(name)[at].as_py() for name in columns}

    @property
    def _files(self) -> OrderedDict[str, pq.ParquetFile]:
        """The open files of this thread."""
        files: OrderedDict[str, pq.ParquetFile] = self._local.__dict__.setdefault("files", OrderedDict())
        return files

    def _open(self, shard: Location) -> pq.ParquetFile:
        files = self._files
        if shard.uri in files:
            files.move_to_end(shard.uri)
            return files[shard.uri]
        footer = self._footers.get(shard.uri)
        file = pq.ParquetFile(shard.open_input(), metadata=footer.metadata if footer else None)
        if footer is None:
            sizes = [file.metadata.row_group(i).num_rows for i in range(file.metadata.num_row_groups)]
            self._footers[shard.uri] = _Footer(metadata=file.metadata, row_ends=tuple(accumulate(sizes)))
        files[shard.uri] = file
        if len(files) > _OPEN_FILES_PER_THREAD:
            files.popitem(last=False)[1].close(force=True)
        return file


def _to_tensor(bgr: NDArray[np.uint8]) -> Tensor:
    """Convert BGR [H, W, 3] to uint8 RGB [3, H, W] in one pass."""
    planes = np.empty((3, *bgr.shape[:2]), np.uint8)
    cv2.mixChannels([bgr], list(planes), [0, 2, 1, 1, 2, 0])
    return torch.from_numpy(planes)


@dataclass(frozen=True, kw_only=True)
class ClipIndex:
    """What sampling needs to know about a clip. ``dataset`` is the index of its snapshot."""

    num_frames: int
    gaps: tuple[int, ...] = ()
    flow_stride: int = 1
    dataset: int = 0

    def flow_frames(self, gap: int) -> range:
        """Return the frames whose optical flow over ``gap``, one of ``gaps``, can be read."""
        return flow_frames(self.num_frames, gap, self.flow_stride)


class FrameSample(dict[str, Any]):
    """An item of ``FrameDataset``. It is a type of its own so that torch's default collation pads its batches."""


def _collate_padded(samples: Sequence[FrameSample], **_: Any) -> Any:
    """Stack samples after padding them at the bottom and right to the largest height and width in the batch.

    Images and masks are padded with 0. Optical flow is padded with NaN, and is all NaN for a gap that a clip lacks.
    """
    height, width = (max(sample["image"].shape[axis] for sample in samples) for axis in (-2, -1))
    gaps = dict.fromkeys(gap for sample in samples for gap in sample.get("flow", ()))
    has_wide_ids = any(sample["objects"].dtype == torch.int32 for sample in samples if "objects" in sample)

    def pad(tensor: Tensor, value: float = 0) -> Tensor:
        return torch.nn.functional.pad(tensor, (0, width - tensor.shape[-1], 0, height - tensor.shape[-2]), value=value)

    def padded(sample: FrameSample) -> dict[str, Any]:
        result = sample | {name: pad(sample[name]) for name in ("image", "mask", "objects") if name in sample}
        if has_wide_ids:
            result["objects"] = result["objects"].int()
        if "flow" in sample:
            result["flow"] = {gap: pad(sample["flow"].get(gap, torch.empty(2, 0, 0)), torch.nan) for gap in gaps}
        return result

    return default_collate([padded(sample) for sample in samples])


default_collate_fn_map[FrameSample] = _collate_padded  # torch's documented hook; a user's own collate_fn bypasses it


class FrameDataset(torch.utils.data.Dataset[dict[str, Any]]):
    """All frames of a dataset as a map-style torch dataset, for a ``DataLoader`` or a plain loop."""

    def __init__(self, reader: FrameReader) -> None:
        self._reader = reader
        self._ends = list(accumulate(clip.num_frames for clip in reader.clips))

    def __len__(self) -> int:
        return self._ends[-1] if self._ends else 0

    def __getitem__(self, index: int) -> dict[str, Any]:
        """Return a frame as a dictionary. A ``DataLoader`` pads frames of different sizes to the largest in the batch.

        Keys:
            clip, frame: the clip's name, and the index of the frame within it.
            size: int64 [2], height and width of the frame before any padding.
            image: uint8 RGB [3, H, W].
            flow: optical flow by gap, float32 [2, H, W] in pixels; NaN if the gap leads out of the clip, and between
                the keyframes of a dataset that has them.
            mask, has_mask: the ground-truth mask, bool [H, W], and whether there is one. If not, it is all false.
            objects, has_objects: the label map from ``gwm segment-dataset``, uint8 [H, W] with 0 for background and
                otherwise an object id that is stable throughout the clip, and whether the clip was segmented. A frame
                or a batch with an id above 255 is int32.
        """
        if not -len(self) <= index < len(self):
            raise IndexError(f"frame {index} of {len(self)}")
        index %= len(self)
        clip = bisect_right(self._ends, index)
        info = self._reader.clips[clip]
        frame = index - self._ends[clip] + info.num_frames
        image = self._reader.read_image(clip, frame)
        mask = self._reader.read_annotation(clip, frame)
        objects = self._reader.read_objects(clip, frame)
        size = image.shape[1:]
        return FrameSample(
            clip=self._reader.clip_name(clip),
            frame=frame,
            size=torch.tensor(size),
            image=image,
            flow={
                gap: self._reader.read_flow(clip, frame, gap)
                if frame in info.flow_frames(gap)
                else torch.full((2, *size), torch.nan)
                for gap in info.gaps
            },
            mask=torch.zeros(size, dtype=torch.bool) if mask is None else mask,
            has_mask=mask is not None,
            objects=torch.zeros(size, dtype=torch.uint8) if objects is None else objects,
            has_objects=objects is not None,
        )
