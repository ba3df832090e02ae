"""Regions of interest (ROIs): crop a frame for a network, and paste the network's output back."""

from __future__ import annotations

from dataclasses import dataclass

import cv2
import numpy as np
from jaxtyping import Float

from model.masks.shapes import Array, Mask, Pixel

_MIN_SIDE_FRACTION = 0.3  # of the frame
_TRUNCATED_FRACTION = 0.05  # a mask that covers this much of an ROI's side probably continues beyond it


@dataclass(frozen=True)
class Roi:
    """A rectangle in a frame."""

    rows: slice
    columns: slice

    @classmethod
    def covering(cls, left: float, top: float, right: float, bottom: float, size: tuple[int, ...]) -> Roi:
        """Return the pixels of a box that lie in a frame of ``size``; at least one row and one column."""
        spans = ((top, bottom, size[0]), (left, right, size[1]))
        return cls(*(slice(max(0, int(low)), min(end, max(int(low) + 1, round(high)))) for low, high, end in spans))

    @property
    def area(self) -> int:
        """Number of pixels."""
        return (self.rows.stop - self.rows.start) * (self.columns.stop - self.columns.start)

    def contains(self, point: Pixel) -> bool:
        """Return whether a point lies inside."""
        x, y = point
        return bool(self.rows.start <= y < self.rows.stop and self.columns.start <= x < self.columns.stop)

    def hull(self, other: Roi) -> Roi:
        """Return the smallest ROI that contains both."""
        spans = ((self.rows, other.rows), (self.columns, other.columns))
        return Roi(*(slice(min(one.start, two.start), max(one.stop, two.stop)) for one, two in spans))

    def crop(self, frame: Array) -> Array:
        """Return a copy of the ROI at its own resolution."""
        return np.array(frame[self.rows, self.columns])

    def resized(self, frame: Array, size: tuple[int, int]) -> Array:
        """Return the ROI resized to ``size`` (height, width)."""
        crop = frame[self.rows, self.columns]
        while crop.shape[0] > 2 * size[0] or crop.shape[1] > 2 * size[1]:  # halving in steps avoids aliasing
            crop = cv2.resize(crop, (max(size[1], crop.shape[1] // 2), max(size[0], crop.shape[0] // 2)))
        return cv2.resize(crop, size[::-1])

    def soft_mask(self, mask: Mask, size: tuple[int, int]) -> Float[np.ndarray, "h w"]:
        """Return the ROI of a mask resized to ``size``, as foreground fractions in 0..1."""
        return self.resized(mask.view(np.uint8) * np.uint8(255), size) / np.float32(255)

    def truncates(self, mask: Mask) -> bool:
        """Return whether a mask reaches a side of the ROI that is not a border of the frame."""
        crop = mask[self.rows, self.columns]
        height, width = mask.shape
        beyond = (self.rows.start, height - self.rows.stop, self.columns.start, width - self.columns.stop)
        sides = (crop[0], crop[-1], crop[:, 0], crop[:, -1])
        return any(more and side.mean() > _TRUNCATED_FRACTION for more, side in zip(beyond, sides, strict=True))

    def normalise(self, point: Pixel) -> tuple[float, float]:
        """Return a point as fractions of the ROI's width and height."""
        spans = (self.columns, self.rows)
        x, y = ((at - span.start + 0.5) / (span.stop - span.start) for at, span in zip(point, spans, strict=True))
        return x, y

    def paste(self, values: Array, size: tuple[int, int]) -> Array:
        """Resize ``values`` to the ROI and place them in a frame of ``size`` that is zero elsewhere."""
        frame = np.zeros(size, values.dtype)
        inside = frame[self.rows, self.columns]
        inside[:] = cv2.resize(values, inside.shape[::-1])
        return frame

    def paste_mask(self, logits: Float[np.ndarray, "h w"], size: tuple[int, int]) -> Mask:
        """Return ``paste(logits, size) > 0`` without allocating a full frame of floats."""
        frame = np.zeros(size, bool)
        inside = frame[self.rows, self.columns]
        np.greater(cv2.resize(logits, inside.shape[::-1]), 0, out=inside)
        return frame


def padded_roi(mask: Mask, margin: float = 0.4) -> Roi:
    """Return a mask's bounding box with ``margin * sqrt(box area)`` added to each side length; the frame if empty."""
    left, top, width, height = cv2.boundingRect(mask.view(np.uint8))
    padding = margin * (width * height) ** 0.5 if width else max(mask.shape)

    def span(start: int, length: int, limit: int) -> slice:
        side = min(limit, round(max(length + padding, _MIN_SIDE_FRACTION * min(mask.shape))))
        first = min(max(0, start + (length - side) // 2), limit - side)
        return slice(first, first + side)

    return Roi(span(top, height, mask.shape[0]), span(left, width, mask.shape[1]))


def scaled_roi(mask: Mask, scale: float = 1.5) -> Roi:
    """Return a non-empty mask's bounding box, enlarged about its centre by ``scale`` and clipped to the frame."""
    left, top, width, height = cv2.boundingRect(mask.view(np.uint8))
    x = left + width / 2
    half_width = max(scale * width, _MIN_SIDE_FRACTION * mask.shape[1]) / 2
    y = top + height / 2
    half_height = max(scale * height, _MIN_SIDE_FRACTION * mask.shape[0]) / 2
    return Roi.covering(x - half_width, y - half_height, x + half_width, y + half_height, mask.shape)
