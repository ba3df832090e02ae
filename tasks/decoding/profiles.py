"""Converts a picture from its ICC profile, such as a phone's Display P3, to sRGB, which all results assume."""

from __future__ import annotations

import io
from functools import lru_cache
from itertools import product

import numpy as np
from PIL import Image, ImageCms

_SAMPLES = np.array([list(product((0, 64, 128, 192, 255), repeat=3))], np.uint8)


def srgb_transform(picture: Image.Image) -> ImageCms.ImageCmsTransform | None:
    """Return the conversion to sRGB; None if the picture needs none, or if its profile is damaged or does not fit."""
    profile = picture.info.get("icc_profile")
    mode = "CMYK" if picture.mode == "CMYK" else "RGB"
    return _transform(profile, mode) if profile and isinstance(profile, bytes) else None


def in_srgb(picture: Image.Image) -> Image.Image:
    """Return the colours of a picture in the mode RGB."""
    transform = srgb_transform(picture)
    return transform.apply(picture.convert(transform.input_mode)) if transform else picture.convert("RGB")


@lru_cache(4)
def _transform(profile: bytes, mode: str) -> ImageCms.ImageCmsTransform | None:
    try:
        transform = ImageCms.buildTransform(io.BytesIO(profile), ImageCms.createProfile("sRGB"), mode, "RGB")
    except ImageCms.PyCMSError:
        return None
    if mode == "RGB" and np.allclose(transform.apply(Image.fromarray(_SAMPLES)), _SAMPLES.astype(float), atol=2):
        return None
    return transform
