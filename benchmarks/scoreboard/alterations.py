"""Altered copies of a clip. A method that understands the scene loses little on them."""

from __future__ import annotations

import io
from collections.abc import Callable, Sequence
from dataclasses import dataclass

import av
import cv2
import numpy as np
from numpy.typing import NDArray

Images = Sequence[NDArray[np.uint8]]
"""RGB frames ``[h, w, 3]``, or annotations ``[h, w]``."""


def _unchanged(images: Images) -> Images:
    return images


@dataclass(frozen=True, kw_only=True)
class Alteration:
    """``geometry`` applies to frames and annotations alike, and ``appearance`` to frames only."""

    geometry: Callable[[Images], Images] = _unchanged
    appearance: Callable[[Images], Images] = _unchanged
    frame_step: int = 1


def _resized(images: Images, factor: float) -> Images:
    of_frames = cv2.INTER_AREA if factor < 1 else cv2.INTER_CUBIC
    methods = (of_frames if image.ndim == 3 else cv2.INTER_NEAREST_EXACT for image in images)
    return [cv2.resize(x, None, fx=factor, fy=factor, interpolation=m) for x, m in zip(images, methods, strict=True)]


def _shaken(images: Images) -> Images:
    """Crop each image at a random offset of up to 2 % of its width from the centre, in both directions."""
    height, width = images[0].shape[:2]
    margin = 2 * round(0.02 * width)
    corners = np.random.default_rng(0).integers(0, margin + 1, (len(images), 2))
    return [
        np.ascontiguousarray(image[top : top + height - margin, left : left + width - margin])
        for image, (top, left) in zip(images, corners, strict=True)
    ]


def _low_contrast(frames: Images) -> Images:
    """Keep a quarter of the contrast around a light grey, as haze does."""
    return [cv2.convertScaleAbs(frame, alpha=0.25, beta=120) for frame in frames]


def _grey(frames: Images) -> Images:
    return [cv2.cvtColor(cv2.cvtColor(frame, cv2.COLOR_RGB2GRAY), cv2.COLOR_GRAY2RGB) for frame in frames]


def _under_cloud(frames: Images) -> Images:
    """Move the soft, slanted edge of a shadow across the view. It takes 45 % of the light."""
    height, width = frames[0].shape[:2]
    positions = np.arange(width) / width + 0.3 * np.arange(height)[:, None] / height
    shades = (1 / (1 + np.exp((positions - edge) / 0.06)) for edge in np.linspace(-0.55, 1.85, len(frames)))
    return [(x * (1 - 0.45 * shade[..., None])).astype(np.uint8) for x, shade in zip(frames, shades, strict=True)]


def _compressed(frames: Images) -> Images:
    """Encode as H.264 with CRF 38, and decode again."""
    file = io.BytesIO()
    with av.open(file, "w", format="mp4") as container:
        stream = container.add_stream("libx264", rate=24, options={"crf": "38", "threads": "1"})
        stream.height, stream.width = frames[0].shape[:2]
        for frame in frames:
            container.mux(stream.encode(av.VideoFrame.from_ndarray(frame, format="rgb24")))
        container.mux(stream.encode())
    with av.open(io.BytesIO(file.getvalue())) as container:
        return [frame.to_ndarray(format="rgb24") for frame in container.decode(video=0)]


ALTERATIONS = {
    "half-size": Alteration(geometry=lambda images: _resized(images, 0.5)),
    "third-of-frame-rate": Alteration(frame_step=3),
    "low-contrast": Alteration(appearance=_low_contrast),
    "grey": Alteration(appearance=_grey),
    "compressed": Alteration(appearance=_compressed),
    "cloud": Alteration(appearance=_under_cloud),
    "shake": Alteration(geometry=_shaken),
    "double-size": Alteration(geometry=lambda images: _resized(images, 2)),
}
