"""Removes the tracks that are shadows. An object hides the background, whereas a shadow darkens its texture."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator

import cv2
import numpy as np
from jaxtyping import Float

from model.masks.regions import regions_in
from model.masks.shapes import Image, Mask
from model.video.background import estimate_background, evenly_spaced
from model.video.camera import CameraMotion
from model.video.tracking.identities import ChunkTracks

_MIN_PIXELS = 1000  # of a track, in all samples
_MIN_CORRELATION = 0.22
_MAX_SLOPE_ERROR = 0.55  # of the regression of its texture on the plate's; compression flattens dark regions
_MAX_LIGHT = 0.8
_WINDOW_PX = (9, 9)
_RIM = np.ones((5, 5), np.uint8)  # the outline of any region is a texture of its own


def shadows(tracks: ChunkTracks, camera: CameraMotion) -> Iterator[int]:
    """Yield the tracks that are darker than the plate of a static camera, and show its texture."""
    pixels = defaultdict[int, list[np.ndarray]](list)
    for stretch in (each for each in camera.stretches if each.is_static):
        samples = evenly_spaced(len(stretch.frames))[::2]
        images = np.stack([stretch.images[index] for index in samples])
        labels = np.stack([tracks.ids[stretch.frames[index]] for index in samples])
        background = estimate_background(images, labels > 0)
        for image, ids in zip(images, labels, strict=True):
            for number, region in regions_in(ids).items():
                core = cv2.erode(region.mask.view(np.uint8), _RIM, borderValue=0) > 0
                core &= background.support[region.box] > 0
                pixels[number].append(
                    np.vstack([_levels(each[region.box], core) for each in (image, background.plate)])
                )
    for number, parts in pixels.items():
        own, detail, behind, texture = np.hstack(parts)
        if len(own) >= _MIN_PIXELS and np.median(own - behind) < np.log(_MAX_LIGHT):
            slope = detail @ texture / (texture @ texture + 1e-6)
            correlation = slope * np.linalg.norm(texture) / (np.linalg.norm(detail) + 1e-6)
            if abs(slope - 1) < _MAX_SLOPE_ERROR and correlation > _MIN_CORRELATION:
                yield number


def _levels(image: Image, mask: Mask) -> Float[np.ndarray, "2 n"]:
    """Return the logarithm of the pixels in a mask, with and without their local mean."""
    levels = np.log1p(cv2.cvtColor(image, cv2.COLOR_RGB2GRAY), dtype=np.float32) * mask
    total, count = (cv2.blur(each, _WINDOW_PX)[mask] for each in (levels, mask.astype(np.float32)))
    return np.array([levels[mask], levels[mask] - total / count])
