"""MOTChallenge: HOTA, DetA, AssA, IDF1 and MOTA of the tracks' boxes, equal to TrackEval's for ``mot.txt``.

Rows of ``gt.txt`` are ``frame, id, left, top, width, height, mark``; frames and pixels count from 1, and rows with mark
0 are not scored. MOT16, MOT17 and MOT20 add a class and a visibility: only pedestrians are scored, and predictions that
match a distractor, such as a reflection, are dropped. MOT15 adds three world coordinates, which are not used.
An export of CVAT names its own classes, all of which are scored.

A frame without a row is unknown, and is not scored. Only in the benchmark's own layout, with ``seqinfo.ini`` and rows
for most frames, does it count as empty.
"""

from __future__ import annotations

import configparser
import operator
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import reduce
from pathlib import Path

import numpy as np
from jaxtyping import Bool, Float, Int

from model.metrics.tracking import FrameOverlaps, TrackingCounts, box_iou, count_tracking, match_boxes
from model.video.tracking.steady_boxes import PixelBoxes, steady_boxes
from tasks.annotations.mot import CLASS_NAMES_FILE, COLUMNS, classes_in, parse_table
from tasks.base.errors import DatasetError
from tasks.base.text import decode_text, plural
from tasks.evaluation.benchmarks.files import (
    choose_sequences,
    count_frames,
    frame_size,
    is_folder,
    require_folder,
    require_size,
    shortened,
    subfolders,
)
from tasks.evaluation.benchmarks.types import ObjectSummary
from tasks.footage.files import base_name, list_folder
from tasks.footage.frames import probe
from tasks.footage.search import FootageItem
from tasks.segmentation.objects import object_boxes, read_clip_ids, read_measures
from tasks.storage.location import Location, location

_LAYOUT = "<sequence>/gt/gt.txt with <sequence>/img1/*.jpg, or <sequence>/gt.txt with one video"
_PEDESTRIAN = 1
_NUM_CLASSES = 13
_DISTRACTORS = (2, 7, 8, 12)  # person on a vehicle, static person, distractor, reflection
_MOT20_DISTRACTORS = (*_DISTRACTORS, 6)  # also non-motorised vehicles


@dataclass(frozen=True, kw_only=True)
class AnnotatedBoxes:
    """The rows of a ``gt.txt``. ``frames`` count from 0, and ``boxes`` are left, top, width and height as written."""

    frames: Int[np.ndarray, " n"]
    ids: Int[np.ndarray, " n"]
    boxes: Float[np.ndarray, "n 4"]
    is_scored: Bool[np.ndarray, " n"]
    is_distractor: Bool[np.ndarray, " n"]
    notes: tuple[str, ...]
    is_sparse: bool = False
    """Whether only the frames that have a row are scored."""


class MotChallenge:
    """Sequences in the layout of MOTChallenge. The root is a split, the folder above ``train``, or one sequence."""

    def __init__(self, root: str, names: Sequence[str] | None) -> None:
        """Find the sequences and validate all their annotations.

        Raises:
            ConfigError: A name is unknown.
            DatasetError: Footage or annotations are missing, malformed, or differ in length.
            FootageError: The footage is unreadable, or does not have the size that ``seqinfo.ini`` states.
        """
        folders = _sequence_folders(root)
        self.footage = dict[str, FootageItem]()
        self._annotations = dict[str, AnnotatedBoxes]()
        for name in choose_sequences("mot", root, folders, names):
            self.footage[name], self._annotations[name] = _open_sequence(name, location(folders[name]))
        self.coverage = f"{len(self.footage)} of {plural(len(folders), 'sequence')}"

    def compare(self, name: str, result: Path) -> TrackingCounts:
        """Match the tracks that ``segment`` found in a sequence with the annotated ones."""
        measures = read_measures(result)
        assert measures, "segment has just written them"
        boxes = steady_boxes(map(object_boxes, read_clip_ids(result)), measures[0])
        return count_tracking(list(frame_overlaps(self._annotations[name], boxes)))

    def summarise(self, compared: Mapping[str, TrackingCounts]) -> ObjectSummary:
        """Pool the boxes of all sequences, as in TrackEval's row ``COMBINED``."""
        notes: dict[str, list[str]] = {}
        for name in compared:
            for note in self._annotations[name].notes:
                notes.setdefault(note, []).append(name)
        return ObjectSummary(
            rows=[{"sequence": name, **counts.scores()} for name, counts in compared.items()],
            averages=reduce(operator.add, compared.values()).scores(),
            notes=tuple(f"{shortened(names)}: {note}" for note, names in notes.items()),
        )


def frame_overlaps(annotated: AnnotatedBoxes, predicted: Iterable[PixelBoxes]) -> Iterator[FrameOverlaps]:
    """Yield the scored boxes of each frame, without the predictions that match a distractor."""
    for frame, found in enumerate(predicted):
        rows = np.flatnonzero(annotated.frames == frame)
        if annotated.is_sparse and not len(rows):
            continue
        boxes = [(left + 1, top + 1, width, height) for left, top, width, height in found.values()]
        iou = box_iou(annotated.boxes[rows], np.array(boxes, float).reshape(-1, 4))
        matched_rows, matched_columns = match_boxes(iou)
        kept = np.delete(np.arange(len(boxes)), matched_columns[annotated.is_distractor[rows[matched_rows]]])
        scored = annotated.is_scored[rows]
        yield FrameOverlaps(annotated.ids[rows[scored]], np.array(list(found), int)[kept], iou[scored][:, kept])


