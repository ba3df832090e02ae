"""Procedural textures and shapes, made from filtered noise and outlines.

A ``Material`` is a pattern, a palette and a size; ``paint`` fills a canvas with it. Lengths are in scene units: a frame
is 216 units high at every resolution, so that a scene looks the same at each.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any

import cv2
import numpy as np
import numpy.typing as npt

Array = npt.NDArray[np.floating[Any]]
"""Images and coordinates, float32."""

LIGHT = (-0.55, -0.65, 1.0)
"""Direction of the light in every scene: from the upper left, on the viewer's side."""

_SUBPIXEL_BITS = 4  # OpenCV draws polygons at 1/16 of a texel


@dataclass(frozen=True, kw_only=True)
class Canvas:
    """A rectangle of texels centred on the origin. Sizes are in units, and ``density`` is in texels per unit."""

    half_width: float
    half_height: float
    density: float

    @property
    def shape(self) -> tuple[int, int]:
        """Rows and columns in texels."""
        return int(np.ceil(2 * self.half_height * self.density)), int(np.ceil(2 * self.half_width * self.density))

    def grid(self) -> tuple[Array, Array]:
        """Return x and y of every texel's centre in units, both [rows, columns]."""
        y, x = (np.mgrid[: self.shape[0], : self.shape[1]].astype(np.float32) + 0.5) / np.float32(self.density)
        return x - self.half_width, y - self.half_height

    def texels(self, points: npt.ArrayLike) -> npt.NDArray[np.int32]:
        """Convert points in units [..., 2] to OpenCV's fixed-point polygon coordinates."""
        corner = np.array([self.half_width, self.half_height])
        texels = (np.asarray(points, float) + corner) * self.density - 0.5
        return np.rint(texels * (1 << _SUBPIXEL_BITS)).astype(np.int32)


# Noise.


def fractal(canvas: Canvas, rng: np.random.Generator, size: float, fall: float = 2.0) -> Array:
    """Return noise of all scales below ``size`` units, uniform in 0..1; a smaller ``fall`` is rougher."""
    return _filtered_noise(canvas, rng, size, lambda frequency: (1 + frequency**2) ** (-fall / 2))


def ripples(canvas: Canvas, rng: np.random.Generator, size: float, spread: float = 0.25) -> Array:
    """Return noise of one scale, ``size`` units from crest to crest, uniform in 0..1."""
    return _filtered_noise(
        canvas, rng, size, lambda frequency: np.exp(-(np.log(frequency + 1e-6) ** 2) / spread**2 / 2)
    )


def _filtered_noise(canvas: Canvas, rng: np.random.Generator, size: float, gain: Callable[[Array], Array]) -> Array:
    """Filter white noise; ``gain`` depends on the frequency in cycles per ``size``."""
    rows, columns = (cv2.getOptimalDFTSize(side + 8) for side in canvas.shape)
    spectrum = np.fft.rfft2(rng.standard_normal((rows, columns), dtype=np.float32))
    frequency = np.hypot(np.fft.fftfreq(rows)[:, None], np.fft.rfftfreq(columns)) * max(size * canvas.density, 2.0)
    weight = gain(frequency)
    weight[0, 0] = 0
    values = np.fft.irfft2(spectrum * weight, s=(rows, columns))[: canvas.shape[0], : canvas.shape[1]]
    values = (values - values.mean()) / values.std()
    return (1 / (1 + np.exp(-1.702 * values))).astype(np.float32)  # 1.702: the logistic nearest to the normal's CDF


def warp(image: Array, canvas: Canvas, rng: np.random.Generator, size: float, amount: float) -> Array:
    """Displace an image by smooth noise of up to ``amount`` units."""
    y, x = np.mgrid[: image.shape[0], : image.shape[1]].astype(np.float32)
    dx, dy = ((ripples(canvas, rng, size, 0.5) - 0.5) * np.float32(2 * amount * canvas.density) for _ in range(2))
    return cv2.remap(image, x + dx, y + dy, cv2.INTER_LINEAR, borderMode=cv2.BORDER_REFLECT_101)


def soften(image: Array, canvas: Canvas, radius: float) -> Array:
    """Blur by ``radius`` units."""
    return cv2.GaussianBlur(image, (0, 0), max(radius * canvas.density, 0.3))


