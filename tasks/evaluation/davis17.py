"""The unsupervised task of DAVIS2017: J and F of every annotated object.

Predicted and annotated objects are matched one to one over the whole sequence (Hungarian algorithm), and J and F of the
pairs are averaged over all objects of all sequences. Void pixels are ignored. These are the scores of the public
davis2017-evaluation tool, written from its definitions.

That tool assumes that a sequence's objects are numbered from 1 to the highest id in the first frame. Where annotations
break this assumption, the objects that occur in any frame are scored, and a note says so.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

import numpy as np
import torch
from jaxtyping import Bool, Int, Integer, UInt8
from scipy.optimize import linear_sum_assignment

from model.masks.ids import MAX_ID
from model.metrics.video import SequenceStatistics, boundary_accuracy, region_similarity, statistics
from tasks.base.errors import DatasetError, InputError
from tasks.base.text import decode_text, plural
from tasks.decoding.annotations import COLOUR_IDS, WHITE, Labels, decode_labels
from tasks.evaluation.benchmarks.files import (
    choose_sequences,
    frame_size,
    is_folder,
    paired_folders,
    require_size,
    shortened,
)
from tasks.evaluation.benchmarks.types import MaskFiles, ObjectSummary
from tasks.footage.files import open_footage
from tasks.segmentation.objects import read_clip_ids, read_objects
from tasks.storage.location import location

MAX_PROPOSALS = 20
"""Predicted objects per sequence; if there are more, the most confident ones are scored."""

_LAYOUT = "JPEGImages/480p/<sequence>/*.jpg and Annotations_unsupervised/480p/<sequence>/*.png"


class Davis17:
    """Sequences in the layout of DAVIS2017; by default those of the validation split, if its list is present."""

    def __init__(self, root: str, names: Sequence[str] | None) -> None:
        """Find the sequences and validate all their annotations.

        Raises:
            ConfigError: A name is unknown.
            DatasetError: Folders, masks or objects are missing.
            FootageError: A mask is unreadable, ambiguous or of the wrong size.
        """
        places = [f"{root}/{folder}/480p" for folder in ("Annotations_unsupervised", "Annotations")]
        masks = next((place for place in places if is_folder(place)), places[0])
        found = paired_folders(f"{root}/JPEGImages/480p", masks, _LAYOUT)
        split = location(f"{root}/ImageSets/2017/val.txt")
        listed = decode_text(split.read_bytes(), split.uri).split() if split.exists() else []
        chosen = choose_sequences("davis17", root, found, names, listed)
        self.footage = {name: found[name].footage for name in chosen}
        self.coverage = (
            f"{len(chosen)} of {plural(len(listed), 'sequence')}" if listed else plural(len(chosen), "sequence")
        )
        if incomplete := [name for name in chosen if None in found[name].annotations]:
            raise DatasetError(
                f"{', '.join(incomplete)}: frames without a mask; expected one for each, as in {_LAYOUT}"
            )
        self._annotations = {name: list(filter(None, found[name].annotations)) for name in chosen}
        self._notes = tuple(note for name in chosen for note in self._check(name))

    def _check(self, name: str) -> Iterator[str]:
        """Validate the annotations of a sequence; yield a note for each departure from the official tool."""
        size = frame_size(self.footage[name])
        by_frame = []
        for files in self._annotations[name]:
            labels = _read(files)
            require_size(files.addresses[0], labels.shape, size)
            by_frame.append(_object_ids(labels))
        ids = sorted({number for frame in by_frame for number in frame})
        if not ids:
            raise DatasetError(
                f"{name}: no object in any mask; expected object ids from 1, or a colour for each object "
                "(black and white masks are for --benchmark davis16)"
            )
        if ids[-1] >= COLOUR_IDS:
            yield f"{name}: the masks are coloured, so objects are numbered in the order of their colours"
            return
        expected = range(1, max(by_frame[0], default=0) + 1)
        if absent := sorted(set(expected) - set(ids)):
            yield f"{name}: ids that no mask has get no score, unlike in the official tool: {shortened(absent)}"
        if late := [number for number in ids if number not in expected]:
            yield f"{name}: ids that first appear later are scored, unlike in the official tool: {shortened(late)}"

    def compare(self, name: str, result: Path) -> tuple[ObjectScore, ...]:
        """Score the objects that ``segment`` found in a sequence."""
        best = sorted(read_objects(result), key=lambda each: -(each.confidence or 0))[:MAX_PROPOSALS]
        numbers = np.zeros(MAX_ID + 1, np.uint8)
        numbers[[each.id for each in best]] = np.arange(1, len(best) + 1)
        annotated = np.stack([_read(files) for files in self._annotations[name]])
        return score_objects(np.stack([numbers[ids] for ids in read_clip_ids(result)]), annotated)

    def summarise(self, compared: Mapping[str, tuple[ObjectScore, ...]]) -> ObjectSummary:
        """Average over all objects, whichever sequence they are in."""
        scores = [score for each in compared.values() for score in each]
        mean = {
            f"{measure}-{statistic}": float(np.mean([getattr(getattr(score, measure), statistic) for score in scores]))
            for measure in ("J", "F")
            for statistic in ("mean", "recall", "decay")
        }
        rows = [
            {"sequence": name, "object": score.annotated, "J&F": score.mean, "J": score.J.mean, "F": score.F.mean}
            for name, each in compared.items()
            for score in each
        ]
        averages = {"J&F": (mean["J-mean"] + mean["F-mean"]) / 2, **mean}
        return ObjectSummary(rows=rows, averages=averages, notes=self._notes)


@dataclass(frozen=True, kw_only=True)
class ObjectScore:
    """Scores of one annotated object against its matched prediction, over all frames of the sequence."""

    annotated: int
    J: SequenceStatistics
    F: SequenceStatistics

    @property
    def mean(self) -> float:
        """J&F."""
        return (self.J.mean + self.F.mean) / 2


def score_objects(found: UInt8[np.ndarray, "t h w"], annotated: Int[np.ndarray, "t h w"]) -> tuple[ObjectScore, ...]:
    """Match predicted to annotated objects and score the pairs; ``WHITE`` in the annotations is void.

    Raises:
        InputError: There are more than ``MAX_PROPOSALS`` predicted objects, or the shapes differ.
    """
    if found.shape != annotated.shape:
        raise InputError(f"objects {found.shape} and annotations {annotated.shape}: expected equal frames and sizes")
    if found.max(initial=0) > MAX_PROPOSALS:
        raise InputError(f"an object has the id {found.max()}: expected {MAX_PROPOSALS} at most")
    objects = _object_ids(annotated)
    proposals = range(1, max(int(found.max(initial=0)), len(objects)) + 1)  # padded with empty ones
    J, F = np.zeros((2, len(proposals), len(objects), len(found)))
    for time, (ids, truth) in enumerate(zip(found, annotated, strict=True)):
        masks = _separate(np.where(truth == WHITE, 0, ids), proposals)
        for column, mask in enumerate(_separate(truth, objects)):
            J[:, column, time] = region_similarity(masks, mask.expand(masks.shape))
            F[:, column, time] = boundary_accuracy(masks, mask.expand(masks.shape))
    matches = linear_sum_assignment(-(J.mean(2) + F.mean(2)).T)[1].tolist()
    return tuple(
        ObjectScore(
            annotated=objects[column] if objects[-1] < COLOUR_IDS else column + 1,
            J=statistics(J[match, column].tolist()),
            F=statistics(F[match, column].tolist()),
        )
        for column, match in enumerate(matches)
    )


def _object_ids(labels: Labels) -> list[int]:
    return list(map(int, np.unique(labels[labels > 0])))


def _separate(ids: Integer[np.ndarray, "h w"], wanted: Sequence[int]) -> Bool[torch.Tensor, "n h w"]:
    return torch.from_numpy(ids == np.array(wanted)[:, None, None])


def _read(files: MaskFiles) -> Labels:
    first, *others = files.addresses
    if others:
        raise DatasetError(f"{first} and {others[0]} annotate the same frame; expected one file with all object ids")
    with open_footage(first) as file:
        return decode_labels(file.read(), first)
