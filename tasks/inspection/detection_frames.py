"""Chooses the frames of a detection dataset from the stored masks, and splits them into train, valid and test.

Detector trainers have no ignored regions, so one doubtful object excludes its frame. Frames without objects are left
out too, since they may show objects that were missed.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from itertools import groupby
from math import ceil

import numpy as np
from scipy.cluster.hierarchy import DisjointSet

from model.masks.run_length import RunLengthIds
from model.masks.shapes import iou
from tasks.base.errors import DatasetError, InputError
from tasks.base.progress import OnProgress, visit
from tasks.base.text import plural
from tasks.dataset.clips import read_clips
from tasks.dataset.masks import MaskMethod, read_masks, read_objects
from tasks.dataset.rows import read_rows
from tasks.dataset.snapshot import DatasetSnapshot, StoredClip
from tasks.segmentation.objects import Seen, measure, small

SPLITS = ("train", "valid", "test")
DEFAULT_MAX_FRAMES = 2000

_CANDIDATES_PER_FRAME = 50  # bounds the masks that are read from a large dataset
_STEP_SECONDS = 0.2  # between candidates, and from a candidate to the two frames that confirm its objects
_MAX_AREA_RATIO = 1.5  # of an object over one step; a merge of two similar objects doubles the area
_MAX_UNSTEADINESS = 1.25  # between the area ratios of two steps, for an object that approaches or recedes
_MIN_IN_VIEW = 0.6  # of an object's area
_NUM_INTERVALS = 3  # from which a clip's frame rate is estimated
_MIN_WHOLE = 0.8  # fraction of an object's area in its largest component
_DUPLICATE_IOU = 0.75  # with the foreground of the last frame that was kept
_HELD_OUT = 0.1  # fraction of the frames in valid, and in test
_GAP_SECONDS = 1.0  # between two splits of a video


@dataclass(frozen=True)
class TimedFrame:
    """A frame of a clip, and its timestamp."""

    clip: StoredClip
    index: int
    seconds: float

    @property
    def name(self) -> str:
        """File name without an extension."""
        return f"{self.clip.clip}_{self.clip.video_id[:8]}_{self.index:06d}"


Splits = dict[str, list[TimedFrame]]


@dataclass(frozen=True, kw_only=True)
class Selection:
    """The frames to export. ``notice`` says where their labels come from, and ``report`` how they were chosen."""

    splits: Splits
    notice: str
    report: str
    methods: frozenset[MaskMethod] = frozenset()

    @property
    def parts(self) -> list[tuple[str, list[TimedFrame]]]:
        """The frames of each clip in each split."""
        return [
            (split, list(part))
            for split, frames in self.splits.items()
            for _, part in groupby(frames, lambda frame: frame.clip.key)
        ]


def select_frames(snapshot: DatasetSnapshot, max_frames: int, on_progress: OnProgress) -> Selection:
    """Choose and split the frames of a snapshot with masks. Raises DatasetError if a split would be empty."""
    if max_frames < len(SPLITS):
        raise InputError(f"max_frames={max_frames}: expected at least 3, one each for train, valid and test")
    if not (clips := [clip for clip in snapshot.clips if clip.key in snapshot.masks]):
        raise DatasetError(f"{snapshot.pin} has no masks to make labels of: run gwm segment-dataset first")
    stride = sum(clip.num_frames for clip in clips) // (_CANDIDATES_PER_FRAME * max(max_frames, DEFAULT_MAX_FRAMES))
    scans = list(visit(partial(scan_clip, snapshot, stride), clips, on_progress, lambda clip: clip.clip))
    chosen = groupby(within_budget([kept for kept, _ in scans], max_frames), lambda frame: frame.clip.key)
    frames = [frame for _, part in chosen for frame in with_stored_times(snapshot, list(part))]
    counts = sum((left_out for _, left_out in scans), Counter(usable=sum(len(kept) for kept, _ in scans)))
    examined = f"Of {plural(counts.total(), 'examined frame')}: " + ", ".join(
        f"{counts[kind]} {kind}" for kind in dict.fromkeys(("usable", "empty", "doubtful", "repetitive", *counts))
    )
    if unsegmented := len(snapshot.clips) - len(clips):
        examined += f"; skipped {plural(unsegmented, 'clip')} without masks"
    copies = read_clips(snapshot.uri, ["video_id", "like_video_id"]).drop_null().to_pylist()
    split_by, splits = split_frames(frames, [(row["video_id"], row["like_video_id"]) for row in copies])
    if not all(splits.values()):
        advice = "Raise --max-frames" if len(frames) < counts["usable"] else "Ingest and segment more footage"
        raise DatasetError(
            f"{snapshot.pin} gives {plural(len(frames), 'frame')}, too few to split into train, valid and test. "
            f"{examined}. {advice}; gwm preview shows the masks"
        )
    used = {snapshot.masks[frame.clip.key].shards[0].path for frame in frames}
    methods = frozenset(masks.method for masks in read_masks(snapshot.uri) if masks.paths & used)
    names = ", ".join(sorted(map(str, methods)))
    sizes = ", ".join(f"{len(part)} {split}" for split, part in splits.items())
    if num_unused := counts["usable"] - sum(map(len, splits.values())):
        examined += f". Of the usable frames, {num_unused} exceed --max-frames or are too close to another split"
    return Selection(
        splits=splits,
        methods=methods,
        notice=f"Model-labelled by gwm ({names}), not checked by a person. Stationary objects may have no label.",
        report=f"Split by {split_by}: {sizes}. {examined}.",
    )


def scan_clip(snapshot: DatasetSnapshot, min_stride: int, clip: StoredClip) -> tuple[list[TimedFrame], Counter[str]]:
    """Return the usable ones of a clip's candidate frames, and count the others by reason. No image is read."""
    indices = range(clip.num_frames)
    probes = sorted({*indices[:: max(1, len(indices) // _NUM_INTERVALS)], indices[-1]})
    interval = float(np.median(np.diff(_times(snapshot, clip, probes)) / np.diff(probes))) if len(probes) > 1 else 0.0
    step = max(1, min(round(_STEP_SECONDS / (interval or 1)), (len(indices) - 1) // 2))
    stride = max(step, min_stride)
    # The ends of a clip can not be confirmed from both sides.
    candidates = indices[step:-step:stride] or indices[:1]
    needed = sorted({near for index in candidates for near in (index - step, index, index + step) if near in indices})
    masks = RunLengthIds()
    rows = {index: row for row, index in enumerate(needed)}
    seen = dict[int, dict[int, Seen]]()
    for index, ids in zip(needed, map(small, read_objects(snapshot, clip, frames=needed)), strict=True):
        masks.append(ids)
        seen[index] = measure(ids, None)
    kept = list[int]()
    left_out = Counter[str]()
    in_view = _frames_with_whole_objects(seen)
    for index in candidates:
        if not seen[index]:
            left_out["empty"] += 1
        elif is_doubtful(*(seen.get(near, seen[index]) for near in (index - step, index, index + step))):
            left_out["doubtful"] += 1
        elif index not in in_view:
            left_out["cut off"] += 1
        elif kept and iou(masks[rows[index]] > 0, masks[rows[kept[-1]]] > 0) > _DUPLICATE_IOU:
            left_out["repetitive"] += 1
        else:
            kept.append(index)
    return [TimedFrame(clip, index, index * interval) for index in kept], left_out


def _times(snapshot: DatasetSnapshot, clip: StoredClip, indices: list[int]) -> list[float]:
    return [row["time_seconds"] for row in read_rows(snapshot.frames, clip, ["time_seconds"], frames=indices)]


def with_stored_times(snapshot: DatasetSnapshot, frames: Sequence[TimedFrame]) -> list[TimedFrame]:
    """Replace the estimated times of ascending frames of one clip. On an object store, each takes a request."""
    times = _times(snapshot, frames[0].clip, [frame.index for frame in frames])
    return [replace(frame, seconds=seconds) for frame, seconds in zip(frames, times, strict=True)]


def _frames_with_whole_objects(seen: Mapping[int, Mapping[int, Seen]]) -> set[int]:
    """Return the frames that show most of some object, judged by its area before and after it touches the border."""
    tracks = defaultdict[int, dict[int, Seen]](dict)
    for index, objects in seen.items():
        for number, each in objects.items():
            tracks[number][index] = each
    frames = set[int]()
    for track in tracks.values():
        areas = np.array([each.share for each in track.values()])
        indices = np.array(list(track))
        is_inside = np.array([not each.at_border for each in track.values()])
        whole = np.interp(indices, indices[is_inside], areas[is_inside]) if is_inside.any() else np.median(areas)
        frames.update(indices[areas >= _MIN_IN_VIEW * whole].tolist())
    return frames


def is_doubtful(before: Mapping[int, Seen], now: Mapping[int, Seen], after: Mapping[int, Seen]) -> bool:
    """Return whether an object is in pieces, or appears, vanishes or changes its area abruptly.

    An area that grows or shrinks by the same factor in both steps shows perspective, and no error.
    At the frame's border, where objects enter and leave, the area only has to lie between those before and after.
    """
    for number in {*before, *now, *after}:
        track = [frame.get(number) for frame in (before, now, after)]
        first, area, last = (each.share if each else 0.0 for each in track)
        lower, upper = sorted((first, last), reverse=not any(each.at_border for each in track if each))
        is_steady = first * last / _MAX_UNSTEADINESS < area**2 < first * last * _MAX_UNSTEADINESS
        if not is_steady and not lower / _MAX_AREA_RATIO <= area <= upper * _MAX_AREA_RATIO:
            return True
    return any(each.whole < _MIN_WHOLE for each in now.values())


def within_budget(clips: Sequence[Sequence[TimedFrame]], max_frames: int) -> list[TimedFrame]:
    """Return evenly spaced frames, equally many of each clip; what a short clip does not use goes to the others."""
    chosen = list[TimedFrame]()
    ordered = sorted(filter(None, clips), key=lambda frames: (len(frames), frames[0].clip.key))
    for done, frames in enumerate(ordered):
        count = min(len(frames), (max_frames - len(chosen)) // (len(ordered) - done))
        chosen += [frames[(2 * place + 1) * len(frames) // (2 * count)] for place in range(count)]
    return chosen


def split_frames(frames: Sequence[TimedFrame], copies: Iterable[tuple[str, str]] = ()) -> tuple[str, Splits]:
    """Split by ``video`` if that leaves half of the frames for training, else by ``time``. A split may be empty.

    ``copies`` has pairs of video ids that are near-duplicates. They share a split; a split by time keeps only one.
    """
    groups = DisjointSet(frame.clip.video_id for frame in frames)
    for copy, original in copies:
        groups.add(copy)
        groups.add(original)
        groups.merge(copy, original)
    videos = defaultdict[str, list[TimedFrame]](list)
    for frame in sorted(frames, key=lambda frame: (frame.clip.key, frame.index)):
        videos[groups[frame.clip.video_id]].append(frame)
    by_video: Splits = {name: [] for name in SPLITS}
    by_time: Splits = {name: [] for name in SPLITS}
    for video in videos.values():
        unfilled = [name for name in SPLITS[1:] if len(by_video[name]) < _HELD_OUT * len(frames)]
        by_video[unfilled[0] if unfilled and 3 * len(video) <= len(frames) else "train"] += video
        for name, part in _split_by_time([f for f in video if f.clip.video_id == video[0].clip.video_id]).items():
            by_time[name] += part
    is_balanced = bool(by_video["test"]) and 2 * len(by_video["train"]) >= len(frames)
    return ("video", by_video) if is_balanced or not by_time["test"] else ("time", by_time)


def _split_by_time(video: list[TimedFrame]) -> Splits:
    """Hold out the end of a video, with a gap before each split. A video that is too short is all for training."""
    count = ceil(_HELD_OUT * len(video))
    gap = min(_GAP_SECONDS, _HELD_OUT * abs(video[-1].seconds - video[0].seconds))
    rest = video
    splits = {}
    for name in ("test", "valid"):
        splits[name] = rest[-count:]
        first = splits[name][0]
        rest = [each for each in rest[:-count] if each.clip is not first.clip or each.seconds + gap <= first.seconds]
        if not rest:
            return {"train": video}
    return {"train": rest, **splits}
