"""Finds the objects that moved in a burst of stills from a static camera, without optical flow."""

from __future__ import annotations

from collections.abc import Sequence

import cv2
import numpy as np
import torch
from jaxtyping import Float
from torch import Tensor

from model.masks import Image
from model.video._spacing import VISIBLE_CHANGE
from model.video.background import difference, match_exposure

_MIN_CHANGED_FRACTION = 0.25  # of an object's pixels; somebody who passes a parked car covers less of it


def changed_objects(objects: Float[Tensor, "n h w"], stills: Sequence[Image]) -> Float[Tensor, "n h w"]:
    """Return the soft object masks without the connected components that look the same in all other stills."""
    small = [cv2.resize(still, objects.shape[:0:-1], interpolation=cv2.INTER_AREA) for still in stills]
    kept = []
    for soft, image in zip(objects, small, strict=True):
        change = np.max([difference(image, match_exposure(other, image)) for other in small], 0) > VISIBLE_CHANGE
        labels = cv2.connectedComponents((soft > 0.5).numpy().view(np.uint8))[1]
        is_changed = np.bincount(labels.ravel(), change.ravel()) >= _MIN_CHANGED_FRACTION * np.bincount(labels.ravel())
        is_changed[0] = True  # the background keeps its low probabilities
        kept.append(soft * torch.from_numpy(is_changed[labels]))
    return torch.stack(kept)
