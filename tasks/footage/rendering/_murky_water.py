"""Footage that is hard on purpose: a panning camera films distant fish that have nearly the colour of the water.

The default pipeline misses them, but they change enough against the background for a training to learn them. Every
fourth clip also has a near fish, which the default pipeline finds.
"""

from __future__ import annotations

from dataclasses import dataclass
from functools import partial

import numpy as np

from tasks.footage.rendering.painter import Ground, Painter, Piece, build_scene
from tasks.footage.rendering.scene import Bend, Camera, Path, Pose, Scene, Thing
from tasks.footage.rendering.textures import Material, smooth_outline

MURKY_CLIPS = tuple(f"murky_{number}" for number in range(1, 7))

_WATER = Material(pattern="billows", colours="#4d8076 #56897c #62927f", size=90, contrast=0.5)
_BED = Material(pattern="pebbles", colours="#477568 #54836f #5f8c74", size=16, contrast=0.3)
# colour, and length in scene units
_DISTANT_FISH = (("#4b7c77", 31.0), ("#4d7f7a", 31.0), ("#4e807b", 30.0), ("#4f817c", 29.0))
_NEAR_FISH = ("#c4d0d8", 44.0)
_LANES = (-80.0, -42.0, -4.0, 34.0)  # one fish swims in each, so that they rarely touch
_OUTLINE = [(0.5, 0), (0.4, 0.11), (0.15, 0.19), (-0.1, 0.15), (-0.32, 0.05), (-0.5, 0.17), (-0.45, 0)]
_SPEEDS = (3.0, 3.8)  # units per frame
_PANNING = Camera(sways=((25.0, 160.0, 0.0), (4.0, 120.0, 0.0), (0.0, 1.0, 0.0), (0.0, 1.0, 0.0)))


def murky_scene(name: str, *, seed: int, num_frames: int, size: tuple[int, int]) -> Scene:
    """Build one of ``MURKY_CLIPS``. The seed determines the textures, and the paths of the fish."""
    rng = np.random.default_rng((seed, *name.encode()))
    grounds = [
        Ground(material=_WATER, depth=(0.5, 0, 0)),
        Ground(material=_BED, depth=(0.51, 0, 0), horizon=70, scale=30),
    ]
    kinds = (_NEAR_FISH, *_DISTANT_FISH[1:]) if name in MURKY_CLIPS[3::4] else _DISTANT_FISH
    fish = [partial(_fish, *kind, lane, num_frames) for kind, lane in zip(kinds, rng.permutation(_LANES), strict=True)]
    scene_seed = int(rng.integers(2**32))
    return build_scene(
        grounds, fish, _PANNING, size=size, num_frames=num_frames, seed=scene_seed, frames_per_second=30, draft=True
    )


def _fish(colour: str, length: float, lane: float, num_frames: int, painter: Painter) -> Thing:
    rng = painter.rng
    length *= rng.uniform(0.93, 1.07)
    skin = Material(pattern="plain", colours=colour, contrast=0.2)
    body = painter.draw(Piece(outlines=[length * smooth_outline(_OUTLINE, mirrored=True)], material=skin))
    heading = rng.choice([0, np.pi]) + rng.uniform(-0.1, 0.1)
    speed = rng.uniform(*_SPEEDS)
    path = _Line(centre=(rng.uniform(-110, 110), lane), heading=heading, speed=speed, start=-speed * num_frames / 2)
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