def parse_boxes(text: str, file: str, *, is_mot20: bool = False, has_own_classes: bool = False) -> AnnotatedBoxes:
    """Parse the ``gt.txt`` named ``file``. Raises DatasetError if it is malformed or has no row to score."""
    table = parse_table(text, file)
    frames = table[:, 0].astype(int)
    ids = table[:, 1].astype(int)
    marks = table[:, 6]
    pairs, counts = np.unique(np.stack([frames, ids], 1), axis=0, return_counts=True)
    if (counts > 1).any():
        frame, number = pairs[counts.argmax()]
        raise DatasetError(f"{file}: frame {frame} has the id {number} more than once; expected one box for each id")
    listed = None if has_own_classes else classes_in(table)
    classes = np.full(len(table), _PEDESTRIAN) if listed is None else listed
    if unknown := sorted(set(classes.tolist()) - set(range(1, _NUM_CLASSES + 1))):
        raise DatasetError(
            f"{file} has the class {unknown[0]:g} in column 8; expected MOTChallenge's classes from 1 (pedestrian) to "
            f"{_NUM_CLASSES}, a {CLASS_NAMES_FILE} with the names of your own beside it, or only the columns {COLUMNS}"
        )
    is_scored = (np.trunc(marks) != 0) & (classes == _PEDESTRIAN)
    if not is_scored.any():
        raise DatasetError(f"{file} has no box to score; expected rows with 1 in column 7, and in column 8 if a class")
    fractional = (marks != 0) & (np.trunc(marks) == 0)
    notes = {
        "only pedestrians are scored, and predictions that match a distractor are dropped": listed is not None,
        "rows with a fraction in column 7 are not scored, as in TrackEval; write 1 there": fractional.any(),
    }
    return AnnotatedBoxes(
        frames=frames - 1,
        ids=ids,
        boxes=table[:, 2:6],
        is_scored=is_scored,
        is_distractor=np.isin(classes, _MOT20_DISTRACTORS if is_mot20 else _DISTRACTORS),
        notes=tuple(note for note, applies in notes.items() if applies),
    )


def _annotation_file(folder: Location) -> Location | None:
    return next((file for file in (folder / "gt/gt.txt", folder / "gt.txt") if file.exists()), None)


def _sequence_folders(root: str) -> dict[str, str]:
    """Return all sequences by name, also those without annotations, so that none is left out unnoticed."""
    if _annotation_file(location(require_folder(root, _LAYOUT))):
        return {base_name(root): root}
    folders = subfolders(f"{root}/train" if is_folder(f"{root}/train") else root)
    if not any(_annotation_file(location(folder)) for folder in folders.values()):
        raise DatasetError(f"no annotated sequence in {root}; expected {_LAYOUT} (MOTChallenge's test split has none)")
    return {name: folder for name, folder in folders.items() if name != "seqmaps"}


def _open_sequence(name: str, folder: Location) -> tuple[FootageItem, AnnotatedBoxes]:
    info = _read_info(folder / "seqinfo.ini")
    file = _annotation_file(folder)
    images = folder / info.get("imdir", "img1")
    videos = list_folder(folder.uri).videos
    if file is None or not (is_folder(images.uri) or len(videos) == 1):
        raise DatasetError(
            f"{folder.uri} has no {'footage' if file else 'gt.txt'}; expected {_LAYOUT}, or name the other sequences"
        )
    footage = (
        FootageItem(uri=images.uri, clip=name, kind="frames")
        if is_folder(images.uri)
        else FootageItem(uri=videos[0], clip=name, kind="video")
    )
    is_mot20 = info.get("name", name).upper().startswith("MOT20")
    text = decode_text(file.read_bytes(), file.uri)
    annotated = parse_boxes(
        text, file.uri, is_mot20=is_mot20, has_own_classes=(file.parent / CLASS_NAMES_FILE).exists()
    )
    if "imheight" in info and "imwidth" in info:
        require_size(f"{folder.uri}/seqinfo.ini", (int(info["imheight"]), int(info["imwidth"])), frame_size(footage))
    num_frames = count_frames(footage) if footage.kind == "video" else probe(footage).num_frames or 0
    stated = int(info.get("seqlength", num_frames))
    last = int(annotated.frames.max()) + 1
    if stated != num_frames or last > num_frames:
        source = f"gt.txt annotates frame {last}" if last > num_frames else f"seqinfo.ini states {stated}"
        raise DatasetError(f"{footage.uri} has {plural(num_frames, 'frame')}, but {source}; expected all its frames")
    num_labelled = len(np.unique(annotated.frames))
    if num_labelled == num_frames or (info and 2 * num_labelled >= num_frames):
        return footage, annotated
    note = f"only the {num_labelled} of {num_frames} frames that have a row are scored"
    return footage, replace(annotated, notes=(*annotated.notes, note), is_sparse=True)


def _read_info(file: Location) -> dict[str, str]:
    """Return the entries of ``seqinfo.ini`` with keys in lower case, or none if there is no such file."""
    if not file.exists():
        return {}
    parser = configparser.ConfigParser(interpolation=None)
    try:
        parser.read_string(decode_text(file.read_bytes(), file.uri))
        for key in ("seqlength", "imwidth", "imheight"):
            parser.getint("Sequence", key, fallback=0)
        return dict(parser.items("Sequence"))
    except (configparser.Error, ValueError) as error:
        raise DatasetError(
            f"{file.uri} is malformed ({str(error).splitlines()[0]}); expected a section [Sequence] with whole numbers "
            "for seqLength, imWidth and imHeight"
        ) from error
