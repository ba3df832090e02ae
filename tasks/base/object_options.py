"""Thresholds for objects, whose defaults the command line, the Prefect parameters and ``import gwm`` share."""

from __future__ import annotations

from dataclasses import dataclass

from tasks.base.errors import InputError


@dataclass(frozen=True, kw_only=True)
class ObjectOptions:
    """Thresholds below which an object is dropped as too small or too short-lived.

    Attributes:
        min_size: Minimum fraction of the frame, averaged over the frames in which the object is visible.
        min_seconds: Minimum time for which the object is visible.

    Raises:
        InputError: If a value is out of range.
    """

    min_size: float = 0.0002
    min_seconds: float = 0.25

    def __post_init__(self) -> None:
        if not 0 <= self.min_size <= 1:
            raise InputError(f"min_size={self.min_size}: expected a fraction of the frame from 0 to 1, such as 0.01")
        if not self.min_seconds >= 0:
            raise InputError(f"min_seconds={self.min_seconds}: expected seconds, 0 or more")


def check_max_pixels(max_pixels: int) -> int:
    """Return an analysis resolution that the user gave. Raises InputError for what is more likely a side's length."""
    if max_pixels < 4096:
        raise InputError(
            f"max_pixels={max_pixels}: expected width times height, at least 4096, such as 230400 for 640 x 360"
        )
    return max_pixels
