"""Match object ids between two segmentations of a clip, so that corrections can be replayed on new masks."""

from __future__ import annotations

import io
import zipfile
from collections.abc import Collection, Iterable, Mapping, Sequence

import numpy as np

from model.masks.resize import resize_nearest
from model.masks.shapes import Ids
from tasks.review.corrections.corrections import Correction, named_ids, unused_id

_MIN_OVERLAP = 0.5  # intersection over the smaller area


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