def step(low: float, high: float, values: Array) -> Array:
    """Return the smoothstep from 0 at ``low`` to 1 at ``high``."""
    t = np.clip((values - np.float32(low)) / np.float32(high - low), 0, 1)
    return t * t * (3 - 2 * t)


def relief(height: Array, canvas: Canvas) -> Array:
    """Return the diffuse shading of a height map in units; a flat surface gives 1."""
    blurred = cv2.GaussianBlur(height.astype(np.float32) * np.float32(canvas.density), (0, 0), 0.8)
    slope_x, slope_y = (cv2.Sobel(blurred, cv2.CV_32F, *axis, ksize=3) / 8 for axis in ((1, 0), (0, 1)))
    lit = LIGHT[2] - slope_x * LIGHT[0] - slope_y * LIGHT[1]
    return np.clip(lit / np.sqrt(slope_x**2 + slope_y**2 + 1) / LIGHT[2], 0.25, 1.6)


# Shapes.


def smooth_outline(points: npt.ArrayLike, *, mirrored: bool = False) -> Array:
    """Return a smooth closed curve through points [n, 2] (Catmull-Rom).

    With ``mirrored``, the points describe the side y >= 0, and the other side is their reflection.
    """
    p = np.asarray(points, np.float64)
    if mirrored:
        back = p[::-1] * (1, -1)
        p = np.concatenate([p, back[np.abs(back[:, 1]) > 1e-6]])
    before = np.roll(p, 1, 0)
    after = np.roll(p, -1, 0)
    later = np.roll(p, -2, 0)
    t = np.linspace(0, 1, 12, endpoint=False)[:, None, None]
    curve = p + (after - before) * t / 2 + (before - 2.5 * p + 2 * after - later / 2) * t**2
    curve += (3 * p - before - 3 * after + later) * t**3 / 2
    return curve.swapaxes(0, 1).reshape(-1, 2).astype(np.float32)


def ellipse(x: float, y: float, half_width: float, half_height: float) -> Array:
    """Return the outline of an ellipse, 40 points."""
    t = np.linspace(0, 2 * np.pi, 40, endpoint=False)
    return np.stack([x + half_width * np.cos(t), y + half_height * np.sin(t)], -1).astype(np.float32)


def coverage(canvas: Canvas, outlines: Sequence[npt.ArrayLike]) -> Array:
    """Return how much of every texel the union of the outlines covers, 0..1."""
    image = np.zeros(canvas.shape, np.uint8)
    for outline in outlines:
        cv2.fillPoly(image, [canvas.texels(outline)], 255, cv2.LINE_AA, _SUBPIXEL_BITS)
    return image.astype(np.float32) / 255


def bulge(mask: Array, canvas: Canvas, half_thickness: float) -> Array:
    """Return the shading that makes a silhouette look like a rounded body."""
    inside = cv2.distanceTransform((mask > 0.5).astype(np.uint8), cv2.DIST_L2, 5) / np.float32(canvas.density)
    return relief(soften(half_thickness * _dome(inside / half_thickness), canvas, half_thickness / 6), canvas)


def _dome(t: Array) -> Array:
    return np.sqrt(1 - (1 - np.clip(t, 0, 1)) ** 2)


# Patterns. Each returns two [h, w] maps: a tone, which indexes the palette, and a shade, which scales the brightness.

Pattern = Callable[[Canvas, np.random.Generator, float], tuple[Array, Array]]


def _plain(canvas: Canvas, rng: np.random.Generator, size: float) -> tuple[Array, Array]:
    return fractal(canvas, rng, size), 0.85 + 0.3 * fractal(canvas, rng, 3, 1.0)


