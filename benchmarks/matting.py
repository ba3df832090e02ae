"""Cut-outs against rendered truth: a lobed shape with known alpha drifts over a photograph.

The mask imitates the predictor's: it is computed at 640 columns, with errors of about one pixel there that change in
every frame. The peer is that mask used as alpha.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass

import cv2
import numpy as np
from jaxtyping import Bool, Float, UInt8

from benchmarks.footage import davis_frames
from model.matting import MattingConfig, VideoMatting

_Image = UInt8[np.ndarray, "H W c"]
PAIRS = (("car-roundabout", "cows"), ("dog", "breakdance"), ("blackswan", "horsejump-high"))
_MASK_COLUMNS = 640
_NUM_FRAMES = 4


@dataclass(frozen=True)
class Composite:
    """A rendered frame, its true alpha and foreground colours, and a flawed mask. ``shift_px``: the shape's offset."""

    image: _Image
    alpha: Float[np.ndarray, "H W"]
    foreground: _Image
    mask: Bool[np.ndarray, "H W"]
    shift_px: int


def render(front: _Image, back: _Image, size: tuple[int, int], num_frames: int = _NUM_FRAMES) -> Iterator[Composite]:
    """Yield frames of ``size`` (rows, columns). The shape shows ``front``, and its edge is 1/640 of the width wide."""
    rng = np.random.default_rng(0)
    unit = size[1] / _MASK_COLUMNS
    y, x = np.indices(size, np.float32) - np.float32(size)[:, None, None] / 2
    distance = size[0] * (0.3 + 0.06 * np.sin(5 * np.arctan2(y, x))) - np.hypot(x, y)
    shape = (0.5 + distance / unit).clip(0, 1)
    small = (_MASK_COLUMNS, round(size[0] / unit))
    front, back = (cv2.resize(each, size[::-1], interpolation=cv2.INTER_CUBIC) for each in (front, back))
    for shift in range(0, num_frames * round(3 * unit), round(3 * unit)):
        alpha = np.roll(shape, shift, 1)
        foreground = np.roll(front, shift, 1)
        image = cv2.blendLinear(foreground, back, alpha, 1 - alpha)
        image = cv2.add(image, rng.integers(-3, 4, image.shape, np.int8), dtype=cv2.CV_8U)
        error = cv2.resize(rng.standard_normal((small[1] // 8, small[0] // 8), np.float32), small)
        coarse = cv2.resize(np.roll(distance, shift, 1), small, interpolation=cv2.INTER_AREA) / unit + error > 0
        yield Composite(image, alpha, foreground, cv2.resize(coarse.astype(np.float32), size[::-1]) > 0.5, shift)


def hard_cut_out(image: _Image, mask: Bool[np.ndarray, "H W"]) -> _Image:
    """Return RGBA whose alpha is the mask."""
    return np.dstack([image, mask * np.uint8(255)])


def errors(frames: list[Composite], cut_out: Callable[[_Image, np.ndarray], _Image]) -> dict[str, float]:
    """Return errors per pixel of the true edge's length, and CPU seconds per frame.

    ``alpha`` is the sum of absolute differences (SAD), ``colour`` the same of premultiplied colours in 0..1 along
    the edge, and ``flicker`` that of alpha between consecutive frames after the shape's motion is undone.
    """
    began = time.process_time()
    results = [cut_out(frame.image, frame.mask) for frame in frames]
    seconds = time.process_time() - began
    totals = np.zeros(3)
    last = None
    for frame, rgba in zip(frames, results, strict=True):
        alpha = rgba[..., 3] / np.float32(255)
        near = np.nonzero((alpha + frame.alpha > 0) & (alpha * frame.alpha < 1))
        colour = rgba[near][:, :3] * alpha[near][:, None] - frame.foreground[near] * frame.alpha[near][:, None]
        still = np.roll(alpha, -frame.shift_px, 1)
        flicker = 0 if last is None else np.abs(still - last).sum() * len(frames) / (len(frames) - 1)
        totals = totals + np.array([np.abs(alpha - frame.alpha).sum(), np.abs(colour).sum() / 765, flicker])
        last = still
    outline = cv2.findContours((frames[0].alpha > 0.5).view(np.uint8), cv2.RETR_EXTERNAL, cv2.CHAIN_APPROX_NONE)[0][0]
    values = [*totals / cv2.arcLength(outline, True), seconds]
    return {name: value / len(frames) for name, value in zip(("alpha", "colour", "flicker", "s"), values, strict=True)}


def main() -> None:
    """Print the mean errors of three pairs of photographs at 1080p and 4K."""
    cv2.setNumThreads(1)
    for size in ((1080, 1920), (2160, 3840)):
        rows: dict[str, list[dict[str, float]]] = {}
        for pair in PAIRS:
            front, back = (cv2.imread(str(davis_frames(name, 1)[0]), cv2.IMREAD_COLOR_RGB) for name in pair)
            frames = list(render(np.asarray(front), np.asarray(back), size))
            methods = {
                "the mask as alpha (peer)": hard_cut_out,
                "matting, each frame alone": VideoMatting(MattingConfig(history_weight=0.0)).cut_out,
                "matting": VideoMatting().cut_out,
            }
            for name, method in methods.items():
                rows.setdefault(name, []).append(errors(frames, method))
        for name, each in rows.items():
            means = "  ".join(f"{key} {np.mean([row[key] for row in each]):.2f}" for key in each[0])
            print(f"{size[0]}p  {name:26} {means}")
