"""Renders HTML pages from Jinja templates, with images as data URIs and charts as SVG.

A page is one self-contained file that runs no script and fetches nothing, so it also opens from an email or an artifact
store. The only exception is the overview of an output folder, which has a script and needs the files next to it.
"""

from __future__ import annotations

import base64
import math
from collections.abc import Callable, Mapping, Sequence
from functools import lru_cache
from pathlib import Path
from statistics import fmean, median
from typing import Any

import jinja2
from markupsafe import Markup

from model.masks.shapes import Image
from tasks.base.local_paths import without_folder
from tasks.visualisation.pictures import jpeg_bytes, resized

TEMPLATES = Path(__file__).parent / "templates"

_CURVE_WIDTH = 320
_CURVE_HEIGHT = 56
_DOTS_WIDTH = 760
_NAME_WIDTH = 90
_ROW_HEIGHT = 24
_MAX_POINTS = 640  # two per unit of width; more are not visible, and a feature film has 200 000 frames


def render(template: str, **values: Any) -> str:
    """Fill a template of the folder ``templates``; values are escaped, and a missing value is an error."""
    return _environment().get_template(template).render(**values)


def render_into(file: Path, template: str, **values: Any) -> None:
    """Stream a rendered template into a file. Values may be iterators of any length."""
    _environment().get_template(template).stream(**values).dump(str(file), encoding="utf-8")


def data_uri(jpeg: bytes) -> str:
    """Return JPEG bytes as a data URI."""
    return "data:image/jpeg;base64," + base64.b64encode(jpeg).decode("ascii")


def jpeg_of(uri: str) -> bytes:
    """Return the JPEG bytes of a data URI."""
    return base64.b64decode(uri.partition(",")[2])


def jpeg_data_uri(picture: Image, *, height: int) -> str:
    """Return a picture, scaled to ``height`` pixels, as a data URI."""
    return data_uri(jpeg_bytes(resized(picture, height=height)))


def percent(value: float | None) -> str:
    """Format a score in 0..1 as a percentage: 62.5 for 0.625, and a dash for None or NaN."""
    return "–" if value is None or math.isnan(value) else f"{100 * value:.1f}"


def curve(
    values: Sequence[float], *, label: str, marks: Sequence[int] = (), pool: Callable[[Sequence[float]], float] = fmean
) -> Markup:
    """Plot values in 0..1 against their index as an SVG line, with dots at the indices ``marks``.

    In a long series, ``pool`` reduces neighbouring values to one point.
    """
    step = max(1, -(-len(values) // _MAX_POINTS))
    shown = [(index, pool(values[index : index + step])) for index in range(0, len(values), step)]
    points = [(_x_of(index, len(values)), _y_of(value)) for index, value in shown]
    line = " ".join(f"{x:.1f},{y:.1f}" for x, y in points)
    dots = "".join(
        f'<circle cx="{_x_of(mark, len(values)):.1f}" cy="{_y_of(values[mark]):.1f}" r="3"/>' for mark in marks
    )
    grid = "".join(f'<line x1="0" x2="{_CURVE_WIDTH}" y1="{_y_of(y)}" y2="{_y_of(y)}"/>' for y in (0, 0.5, 1))
    return Markup(
        f'<svg class="curve" viewBox="-4 -4 {_CURVE_WIDTH + 8} {_CURVE_HEIGHT + 8}" role="img" aria-label="{{}}">'
        f'<g class="grid">{grid}</g><polyline points="{line}"/>{dots}</svg>'
    ).format(label)


def dots(rows: Mapping[str, Sequence[float]], *, label: str) -> Markup:
    """Draw an SVG strip plot: one row of dots per name on a shared scale, with a bar at each median."""
    values = [value for row in rows.values() for value in row]
    low = min(values)
    extent = max(values) - min(values) or 1.0
    drawn = Markup()
    for number, (name, row) in enumerate(rows.items()):
        y = (number + 0.5) * _ROW_HEIGHT
        places = [_NAME_WIDTH + (_DOTS_WIDTH - _NAME_WIDTH) * (value - low) / extent for value in row]
        drawn += Markup('<text x="0" y="{}">{}</text>').format(y + 4, name)
        drawn += Markup().join(Markup('<circle cx="{:.1f}" cy="{}" r="5"/>').format(x, y) for x in places)
        drawn += Markup('<path d="M{:.1f} {}v16"/>').format(median(places), y - 8)
    size = Markup('viewBox="0 0 {} {}"').format(_DOTS_WIDTH + 6, len(rows) * _ROW_HEIGHT)
    return Markup('<svg class="dots" {} role="img" aria-label="{}">{}</svg>').format(size, label, drawn)


def scatter(points: Sequence[tuple[str, int, float]], *, x_label: str, zero_label: str) -> Markup:
    """Draw named points (name, x, y) as an SVG scatter plot, with a line at y = 0."""
    right = max(x for _, x, _ in points) or 1
    heights = [0.0, *(y for *_, y in points)]
    scale = 120 / (max(heights) - min(heights) or 1.0)
    zero = 30 + scale * max(heights)
    drawn = Markup('<path d="M0 {0:.1f}H760"/><text y="{0:.1f}" dy="-6">{1}</text>').format(zero, zero_label)
    for name, x, y in points:
        drawn += Markup(
            '<g transform="translate({:.1f})" text-anchor="middle"><circle cy="{y:.1f}" r="5"/>'
            '<text y="{y:.1f}" dy="-10">{}: {:+.1f}</text><text y="178">{}</text></g>'
        ).format(80 + 620 * x / right, name, y, x, y=zero - scale * y)
    return Markup(
        '<svg class="dots" viewBox="0 0 766 205" role="img" aria-label="gain against {0}">{1}'
        '<text x="383" y="198" text-anchor="middle">{0}</text></svg>'
    ).format(x_label, drawn)


def _x_of(index: int, count: int) -> float:
    return _CURVE_WIDTH * index / max(1, count - 1)


def _y_of(value: float) -> float:
    return _CURVE_HEIGHT * (1 - min(1.0, max(0.0, value)))


@lru_cache(maxsize=1)
def _environment() -> jinja2.Environment:
    environment = jinja2.Environment(
        loader=jinja2.FileSystemLoader(TEMPLATES),
        autoescape=True,
        undefined=jinja2.StrictUndefined,
        trim_blocks=True,
        lstrip_blocks=True,
    )
    environment.filters["percent"] = percent
    environment.filters["sentence"] = lambda text: text[:1].upper() + text[1:]  # capitalize lowers the rest
    environment.filters["data_uri"] = data_uri
    environment.filters["without_folder"] = lambda place: without_folder(str(place))
    return environment
