"""The objects of a clip as they were predicted, to which its corrections refer.

Saving overwrites them in ``result.json``, so a copy is kept. If the clip is segmented again, their ids are matched with
the new ones, so that the corrections can be replayed.
"""

from __future__ import annotations

import io
import json
import zipfile
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import asdict, dataclass
from pathlib import Path

import numpy as np
from pydantic import TypeAdapter, ValidationError

from model.masks.resize import resize_nearest
from model.masks.shapes import Ids
from tasks.base.documents import read_json
from tasks.base.errors import InputError
from tasks.base.release import stamped, unstamped
from tasks.review.corrections import Correction, named_ids, unused_id
from tasks.segmentation.objects import FoundObject, measure_objects, read_ids, read_objects
from tasks.segmentation.results.result_folder import RESULT_FILE
from tasks.storage.location import location

PREDICTED_FOLDER = "found"
"""Keeps the predicted id maps and the ``UncorrectedObjects`` once corrected ones have replaced them."""

_FILE = "objects.json"
_MIN_OVERLAP = 0.5  # of two objects that match: intersection over the smaller area


@dataclass(frozen=True, kw_only=True)
class UncorrectedObjects:
    """The objects of a clip before any correction, and the warning that its result had."""

    objects: tuple[FoundObject, ...]
    doubt: str | None

    @classmethod
    def read(cls, result: Path) -> UncorrectedObjects:
        """Read it from the result folder of a clip; raises InputError if its copy is damaged."""
        kept = result / PREDICTED_FOLDER
        if not kept.exists():
            return cls(objects=read_objects(result), doubt=json.loads((result / RESULT_FILE).read_bytes()).get("doubt"))
        file = kept / _FILE
        if not file.exists():  # only the id maps are left, so the confidence of a deleted object is unknown
            label_maps = map(read_ids, sorted(kept.glob("*.png"), key=lambda path: int(path.stem)))
            confidence = {each.id: each.confidence for each in read_objects(result)}
            return cls(objects=measure_objects(label_maps, confidence), doubt=None)
        try:
            return TypeAdapter(cls).validate_python(unstamped(read_json(location(file)), str(file)))
        except (ValidationError, AttributeError) as error:
            raise InputError(f"{file} is damaged: expected the predicted objects; restore or delete it") from error

    def write(self, result: Path) -> None:
        """Store it beside the predicted id maps of a result folder."""
        (result / PREDICTED_FOLDER / _FILE).write_text(json.dumps(stamped(asdict(self))), encoding="utf-8")


def pack_id_maps(id_maps: Mapping[int, Ids]) -> bytes:
    """Serialise downsampled id maps, keyed by frame, as an ``.npz`` archive."""
    stream = io.BytesIO()
    np.savez_compressed(stream, frames=np.array([*id_maps]), seen=np.stack([*id_maps.values()]))
    return stream.getvalue()


def unpack_id_maps(data: bytes) -> dict[int, Ids]:
    """Read the output of ``pack_id_maps``. A damaged archive gives none, since the other corrections may have some."""
    try:
        with np.load(io.BytesIO(data), allow_pickle=False) as stored:
            return dict(zip(stored["frames"].tolist(), stored["seen"], strict=True))
    except (ValueError, KeyError, OSError, EOFError, zipfile.BadZipFile):
        return {}


def match_objects(id_maps: Iterable[tuple[Ids, Ids]]) -> dict[int, int]:
    """Map old ids to new ones by Hungarian matching, given pairs of an old and a new id map of the same frame."""
    from scipy.optimize import linear_sum_assignment  # the import costs 40 MB, and few reviews need it

    pixels = [np.stack([resize_nearest(old, new.shape).ravel(), new.ravel()]) for old, new in id_maps]
    both = np.concatenate([np.zeros((2, 1), np.uint16), *pixels], axis=1)  # the background is always the first id
    (old_ids, rows), (new_ids, columns) = (np.unique(each, return_inverse=True) for each in both)
    intersection = np.zeros((len(old_ids), len(new_ids)))
    np.add.at(intersection, (rows, columns), 1)
    smaller_area = np.minimum.outer(intersection.sum(1), intersection.sum(0))
    overlap = (intersection / smaller_area)[1:, 1:]
    pairs = zip(*linear_sum_assignment(overlap, maximize=True), strict=True)
    return {int(old_ids[old + 1]): int(new_ids[new + 1]) for old, new in pairs if overlap[old, new] >= _MIN_OVERLAP}


def remap_ids(
    corrections: Sequence[Correction], matches: Mapping[int, int], used: Collection[int]
) -> tuple[Correction, ...]:
    """Rewrite corrections for a new segmentation whose objects have the ids ``used``.

    An object without a match, such as one that the user added, keeps its id if that is free and gets a new one if not.
    """
    ids = dict(matches)
    for each in corrections:
        for old in named_ids(each):
            if old not in ids:
                is_taken = old in used or old in ids.values()
                ids[old] = unused_id([*used, *ids.values()], corrections) if is_taken else old
    return tuple(
        each.model_copy(update={key: ids[old] for key in ("object", "into") if (old := getattr(each, key, 0))})
        for each in corrections
    )
