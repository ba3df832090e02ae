"""The part of a frame that is looked at closely."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

import cv2
import numpy as np
from jaxtyping import Bool, Float

Pixels = np.ndarray[Any, np.dtype[Any]]

SIZE = (128, 224)  # rows and columns of a window, as the label-free click network sees it
_ROOM = 1.5  # times the sides of what lies in the middle
_LEAST_SIDE = 0.3  # of the frame's sides
_REACHES = 0.05  # of a side of a window


@dataclass(frozen=True)
class Window:
    """Rows and columns of a frame."""

    rows: slice
    columns: slice

    @property
    def area(self) -> int:
        """Number of pixels."""
        return (self.rows.stop - self.rows.start) * (self.columns.stop - self.columns.start)

    def holds(self, point: tuple[int, int]) -> bool:
        """Return whether a pixel, by its column and row, lies inside."""
        return point[1] in range(self.rows.start, self.rows.stop) and point[0] in range(
            self.columns.start, self.columns.stop
        )

    def part(self, frame: Pixels) -> Pixels:
        """Return what lies inside, as large as it is."""
        return np.array(frame[self.rows, self.columns])

    def cut(self, frame: Pixels, how: int = cv2.INTER_AREA, size: tuple[int, int] | None = None) -> Pixels:
        """Return what lies inside with so many rows and columns; None: as the click network sees it."""
        part = frame[self.rows, self.columns]
        if size is None:
            return cv2.resize(part, SIZE[::-1], interpolation=how)
        while part.shape[0] > 2 * size[0] or part.shape[1] > 2 * size[1]:  # else pixels would be left out
            part = cv2.resize(part, (max(size[1], part.shape[1] // 2), max(size[0], part.shape[0] // 2)))
        return cv2.resize(part, size[::-1])

    def soft(self, mask: Bool[np.ndarray, "H W"], size: tuple[int, int]) -> Float[np.ndarray, "h w"]:
        """Return the share of each pixel of a cut that is marked."""
        return self.cut(mask.view(np.uint8) * np.uint8(255), size=size) / np.float32(255)

    def cuts(self, mask: Bool[np.ndarray, "H W"]) -> bool:
        """Return whether a mask reaches a side of the window beyond which the frame goes on."""
        part, (height, width) = mask[self.rows, self.columns], mask.shape
        beyond = (self.rows.start, height - self.rows.stop, self.columns.start, width - self.columns.stop)
        sides = (part[0], part[-1], part[:, 0], part[:, -1])
        return any(more and side.mean() > _REACHES for more, side in zip(beyond, sides, strict=True))

    def shares(self, point: tuple[int, int]) -> tuple[float, float]:
        """Return where a pixel lies, by its column and row, as shares of the width and the height."""
        spans = (self.columns, self.rows)
        x, y = ((at - span.start + 0.5) / (span.stop - span.start) for at, span in zip(point, spans, strict=True))
        return x, y

    def put_back(self, found: Pixels, size: tuple[int, int]) -> Pixels:
        """Return what the network found, in a frame of ``size`` with zeros around it."""
        whole = np.zeros(size, found.dtype)
        inner = (self.columns.stop - self.columns.start, self.rows.stop - self.rows.start)
        whole[self.rows, self.columns] = cv2.resize(found, inner, interpolation=cv2.INTER_LINEAR)
        return whole

    def marked(self, votes: Float[np.ndarray, "h w"], size: tuple[int, int]) -> Bool[np.ndarray, "H W"]:
        """Return where a cut is above zero, in a frame of ``size``."""
        whole = np.zeros(size, bool)
        inside = whole[self.rows, self.columns]
        np.greater(cv2.resize(votes, inside.shape[::-1]), 0, out=inside)
        return whole

    def place(self, point: tuple[int, int]) -> tuple[float, float]:
        """Return where the network sees a pixel, by its column and row."""
        x, y = self.shares(point)
        return x * SIZE[1] - 0.5, y * SIZE[0] - 0.5


def around(mask: Bool[np.ndarray, "H W"]) -> Window:
    """Return the surroundings of what is marked, which is something."""
    left, top, width, height = cv2.boundingRect(mask.view(np.uint8))
    return Window(_widened(top, height, mask.shape[0]), _widened(left, width, mask.shape[1]))


def _widened(start: int, length: int, whole: int) -> slice:
    middle, half = start + length / 2, max(_ROOM * length, _LEAST_SIDE * whole) / 2
    return slice(max(0, int(middle - half)), min(whole, max(int(middle - half) + 1, round(middle + half))))


def close_around(mask: Bool[np.ndarray, "H W"], margin: float = 0.4) -> Window:
    """Return the box of what is marked, each side longer by ``margin`` times their mean; the frame where nothing is."""
    left, top, width, height = cv2.boundingRect(mask.view(np.uint8))
    more = margin * (width * height) ** 0.5 if width else max(mask.shape)

    def span(start: int, length: int, whole: int) -> slice:
        side = min(whole, round(max(length + more, _LEAST_SIDE * min(mask.shape))))
        first = min(max(0, start + (length - side) // 2), whole - side)
        return slice(first, first + side)

    return Window(span(top, height, mask.shape[0]), span(left, width, mask.shape[1]))