def _cells(canvas: Canvas, rng: np.random.Generator, size: float, *, lumps: float = 0.0) -> tuple[Array, Array]:
    """Domed cells with dark gaps: pebbles, or with ``lumps`` the crowns of trees."""
    pitch = size * canvas.density
    row, column = np.mgrid[-1 : canvas.shape[0] / pitch + 1, -1 : canvas.shape[1] / pitch + 1]
    seeds = np.stack([row, column + 0.5 * (row % 2)], -1) + rng.uniform(-0.45, 0.45, (*row.shape, 2))
    seeds = np.rint(seeds * pitch).astype(int).reshape(-1, 2)
    seeds = seeds[((seeds >= 0) & (seeds < canvas.shape)).all(1)]
    empty = np.ones(canvas.shape, np.uint8)
    empty[tuple(seeds.T)] = 0
    _, label = cv2.distanceTransformWithLabels(empty, cv2.DIST_L2, 5, labelType=cv2.DIST_LABEL_PIXEL)
    border = cv2.morphologyEx(label.astype(np.float32), cv2.MORPH_GRADIENT, np.ones((3, 3))) > 0
    edge = cv2.distanceTransform((~border).astype(np.uint8), cv2.DIST_L2, 5) / np.float32(pitch)
    edge = warp(edge, canvas, rng, 1.5 * size, 0.1 * size)
    fine = fractal(canvas, rng, 7 if lumps else 2.5, 1.3)
    height = soften(_dome(edge / 0.4), canvas, 0.09 * size) * np.float32(0.3 * size) + lumps * fine
    tone = 0.8 * rng.random(len(seeds) + 1, dtype=np.float32)[label] + 0.2 * fractal(canvas, rng, size, 1.4)
    return tone, relief(height, canvas) * (0.3 + 0.7 * step(0, 0.16, edge)) * (0.8 + 0.4 * fine)


def _dabs(canvas: Canvas, rng: np.random.Generator, size: float, *, shape: Array, turn: float) -> tuple[Array, Array]:
    """Scatter one small shape many times, each with a shadow: leaves or blades of grass."""
    count = int(4 * canvas.half_width * canvas.half_height / (0.42 * size * np.abs(shape).max()) ** 2)
    places = rng.uniform(-1, 1, (count, 1, 2)) * (canvas.half_width, canvas.half_height)
    angles = rng.uniform(-turn, turn, count)
    cosine = np.cos(angles)
    sine = np.sin(angles)
    rotation = np.stack([np.stack([cosine, -sine], -1), np.stack([sine, cosine], -1)], -2)  # (m, 2, 2)
    dabs = np.einsum("mij,nj->mni", rotation, shape) * size * rng.uniform(0.6, 1.25, (count, 1, 1)) + places
    image = np.full((*canvas.shape, 3), 70, np.uint8)  # tone, shade, unused
    shadow = np.rint(np.array([0.9, 1.1]) * canvas.density * (1 << _SUBPIXEL_BITS)).astype(np.int32)
    for texels, tone, shade in zip(
        canvas.texels(dabs), rng.uniform(0, 255, count), rng.normal(200, 24, count), strict=True
    ):
        cv2.fillPoly(image, [texels + shadow], (20, 70, 0), cv2.LINE_AA, _SUBPIXEL_BITS)
        cv2.fillPoly(image, [texels], (tone, min(shade, 255), 0), cv2.LINE_AA, _SUBPIXEL_BITS)
    clumps = 0.65 + 0.6 * fractal(canvas, rng, 6 * size, 2.0)
    return image[..., 0] / np.float32(255), image[..., 1] / np.float32(200) * clumps


def _bricks(canvas: Canvas, rng: np.random.Generator, size: float) -> tuple[Array, Array]:
    """Running bond; the mortar has the first colour."""
    x, y = canvas.grid()
    course = np.floor(y / (size / 2.4))
    along = x / size + 0.5 * (course % 2)
    across = y / (size / 2.4) % 1
    edge = np.minimum(np.minimum(along % 1, 1 - along % 1) * size, np.minimum(across, 1 - across) * size / 2.4)
    inside = step(0.5, 1.5, warp(edge, canvas, rng, 6, 0.7))
    rough = fractal(canvas, rng, 9, 1.2)
    brick = rng.random(4096, dtype=np.float32)[(course * 131 + np.floor(along) * 17).astype(int) % 4096]
    shade = relief(2 * inside + 2.4 * rough, canvas) * (0.75 + 0.45 * fractal(canvas, rng, 120))
    return inside * (0.3 + 0.5 * brick + 0.3 * (rough - 0.3)), shade


