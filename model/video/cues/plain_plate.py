"""Background subtraction before a featureless background, whose plate is known even where it was never seen."""

from __future__ import annotations

import numpy as np
from jaxtyping import Bool

from model.masks.shapes import Image
from model.video.background import EVEN_LEVELS, Background


def with_plain_plate(background: Background) -> Background:
    """Return the model of a featureless background, whose usual colour replaces what objects have always hidden."""
    plate, spread, support = (each.copy() for each in (background.plate, background.spread, background.support))
    is_hidden = support == 0
    plate[is_hidden] = np.median(plate, (0, 1))
    spread[is_hidden] = np.median(spread)
    support[is_hidden] = 255
    return Background(plate=plate, spread=spread, support=support)


def unlike_plain_plate(image: Image) -> Bool[np.ndarray, "h w"]:
    """Return the pixels that do not have the colour of the image's featureless background."""
    return np.asarray(np.abs(image - np.median(image[::4, ::4], (0, 1))).max(2) > EVEN_LEVELS)
