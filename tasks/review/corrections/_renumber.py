"""Which object of a new segmentation is which one of the old: so corrections can be repeated after a new model."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence

import numpy as np
from jaxtyping import UInt8

from tasks.review.corrections._corrections import Correction, free_id

_SAME = 0.5
"""Share of the smaller of two objects that both have in common, from which they are taken for the same."""


def match_objects(seen: Iterable[tuple[UInt8[np.ndarray, "h w"], UInt8[np.ndarray, "h w"]]]) -> dict[int, int]:
    """Return the new id of each old one that has a counterpart. seen: old and new ids in some frames, of equal size."""
    from scipy.optimize import linear_sum_assignment  # 40 MB that few reviews need

    common = np.zeros((256, 256))
    for old, new in seen:
        np.add.at(common, (old.ravel(), new.ravel()), 1)
    areas = np.minimum.outer(common.sum(1), common.sum(0))
    shares = (common / np.maximum(areas, 1))[1:, 1:]
    pairs = zip(*linear_sum_assignment(shares, maximize=True), strict=True)
    return {int(old) + 1: int(new) + 1 for old, new in pairs if shares[old, new] >= _SAME}


def renumbered(
    corrections: Sequence[Correction], known: Mapping[int, int], used: Collection[int]
) -> tuple[Correction, ...]:
    """Return the corrections with the new ids. known: new ids by old ones. used: ids of the new segmentation.

    What has no counterpart, since only a person marked it, keeps its id, or gets a free one where that is taken.
    """
    ids = dict(known)
    for each in corrections:
        for old in (getattr(each, "object", 0), getattr(each, "into", 0)):
            if old and old not in ids:
                is_taken = old in used or old in ids.values()
                ids[old] = free_id([*used, *ids.values()], corrections) if is_taken else old
    return tuple(
        each.model_copy(update={key: ids[old] for key in ("object", "into") if (old := getattr(each, key, 0))})
        for each in corrections
    )
