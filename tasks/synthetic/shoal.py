"""Footage that is hard on purpose: a static camera films a shoal in which most fish only drift.

The drifting fish become a part of the background plate, so the default pipeline misses them. It finds those that swim,
and from them a detector learns what all fish look like.
"""

from __future__ import annotations

from dataclasses import dataclass
from functools import partial

import numpy as np

from tasks.synthetic.painter import Ground, Painter, Piece, build_scene
from tasks.synthetic.scene import Bend, Path, Pose, Scene, Thing, VirtualCamera
from tasks.synthetic.textures import Material, smooth_outline

SHOAL_CLIPS = tuple(f"shoal_{number}" for number in range(1, 7))

_WATER = Material(pattern="billows", colours="#4d8076 #56897c #62927f", size=90, contrast=0.5)
_BED = Material(pattern="pebbles", colours="#477568 #54836f #5f8c74", size=16, contrast=0.3)
_SKIN = Material(pattern="patches", colours="#8a9096 #c9ced2", size=5, contrast=0.5)
_OUTLINE = [(0.5, 0), (0.4, 0.11), (0.15, 0.19), (-0.1, 0.15), (-0.32, 0.05), (-0.5, 0.17), (-0.45, 0)]
_LENGTH = 24.0  # in scene units
_SPEEDS = (2.0,) * 7 + (0.2,) * 17  # of each fish, in units per frame
_PLACES = [(-84 + 48 * column + 24 * (row % 2), -75 + 24 * row) for row in range(6) for column in range(4)]
_STATIC = VirtualCamera(sways=((0.0, 1.0, 0.0),) * 4)


def shoal_scene(name: str, *, seed: int, num_frames: int, size: tuple[int, int]) -> Scene:
    """Build one of ``SHOAL_CLIPS``. The seed determines the textures, and the paths of the fish."""
    rng = np.random.default_rng((seed, *name.encode()))
    grounds = [
        Ground(material=_WATER, depth=(0.5, 0, 0)),
        Ground(material=_BED, depth=(0.51, 0, 0), horizon=70, scale=30),
    ]
    places = rng.permutation(_PLACES) + rng.uniform(-6, 6, (len(_PLACES), 2))
    fish = [partial(_fish, speed, (x, y), num_frames) for speed, (x, y) in zip(_SPEEDS, places, strict=True)]
    scene_seed = int(rng.integers(2**32))
    return build_scene(
        grounds, fish, _STATIC, size=size, num_frames=num_frames, seed=scene_seed, frames_per_second=30, draft=True
    )


def _fish(speed: float, centre: tuple[float, float], num_frames: int, painter: Painter) -> Thing:
    rng = painter.rng
    length = _LENGTH * rng.uniform(0.85, 1.15)
    body = painter.draw(Piece(outlines=[length * smooth_outline(_OUTLINE, mirrored=True)], material=_SKIN))
    heading = rng.choice([0, np.pi]) + rng.uniform(-0.1, 0.1)
    speed *= rng.uniform(0.8, 1.2)
    path = _Line(centre=centre, heading=heading, speed=speed, start=-speed * num_frames / 2)
    return Thing(parts=(body,), path=path, bend=Bend(sway=(0.05 * length, length / 2, length, 0.08)))


@dataclass(frozen=True, kw_only=True)
class _Line(Path):
    """Steady travel through ``centre``, for which ``start`` and ``speed`` are in units."""

    heading: float
    radii: tuple[float, float] = (0.0, 0.0)

    def pose(self, time: float) -> Pose:
        distance = self.start + self.speed * time
        x, y = self.centre + distance * np.array([np.cos(self.heading), np.sin(self.heading)])
        return Pose(x=x, y=y, angle=self.heading, gait=distance / self.gait)