def _billows(canvas: Canvas, rng: np.random.Generator, size: float) -> tuple[Array, Array]:
    """Clouds, water or sand: soft heaps lit from the side."""
    tone = warp(0.7 * fractal(canvas, rng, size, 1.9) + 0.3 * fractal(canvas, rng, size / 3, 1.7), canvas, rng, size, 6)
    return tone, 0.6 + 0.4 * relief(soften(tone, canvas, 1.5) * np.float32(0.25 * size), canvas)


def _patches(canvas: Canvas, rng: np.random.Generator, size: float) -> tuple[Array, Array]:
    """Animal coats: uniformly coloured patches with sharp borders."""
    tone = 4 * warp(fractal(canvas, rng, size, 2.6), canvas, rng, size / 2, 4)
    return (np.floor(tone) + step(0.42, 0.58, tone % 1)) / 4, 0.85 + 0.3 * fractal(canvas, rng, 3, 1.1)


def _maze(canvas: Canvas, rng: np.random.Generator, size: float) -> tuple[Array, Array]:
    winding = step(0.45, 0.57, warp(ripples(canvas, rng, size, 0.16), canvas, rng, 1.6 * size, 2.5))
    return 0.5 * winding + 0.45 * fractal(canvas, rng, 40), 0.88 + 0.24 * fractal(canvas, rng, 4, 1.1)


def _feathers(canvas: Canvas, rng: np.random.Generator, size: float) -> tuple[Array, Array]:
    """Colours change from the x axis outwards, across fine barbs ``size`` units apart."""
    x, y = canvas.grid()
    tone = np.abs(y) / np.float32(canvas.half_height) + 0.15 * (fractal(canvas, rng, 14) - 0.5)
    barbs = 0.8 + 0.24 * np.sin(np.abs(y) * (2 * np.pi / size) + 0.25 * x)
    return tone, barbs * (0.84 + 0.3 * fractal(canvas, rng, 3, 1.1))


def _checks(canvas: Canvas, rng: np.random.Generator, size: float) -> tuple[Array, Array]:
    x, y = canvas.grid()
    diamonds = np.floor((x + y) / size) + np.floor((x - y) / size)
    return diamonds % 4 / 3.2 + 0.12 * fractal(canvas, rng, 7, 1.3), 0.9 + 0.2 * fractal(canvas, rng, 3, 1.0)


_LEAF = smooth_outline([(-0.5, 0), (0, 0.2), (0.5, 0), (0, -0.2)])[::4]
_BLADE = np.array([(-0.08, 0), (-0.05, -0.5), (0.1, -1), (0.08, -0.5), (0.08, 0)], np.float32)

PATTERNS: dict[str, Pattern] = {
    "plain": _plain,
    "pebbles": _cells,
    "trees": lambda canvas, rng, size: _cells(canvas, rng, size, lumps=3.0),
    "leaves": lambda canvas, rng, size: _dabs(canvas, rng, size, shape=_LEAF, turn=np.pi),
    "grass": lambda canvas, rng, size: _dabs(canvas, rng, size, shape=_BLADE, turn=0.9),
    "bricks": _bricks,
    "billows": _billows,
    "patches": _patches,
    "maze": _maze,
    "feathers": _feathers,
    "checks": _checks,
}


@dataclass(frozen=True, kw_only=True)
class Material:
    """A pattern with its colours, such as ``"#a2532e #d6cfae"``, and the size of its repeating element in units.

    A ``contrast`` below 1 flattens the texture, as on smooth surfaces, in haze or in the dark.
    """

    pattern: str
    colours: str
    size: float = 12.0
    contrast: float = 1.0


def paint(material: Material, canvas: Canvas, rng: np.random.Generator) -> Array:
    """Fill a canvas with a material, [h, w, 3] in 0..1."""
    tone, shade = PATTERNS[material.pattern](canvas, rng, material.size)
    palette = np.array([[int(code[i : i + 2], 16) / 255 for i in (1, 3, 5)] for code in material.colours.split()])
    stops = np.linspace(0, 1, len(palette))
    colour = np.stack([np.interp(tone, stops, channel) for channel in palette.T], -1)
    colour *= shade[..., None]
    if material.contrast < 1:
        mean = colour.mean((0, 1))
        colour = mean + material.contrast * (colour - mean)
    return np.clip(colour, 0, 1).astype(np.float32)
