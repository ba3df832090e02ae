"""The track filter judges the coarse masks. This finds the specks that refinement leaves of objects that passed it."""

from __future__ import annotations

import numpy as np

from model.masks.ids import object_extents
from model.masks.shapes import Ids, Mask

_MAX_KEPT_FRACTION = 0.1  # of an object's coarse area; with less, refinement has rejected the object


def find_remnants(refined: Ids, coarse: Ids, min_area_fraction: float) -> Mask | None:
    """Return the pixels of the objects that refinement has all but erased in a frame; None if there are none.

    Args:
        refined: The id map after refinement.
        coarse: The id map before it, at any resolution.
        min_area_fraction: The size limit of the track filter. Only an object that fell below it can be a remnant.
    """
    before = {number: extent.area / coarse.size for number, extent in object_extents(coarse).items()}
    remnants = [
        number
        for number, extent in object_extents(refined).items()
        if before.get(number, 0.0) >= min_area_fraction
        and extent.area / refined.size < min(min_area_fraction, _MAX_KEPT_FRACTION * before.get(number, 0.0))
    ]
    return np.isin(refined, remnants) if remnants else None
