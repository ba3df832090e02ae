"""Degrade rendered frames like real video: downscaling, sensor noise and H.264 compression.

Optical flow of real video is noisy in dark or textureless regions. A network trained only on clean frames can not tell
slow motion from that noise.
"""

from __future__ import annotations

from collections.abc import Sequence
from fractions import Fraction

import av
import cv2
import numpy as np
from numpy.typing import NDArray

from tasks.base.errors import InputError

_MIN_WIDTH = 144
_NOISE = (-0.5, 0.9)  # range of log10 of the noise's standard deviation, in grey levels
_QUALITY = (18, 34)
"""Range of x264's constant rate factor, from visually lossless to obvious blocking."""


def recorded(frames: Sequence[NDArray[np.uint8]], seed: int) -> list[NDArray[np.uint8]]:
    """Return frames [h, w, 3] with random noise and compression, possibly at a lower resolution.

    The same seed gives the same frames.
    """
    if not frames:
        raise InputError("recorded() got no frames")
    rng = np.random.default_rng(seed)
    height, width = frames[0].shape[:2]
    columns = (
        2 * round(width ** rng.uniform(np.log(_MIN_WIDTH) / np.log(width), 1) / 2) if width > _MIN_WIDTH else width
    )
    size = (columns, 2 * round(height * columns / width / 2))
    sigma = 10 ** rng.uniform(*_NOISE)
    noisy = []
    for frame in frames:
        small = cv2.resize(frame, size, interpolation=cv2.INTER_AREA).astype(np.float32)
        noisy.append((small + sigma * rng.standard_normal(small.shape, np.float32)).clip(0, 255).astype(np.uint8))
    return _compressed(noisy, quality=rng.uniform(*_QUALITY))


def _compressed(frames: Sequence[NDArray[np.uint8]], quality: float) -> list[NDArray[np.uint8]]:
    encoder = av.VideoCodecContext.create("libx264", "w")
    encoder.height, encoder.width = frames[0].shape[:2]
    encoder.pix_fmt = "yuv420p"
    encoder.time_base = Fraction(1, 25)
    encoder.thread_count = 1
    # The macroblock tree is off because it reads uninitialised memory, which makes x264's output non-deterministic.
    encoder.options = {"crf": f"{quality:.1f}", "preset": "veryfast", "mbtree": "0"}
    packets = []
    for time, frame in enumerate(frames):
        picture = av.VideoFrame.from_ndarray(frame, format="rgb24")
        picture.pts = time
        packets += encoder.encode(picture)
    packets += encoder.encode(None)
    decoder = av.VideoCodecContext.create("h264", "r")
    decoder.thread_count = 1
    decoded = [picture for packet in [*packets, None] for picture in decoder.decode(packet)]
    return [picture.to_ndarray(format="rgb24") for picture in decoded]
