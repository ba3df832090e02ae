"""Class-agnostic YouTube-VIS: average precision (AP) of predicted tracks.

A predicted track is a true positive if its spatio-temporal IoU with an unmatched annotated track reaches a threshold.
AP is averaged over ten thresholds, as in COCO.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import numpy as np
from jaxtyping import Bool, Float

from model.masks.shapes import Ids
from tasks.base.documents import read_json
from tasks.base.errors import DatasetError
from tasks.base.text import plural
from tasks.decoding.annotations import decode_coco_mask
from tasks.evaluation.benchmarks.files import choose_sequences, frame_size, require_folder, require_size, shortened
from tasks.evaluation.benchmarks.types import ObjectSummary
from tasks.footage.files import base_name, list_folder
from tasks.footage.search import FootageItem
from tasks.segmentation.objects import read_clip_ids, read_objects
from tasks.storage.location import location

THRESHOLDS = tuple(np.linspace(0.5, 0.95, 10).round(2).tolist())
_RECALLS = np.linspace(0, 1, 101)
_MAX_ANNOTATION_BYTES = 1 << 30


@dataclass(frozen=True, kw_only=True)
class _Video:
    """An annotated video.

    Attributes:
        size: Rows and columns.
        positions: Index of each annotated frame in the video's folder, which may hold more frames.
        tracks: COCO segmentation of each track in each annotated frame.
    """

    footage: FootageItem
    size: tuple[int, int]
    positions: list[int]
    tracks: list[list[Any]]

    def masks(self, time: int) -> Bool[np.ndarray, "m h w"]:
        """Decode the masks of all tracks in one annotated frame."""
        masks = [
            decode_coco_mask(track[time], self.size, f"video {self.footage.clip}, track {number}, frame {time}")
            for number, track in enumerate(self.tracks, 1)
        ]
        return np.array(masks, bool).reshape(len(masks), *self.size)


class YouTubeVis:
    """Videos in the layout of YouTube-VIS: ``JPEGImages/<video>/*.jpg`` with ``instances.json`` or ``<root>.json``."""

    def __init__(self, root: str, names: Sequence[str] | None) -> None:
        """Find the videos and validate all their annotations.

        Raises:
            ConfigError: A name is unknown.
            DatasetError: The JSON is missing or malformed, or frames are missing.
            FootageError: A mask is malformed or of the wrong size.
        """
        places = [location(address) for address in (f"{root}/instances.json", f"{root}.json")]
        file = next((place for place in places if place.exists()), None)
        if file is None:
            raise DatasetError(f"no annotations at {' or '.join(place.uri for place in places)}")
        try:
            document = read_json(file, _MAX_ANNOTATION_BYTES)
            videos = {video["file_names"][0].rpartition("/")[0]: video for video in document["videos"]}
            tracks: dict[Any, list[Any]] = {video["id"]: [] for video in document["videos"]}
            for track in document.get("annotations") or ():
                tracks.get(track["video_id"], []).append(list(track["segmentations"]))
            sizes = {name: (int(video["height"]), int(video["width"])) for name, video in videos.items()}
        except (ValueError, LookupError, TypeError, AttributeError) as error:
            raise DatasetError(
                f"{file.uri} is not in the YouTube-VIS format ({type(error).__name__}: {error}); expected videos with "
                "id, height, width and file_names, and annotations with video_id and segmentations"
            ) from error
        if not videos:
            raise DatasetError(f"{file.uri} lists no videos")
        self._videos = {
            name: _open_video(root, name, videos[name]["file_names"], sizes[name], tracks[videos[name]["id"]])
            for name in choose_sequences("ytvis", root, videos, names)
        }
        self.footage = {name: video.footage for name, video in self._videos.items()}
        self.coverage = f"{len(self._videos)} of {plural(len(videos), 'video')}"

    def compare(self, name: str, result: Path) -> TrackOverlaps:
        """Compare the tracks that ``segment`` found in a video with the annotated ones."""
        video = self._videos[name]
        return compare_tracks(
            (ids for position, ids in enumerate(read_clip_ids(result)) if position in video.positions),
            map(video.masks, np.argsort(video.positions).tolist()),
            {each.id: each.confidence or 0.0 for each in read_objects(result)},
        )

    def summarise(self, compared: Mapping[str, TrackOverlaps]) -> ObjectSummary:
        """Return AP over all videos, and the IoU of the best prediction for each annotated track."""
        precision = {threshold: average_precision(list(compared.values()), threshold) for threshold in THRESHOLDS}
        rows = [
            {"sequence": name, "object": number, "best IoU": float(best)}
            for name, each in compared.items()
            for number, best in enumerate(each.overlaps.max(0, initial=0), 1)
        ]
        averages = {"AP": float(np.mean(list(precision.values()))), "AP50": precision[0.5], "AP75": precision[0.75]}
        bare = shortened([name for name, video in self._videos.items() if not video.tracks])
        effect = "every prediction there is a false positive" if rows else "AP is undefined without any"
        return ObjectSummary(
            rows=rows, averages=averages, notes=(f"{bare}: no annotated tracks; {effect}",) if bare else ()
        )


def _open_video(root: str, name: str, files: Sequence[str], size: tuple[int, int], tracks: list[list[Any]]) -> _Video:
    """Pair the frames that the JSON lists with those in the folder, and decode every mask once to validate it."""
    folder = location(require_folder(f"{root}/JPEGImages/{name}", "JPEGImages/<video>/*.jpg")).uri
    positions = {f"{name}/{base_name(uri)}".lstrip("/"): index for index, uri in enumerate(list_folder(folder).images)}
    if missing := [file for file in files if file not in positions]:
        raise DatasetError(f"{shortened(missing)}: annotated, but not in {root}/JPEGImages; copy the missing frames")
    for number, track in enumerate(tracks, 1):
        if len(track) != len(files):
            raise DatasetError(
                f"video {name}, track {number} has {plural(len(track), 'segmentation')} for "
                f"{plural(len(files), 'frame')}; expected one for each frame, null where the object is absent"
            )
    footage = FootageItem(uri=folder, clip=name, kind="frames")
    require_size(f"the annotation of video {name}", size, frame_size(footage))
    video = _Video(footage=footage, size=size, positions=[positions[file] for file in files], tracks=tracks)
    for time in range(len(files)):
        video.masks(time)
    return video


@dataclass(frozen=True, kw_only=True, eq=False)
class TrackOverlaps:
    """Confidence of each predicted track of a video, and its IoU with each annotated track."""

    confidence: Float[np.ndarray, " n"]
    overlaps: Float[np.ndarray, "n m"]


def compare_tracks(
    found: Iterable[Ids],
    annotated: Iterable[Bool[np.ndarray, "m h w"]],
    confidence: Mapping[int, float],
) -> TrackOverlaps:
    """Accumulate the IoU of all pairs of tracks frame by frame; ``confidence`` maps predicted ids to scores."""
    ids = np.array(list(confidence), int)
    common: Any = 0
    either: Any = 0
    for frame, truth in zip(found, annotated, strict=True):
        areas = np.bincount(frame.ravel(), minlength=ids.max(initial=0) + 1)
        by_object = [np.bincount(frame[mask], minlength=len(areas))[ids] for mask in truth]
        shared = np.reshape(by_object, (len(truth), len(ids))).T
        common = common + shared
        either = either + areas[ids, None] + truth.sum((1, 2)) - shared
    return TrackOverlaps(confidence=np.array(list(confidence.values())), overlaps=common / np.maximum(either, 1))


def average_precision(videos: Sequence[TrackOverlaps], threshold: float) -> float:
    """Return the average precision over all videos; NaN where nothing is annotated."""
    num_annotated = sum(video.overlaps.shape[1] for video in videos)
    if not num_annotated:
        return float("nan")
    order = np.argsort(-np.concatenate([video.confidence for video in videos]), kind="stable")
    hits = np.cumsum(np.concatenate([_true_positives(video, threshold) for video in videos])[order])
    precision = hits / np.arange(1, len(hits) + 1)
    recall = hits / num_annotated
    best_from_here = np.maximum.accumulate(precision[::-1])[::-1]
    return float(np.append(best_from_here, 0.0)[np.searchsorted(recall, _RECALLS)].mean())


def _true_positives(video: TrackOverlaps, threshold: float) -> Bool[np.ndarray, " n"]:
    """Match greedily: in order of confidence, each prediction takes the unmatched annotation of highest IoU."""
    right = np.zeros(len(video.confidence), bool)
    free = video.overlaps.copy()
    for number in np.argsort(-video.confidence, kind="stable") if free.shape[1] else ():
        if free[number].max() >= threshold:
            right[number] = True
            free[:, free[number].argmax()] = -1
    return right
