"""Remembers what a detector's training footage looks like, in a way that takes a millisecond to compare."""

from __future__ import annotations

from collections.abc import Sequence
from typing import ClassVar

import cv2
import numpy as np
import torch
from jaxtyping import Bool, Float
from torch import Tensor, nn

from model.masks.resize import resize_area
from model.masks.shapes import Image

NUM_SCENES = 256

_SIZE = (224, 336)
_COLOUR_UNITS = (50, 10, 10)  # of L, a and b
_NUM_SCALES = 4
_NUM_VALUES = 3 * (len(_COLOUR_UNITS) + _NUM_SCALES)
_MAX_DISTANCE = 0.9  # the clips of one camera mostly have less than 0.6, and other places more than 1


class KnownScenery(nn.Module):
    """Quantiles of colour and texture of some frames. They recognise a camera, but not the rest of its field."""

    optional_state: ClassVar[tuple[str, ...]] = ("statistics", "holds_on_new_cameras")

    statistics: Float[Tensor, "n c"]
    """Unused rows are zero."""
    holds_on_new_cameras: Bool[Tensor, ""]
    """Whether the detector was shown to be no worse than its teacher on held-out recordings of other scenery."""

    def __init__(self) -> None:
        super().__init__()
        self.register_buffer("statistics", torch.zeros(NUM_SCENES, _NUM_VALUES))
        self.register_buffer("holds_on_new_cameras", torch.tensor(False))

    def remember(self, images: Sequence[Image]) -> None:
        """Store up to ``NUM_SCENES`` frames."""
        self.statistics[: len(images)] = torch.from_numpy(np.stack(list(map(_describe, images))))

    def shows(self, image: Image) -> bool:
        """Return whether a frame is close to a stored one."""
        return bool(np.linalg.norm(self.statistics.cpu().numpy() - _describe(image), axis=1).min() < _MAX_DISTANCE)


def thumbnail(image: Image) -> Image:
    """Return a frame at the size at which scenery is compared."""
    return resize_area(image, _SIZE)


def _describe(image: Image) -> Float[np.ndarray, " c"]:
    lab = cv2.cvtColor(thumbnail(image), cv2.COLOR_RGB2Lab).astype(np.float32)
    values = [(np.quantile(lab[::2, ::2], (0.1, 0.5, 0.9), axis=(0, 1)) / _COLOUR_UNITS).ravel()]
    lightness = np.ascontiguousarray(lab[..., 0])
    for _ in range(_NUM_SCALES):
        values.append(np.log1p(np.quantile(np.abs(cv2.Laplacian(lightness, -1)), (0.5, 0.9, 0.99))))
        lightness = cv2.pyrDown(lightness)
    return np.concatenate(values).astype(np.float32)
