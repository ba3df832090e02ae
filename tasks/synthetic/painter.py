"""Paint the textures of a scene: objects from outlines and materials, and background layers that cover the view."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace

import numpy as np
import numpy.typing as npt

from tasks.synthetic.scene import UNITS_PER_HEIGHT, Bend, Part, Scene, Thing, VirtualCamera, apply
from tasks.synthetic.textures import Array, Canvas, Material, bulge, coverage, fractal, paint, step

_TEXELS_PER_PIXEL = 1.5  # at 1 the textures look blurred; above 2 they are slow and alias
_DRAFT_TEXELS_PER_PIXEL = 1.0


@dataclass(frozen=True, kw_only=True, eq=False)
class Piece:
    """Outlines [n, 2] in scene units, filled with a material. A ``thickness`` above 0 shades it as a rounded body."""

    outlines: Sequence[npt.ArrayLike]
    material: Material
    thickness: float = 0.0


@dataclass(frozen=True, kw_only=True)
class Ground:
    """A layer of the background.

    Attributes:
        depth: as in ``Thing``.
        islands: fraction of the view that the layer covers, in patches of ``scale`` units; 1 covers all of it.
        horizon: the layer starts this far below the centre of the frame, at an edge whose roughness is ``scale``.
        waves, ripple: become ``bend`` and ``ripple`` of the ``Thing``.
    """

    material: Material
    depth: tuple[float, float, float]
    islands: float = 1.0
    horizon: float | None = None
    scale: float = 80.0
    waves: Bend = field(default_factory=Bend)
    ripple: float = 0.0


class Painter:
    """Draws the parts of one scene with one random generator."""

    def __init__(self, size: tuple[int, int], rng: np.random.Generator, *, draft: bool = False) -> None:
        self.rng = rng
        texels_per_pixel = _DRAFT_TEXELS_PER_PIXEL if draft else _TEXELS_PER_PIXEL
        self._density = texels_per_pixel * size[0] / UNITS_PER_HEIGHT

    def draw(self, *pieces: Piece, **turning: float | tuple[float, float]) -> Part:
        """Composite pieces in order into one part that faces +x. ``turning`` holds the joint arguments of ``Part``."""
        points = np.concatenate([np.asarray(outline) for piece in pieces for outline in piece.outlines])
        half_width, half_height = np.abs(points).max(0) + 2
        canvas = Canvas(half_width=float(half_width), half_height=float(half_height), density=self._density)
        colour = np.zeros((*canvas.shape, 3), np.float32)
        alpha = np.zeros(canvas.shape, np.float32)
        for piece in pieces:
            mask = coverage(canvas, piece.outlines)
            surface = paint(piece.material, canvas, self.rng)
            if piece.thickness:
                surface = surface * bulge(mask, canvas, piece.thickness)[..., None]
            colour += (surface - colour) * mask[..., None]
            alpha = np.maximum(alpha, mask)
        return Part(pixels=_premultiplied(colour, alpha), canvas=canvas, **turning)  # type: ignore[arg-type]

    def spread(self, ground: Ground, half_size: tuple[float, float]) -> Thing:
        """Paint a background layer that covers a view of this half width and half height."""
        reach = 1.5 * max(abs(ground.waves.sway[0]), abs(ground.waves.sweep[0]))
        canvas = Canvas(half_width=half_size[0] + reach, half_height=half_size[1] + reach, density=self._density)
        colour = paint(ground.material, canvas, self.rng)
        mask = np.ones(canvas.shape, np.float32)
        if ground.horizon is not None:
            crest = ground.horizon + ground.scale * (fractal(canvas, self.rng, 4 * ground.scale + 8)[:1] - 0.5)
            mask = step(-0.7, 0.7, canvas.grid()[1] - crest)
        elif ground.islands < 1:
            edge = 0.15 * fractal(canvas, self.rng, 0.16 * ground.scale, 2.0) - 0.075
            least = 1 - ground.islands
            mask = step(least - 0.012, least + 0.012, fractal(canvas, self.rng, ground.scale, 3.2) + edge)
        part = Part(pixels=_premultiplied(colour, mask), canvas=canvas)
        shadow = 0.0 if mask.min() == 1 or ground.ripple else 5.0
        return Thing(parts=(part,), depth=ground.depth, shadow=shadow, bend=ground.waves, ripple=ground.ripple)


def build_scene(
    grounds: Sequence[Ground],
    objects: Sequence[Callable[[Painter], Thing]],
    camera: VirtualCamera,
    *,
    size: tuple[int, int],
    num_frames: int,
    seed: int,
    frames_per_second: int = 24,
    draft: bool = False,
) -> Scene:
    """Paint a scene of ``size`` (height, width); the same arguments give the same scene.

    The farthest background layer fills the view, and nearer layers occlude farther ones.
    """
    painter = Painter(size, np.random.default_rng(seed), draft=draft)
    scene = Scene(
        size=size,
        num_frames=num_frames,
        things=(),
        camera=camera,
        seed=seed,
        frames_per_second=frames_per_second,
        draft=draft,
    )
    things = [painter.spread(ground, _view(scene, ground.depth)) for ground in grounds]
    things += [draw(painter) for draw in objects]
    return replace(scene, things=tuple(sorted(things, key=lambda thing: thing.depth[0])))


def _view(scene: Scene, depth: tuple[float, float, float]) -> tuple[float, float]:
    """Return the half width and half height, in units, of the area of a plane that is visible during the clip."""
    height, width = scene.size
    corners = np.array([-2.0, width + 2, -2, width + 2]), np.array([-2.0, -2, height + 2, height + 2])
    plane = Thing(parts=(), depth=depth)
    times = np.arange(-1.0, scene.num_frames + 1)
    seen = [np.abs(apply(np.linalg.inv(scene.projection(plane, time)), corners)).max(1) for time in times]
    half_width, half_height = np.max(seen, 0)
    return float(half_width), float(half_height)


def _premultiplied(colour: Array, alpha: Array) -> Array:
    return np.dstack([np.clip(colour, 0, 1) * alpha[..., None], alpha]).astype(np.float32)
