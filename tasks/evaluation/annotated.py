"""Scores boxes against a user's own labels, in any format of ``tasks/annotations``, on the labelled frames only."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

from model.metrics.detection import BoxCounts
from tasks.annotations.folder import EXPECTED, read_label_folder
from tasks.annotations.ingest import known_footage
from tasks.annotations.matching import Catalogue, Problems, match_frames
from tasks.annotations.pictures import MIN_IOU, errors_picture
from tasks.base.errors import DatasetError, FootageError, InputError, describe_all
from tasks.base.text import plural
from tasks.dataset.annotations import Annotation, match_annotations
from tasks.evaluation.benchmarks.files import choose_sequences, count_frames, frame_size
from tasks.evaluation.benchmarks.types import ObjectSummary
from tasks.footage.discovery import clip_names
from tasks.footage.frames import DecodeOptions, iterate_frames
from tasks.footage.search import FootageItem
from tasks.segmentation.objects import OBJECT_FOLDER, read_ids, read_objects
from tasks.visualisation.pages import jpeg_data_uri

_NUM_PICTURED = 3  # of each clip
_MAX_PICTURES = 60
_PICTURE_SIDE_PX = 960


class _Picture(NamedTuple):
    num_errors: int
    title: str
    uri: str


class _Compared(NamedTuple):
    counts: BoxCounts
    kinds: Counter[bool]
    """Whether each found object with a labelled kind has got it."""
    pictures: list[_Picture]


class LabelledFootage:
    """The clips and photos that a folder of labels refers to. They lie among the labels, or in ``sources``."""

    def __init__(self, root: str, names: Sequence[str] | None, sources: Sequence[str] = ()) -> None:
        """Raises DatasetError if no label fits any footage."""
        labels = read_label_folder(root)
        problems = Problems(labels.problems)
        matched = match_frames(labels.frames, Catalogue(labels, known_footage(sources)), problems)
        items = {item: frames for item, frames in matched.items() if isinstance(item, FootageItem)}
        unique = clip_names(item.uri for item in items)
        self._frames = dict[str, dict[int, tuple[Annotation, ...]]]()
        self.footage = dict[str, FootageItem]()
        by_name = {unique[item.uri]: item for item in items}
        for name in choose_sequences("labels", root, by_name, names) if by_name else ():
            item = by_name[name]
            for frame, listed in items[item].items():
                try:
                    if name not in self.footage:
                        size, count = frame_size(item), count_frames(item)
                        self.footage[name] = replace(item, clip=name)
                    if frame >= count:
                        raise InputError(f"{name} has {plural(count, 'frame')}: expected the labels of this footage")
                    objects = listed.fitted(size)
                    self._frames.setdefault(name, {})[frame] = objects
                except (InputError, FootageError) as error:
                    problems.add(listed, error)
        self.footage = {name: self.footage[name] for name in self._frames}
        self._notes = tuple(f"not scored: {each}" for each in problems.sentences())
        if not self.footage:
            cause = describe_all(problems.sentences()) or f"expected {EXPECTED}"
            raise DatasetError(f"no usable label in {root}: {cause}. --footage names videos that lie elsewhere")
        num_frames = sum(map(len, self._frames.values()))
        self.coverage = f"{plural(num_frames, 'labelled frame')} of {plural(len(self.footage), 'clip')}"

    def compare(self, name: str, result: Path) -> _Compared:
        """Match the objects that ``segment`` found with the labelled ones, and draw the worst frames."""
        labelled = self._frames[name]
        found_kinds = {each.id: each.kind for each in read_objects(result)}
        counts = dict[int, BoxCounts]()
        kinds = Counter[bool]()
        for frame, objects in labelled.items():
            numbers, match = match_annotations(objects, read_ids(result / OBJECT_FOLDER / f"{frame:05d}.png"))
            counts[frame] = match.counts()
            for number, partner, iou in zip(numbers, match.partner, match.iou, strict=True):
                if iou >= MIN_IOU and found_kinds[number] and (kind := objects[partner].kind):
                    kinds[found_kinds[number] == kind] += 1
        worst = sorted(counts, key=lambda frame: -counts[frame].num_errors())[:_NUM_PICTURED]
        pictures = []
        with closing(iterate_frames(self.footage[name], DecodeOptions(max_side=_PICTURE_SIDE_PX))) as frames:
            for each in (each for each in frames if each.index in worst):
                ids = read_ids(result / OBJECT_FOLDER / f"{each.index:05d}.png")
                picture = errors_picture(each.image, labelled[each.index], ids)
                uri = jpeg_data_uri(picture, height=len(picture))
                pictures.append(_Picture(counts[each.index].num_errors(), f"{name}, frame {each.index}", uri))
                if len(pictures) == len(worst):
                    break
        return _Compared(sum(counts.values(), BoxCounts()), kinds, pictures)

    def summarise(self, compared: Mapping[str, _Compared]) -> ObjectSummary:
        """Pool the boxes of all clips."""
        rows = [
            {"sequence": name, "frames": len(self._frames[name]), **_scores(each.counts, each.kinds)}
            for name, each in compared.items()
        ]
        counts = sum((each.counts for each in compared.values()), BoxCounts())
        kinds = sum((each.kinds for each in compared.values()), Counter[bool]())
        pictures = sorted((it for each in compared.values() for it in each.pictures), key=lambda it: -it.num_errors)
        errors = {each.title: each.uri for each in pictures[:_MAX_PICTURES]}
        return ObjectSummary(rows=rows, averages=_scores(counts, kinds), notes=self._notes, errors=errors)


def _scores(counts: BoxCounts, kinds: Counter[bool]) -> dict[str, float]:
    scores = {"F1": counts.f1(), "precision": counts.precision(), "recall": counts.recall()}
    scores |= {f"F1 at IoU {iou}": counts.f1(iou) for iou in (0.3, 0.7)}
    return scores | ({"right kinds": kinds[True] / kinds.total()} if kinds else {})
