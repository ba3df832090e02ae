"""Zones, ignored areas and counting lines, and their geometry. Coordinates are fractions of the frame."""

from __future__ import annotations

import math
from typing import Annotated, Literal, TypeVar

from pydantic import BaseModel, ConfigDict, Field, ValidationError, field_validator

from tasks.base.errors import InputError

_Fraction = Annotated[float, Field(ge=0, le=1)]
Point = tuple[_Fraction, _Fraction]
Polygon = Annotated[tuple[Point, ...], Field(min_length=3, max_length=100)]
Line = tuple[Point, Point]
Name = Annotated[str, Field(min_length=1, max_length=100, pattern=r"^[^\x00-\x1f\x7f-\x9f]*$")]
Model = TypeVar("Model", bound=BaseModel)


class Regions(BaseModel):
    """The regions of one camera, by name."""

    model_config = ConfigDict(frozen=True, extra="forbid", coerce_numbers_to_str=True)

    zones: dict[Name, Polygon] = {}
    ignore: dict[Name, Polygon] = {}
    lines: dict[Name, Line] = {}

    @field_validator("lines")
    @classmethod
    def _have_length(cls, lines: dict[str, Line]) -> dict[str, Line]:
        if any(start == end for start, end in lines.values()):
            raise ValueError("a line needs two different points")
        return lines

    def joined(self, other: Regions) -> Regions:
        """Return these regions and those of ``other``; of two with one name, this one stays."""
        return Regions(
            zones=other.zones | self.zones, ignore=other.ignore | self.ignore, lines=other.lines | self.lines
        )


def validated(model: type[Model], values: object, name: str) -> Model:
    """Build a model from plain values. Raises InputError, which quotes no value, since that could be a password."""
    try:
        return model.model_validate(values)
    except ValidationError as error:
        problem = error.errors()[0]
        place = ".".join(map(str, problem["loc"])) or "the top level"
        message = problem["msg"]
        if problem["type"] == "extra_forbidden":
            message = "no such key; docs/watch.md lists the keys"
        elif problem["type"] == "model_type":
            message = "expected a mapping of keys to values"
        elif {"zones", "ignore", "lines"} & set(problem["loc"]):
            message += "; expected NAME: [[x, y], ...], with x and y as fractions of the frame from 0 to 1"
        raise InputError(f"{name}, at {place}: {message}") from None


def contains(polygon: Polygon, point: Point) -> bool:
    """Return whether a point lies in a polygon, by the even-odd rule."""
    x, y = point
    is_inside = False
    for (x0, y0), (x1, y1) in zip(polygon, (*polygon[1:], polygon[0]), strict=True):
        is_inside ^= (y0 > y) != (y1 > y) and x < x0 + (y - y0) / (y1 - y0) * (x1 - x0)
    return is_inside


class LineCounter:
    """Counts one object's passages over one line, with hysteresis.

    A passage counts once the object is a margin beyond the line, so any jitter within the margin counts at most once.
    An object that walks around an end of the line has not crossed it.
    """

    def __init__(self, line: Line) -> None:
        self._line = line
        self._last: tuple[float, float, float] | None = None  # seconds, position along the line, and signed distance
        self._is_in = False  # the side on which the object has settled
        self._crossed_at: float | None = None  # when it last changed sides, unless that was beside the line

    def update(self, seconds: float, point: Point, margin: float) -> tuple[Literal["in", "out"], float] | None:
        """Return the direction and the time of a passage that this position completes."""
        (x0, y0), (x1, y1) = self._line
        length = math.hypot(x1 - x0, y1 - y0)
        along = ((point[0] - x0) * (x1 - x0) + (point[1] - y0) * (y1 - y0)) / length**2
        distance = ((point[1] - y0) * (x1 - x0) - (point[0] - x0) * (y1 - y0)) / length
        last = self._last
        self._last = (seconds, along, distance)
        if last is None:
            self._is_in = distance > 0
        elif (last[2] > 0) != (distance > 0):
            part = last[2] / (last[2] - distance)
            is_on_line = 0 <= last[1] + part * (along - last[1]) <= 1
            self._crossed_at = last[0] + part * (seconds - last[0]) if is_on_line else None
        return self.settle() if abs(distance) > margin else None

    def settle(self) -> tuple[Literal["in", "out"], float] | None:
        """Accept the object's present side without a margin, as when it leaves the frame, and return the passage."""
        if self._last is None or (self._last[2] > 0) == self._is_in:
            return None
        self._is_in = not self._is_in
        return None if self._crossed_at is None else ("in" if self._is_in else "out", self._crossed_at)
