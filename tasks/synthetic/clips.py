"""The scenes of the demo.

Six are easy: a fish, a beetle, a van, a parrot, a soft blob and a kite, each on its own background.

The shoals are hard on purpose: a static camera films fish of which most only drift. These become a part of the
background plate, so the default pipeline misses them. It finds those that swim, and from them a detector learns what
all fish look like.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import partial

import numpy as np

from tasks.synthetic.painter import Ground, Painter, Piece, build_scene
from tasks.synthetic.scene import Bend, Path, Pose, Scene, Thing, VirtualCamera
from tasks.synthetic.textures import Array, Material, ellipse, smooth_outline


def _piece(outlines: list[Array], pattern: str, colours: str, size: float = 18, thickness: float = 0) -> Piece:
    return Piece(outlines=outlines, material=Material(pattern=pattern, colours=colours, size=size), thickness=thickness)


def _symmetric(*points: tuple[float, float]) -> Array:
    return smooth_outline(points, mirrored=True)


def _pair(*points: tuple[float, float]) -> list[Array]:
    outline = smooth_outline(points)
    return [outline, outline * np.array([1, -1], np.float32)]


def _box(left: float, top: float, right: float, bottom: float, slant: float = 0) -> Array:
    return np.array([(left, top), (right - slant, top), (right, bottom), (left, bottom)], np.float32)


def _eyes(x: float, y: float, other_x: float, other_y: float, radius: float) -> list[Piece]:
    places = [(x, y), (other_x, other_y)]
    return [
        _piece([ellipse(x, y, radius, radius) for x, y in places], "plain", "#f2ead2 #fffdf0"),
        _piece([ellipse(x + radius / 4, y, 0.6 * radius, 0.6 * radius) for x, y in places], "plain", "#14110f #221d19"),
    ]


def _koi(painter: Painter) -> Thing:
    tail = _symmetric((-60, 4), (-78, 16), (-101, 30), (-97, 14), (-88, 0))
    fins = [*_pair((40, 20), (30, 42), (10, 55), (2, 48), (14, 22)), tail]
    body = _symmetric((80, 0), (73, 11), (54, 23), (25, 29), (-8, 27), (-38, 18), (-66, 9))
    fish = painter.draw(
        _piece(fins, "feathers", "#f3e3c0 #dca56a #c8622c", 5, thickness=6),
        _piece([body], "patches", "#20242a #efe6cb #f7f1de #c8501f #e08a35", 40, thickness=24),
        *_eyes(63, 13, 63, -13, radius=4.5),
    )
    return Thing(parts=(fish,), bend=Bend(sway=(14, 70, 170, 0.028)), shadow=12)


def _beetle(painter: Painter) -> Thing:
    legs = []
    for index, (hip, knee, foot) in enumerate(
        [(30, (43, 50), (60, 66)), (4, (5, 57), (0, 76)), (-24, (-42, 52), (-62, 66))]
    ):
        for side in (1, -1):
            bow = smooth_outline([(hip - 5, 24), (hip + 5, 24), (knee[0] + 6, knee[1]), foot, (knee[0] - 6, knee[1])])
            leg = _piece([bow * np.array([1, side], np.float32)], "plain", "#6a4322 #b98a4a #e8b868", 5, thickness=5)
            phase = np.pi * ((index + (side < 0)) % 2)  # three legs step together, then the other three
            legs.append(painter.draw(leg, joint=(hip, 26.0 * side), swing=0.26, phase=phase))
    neck = _symmetric((54, 11), (46, 28), (30, 37), (20, 34), (22, 0))
    body = painter.draw(
        _piece([ellipse(56, 0, 14, 15), *_pair((60, 6), (74, 14), (84, 9), (72, 5))], "plain", "#1c1a14 #4a3b20", 9, 9),
        _piece([ellipse(-12, 0, 57, 46)], "maze", "#1f5138 #3f7d3a #a8a23c #d39a4e #ecd9a0", 17, thickness=34),
        _piece([neck], "plain", "#3f4d26 #8a7a35 #d39a4e", 20, thickness=16),
    )
    return Thing(parts=(*legs, body))


def _van(painter: Painter) -> Thing:
    sides = [(-92, -34), (-82, -47), (-40, -50), (30, -50), (64, -45), (84, -10), (94, 2), (95, 26), (84, 32), (0, 33),
             (-84, 33), (-94, 26), (-95, -4)]  # fmt: skip
    shell = smooth_outline(sides)
    windows = [
        _box(-78, -36, -46, -10),
        _box(-40, -36, -6, -10),
        _box(0, -36, 32, -10),
        _box(38, -36, 76, -10, slant=14),
    ]
    around = np.linspace(0, 2 * np.pi, 6)[:-1]
    petals = [
        ellipse(x + size * np.cos(angle), y + size * np.sin(angle), 0.75 * size, 0.75 * size)
        for x, y, size in [(-70, 12, 5), (-14, 10, 6), (14, 18, 4), (30, 8, 5), (74, 12, 4), (-28, 24, 3)]
        for angle in around
    ]
    body = painter.draw(
        _piece([shell], "plain", "#d9c7a2 #efe4c8 #f7f0dd", thickness=11),
        _piece([np.clip(shell, (-99, -2), (99, 99))], "plain", "#1f5a5c #2f7d79 #4f9d93"),
        _piece([_box(-95, -4, 92, -1)], "plain", "#b5532f #8a4326"),
        _piece(windows, "billows", "#24323a #3f5a63 #7c949a #d7e3e2", 26),
        _piece(petals, "plain", "#f3ead6 #e2b13c #d9774a", 30),
        _piece([ellipse(90, 10, 5, 7)], "plain", "#f6e3a1 #fff6d0"),
        _piece([_box(-98, 27, 98, 34)], "plain", "#8f8a80 #d8d2c4"),
        _piece([ellipse(-47, 31, 21, 20), ellipse(50, 31, 21, 20)], "plain", "#171716 #171716"),
    )
    wheels = [
        painter.draw(
            _piece([ellipse(x, 31, 17, 17)], "plain", "#1c1b1b #4a4744", 5),
            _piece([ellipse(x, 31, 10.5, 10.5)], "plain", "#b8b1a4 #e9e2d2"),
            _piece(
                [ellipse(x + 6 * np.cos(a), 31 + 6 * np.sin(a), 2.6, 2.6) for a in around], "plain", "#5d3a35 #b5432d"
            ),
            joint=(x, 31.0),
            roll=1 / 17,
        )
        for x in (-47.0, 50.0)
    ]
    return Thing(parts=(body, *wheels), shadow=5)


def _macaw(painter: Painter) -> Thing:
    wings = _pair((30, 9), (34, 36), (27, 66), (7, 97), (-7, 102), (-13, 92), (-17, 80), (-21, 60), (-24, 36), (-20, 9))
    tail = _symmetric((-30, 10), (-60, 12), (-92, 9), (-105, 0))
    body = _symmetric((60, 0), (55, 8), (42, 13), (22, 17), (-10, 15), (-36, 9), (-44, 0))
    bird = painter.draw(
        _piece([tail], "feathers", "#a8231c #c9341f #2c6fa8 #1f4486", 4, thickness=9),
        _piece(wings, "feathers", "#a8231c #c9341f #e3b53a #5c9a3c #2c6fa8 #1f4486", 8, thickness=12),
        _piece([_symmetric((56, 7), (66, 6), (74, 0))], "plain", "#2b2824 #4a443c"),
        _piece([body], "maze", "#8f1d17 #c9341f #e05a33", 5, thickness=14),
        *_eyes(48, 8, 48, -8, radius=3),
    )
    return Thing(parts=(bird,), bend=Bend(stretch=(0, 0.14), sweep=(10, 0, 100, 0)), shadow=30)


def _jelly(painter: Painter) -> Thing:
    t = np.linspace(0, 2 * np.pi, 20, endpoint=False)
    radius = 58 * (1 + 0.05 * np.sin(2 * t) + 0.06 * np.sin(3 * t + 1) + 0.03 * np.sin(5 * t + 2))
    blob = painter.draw(
        _piece(
            [smooth_outline(np.stack([radius * np.cos(t), 0.92 * radius * np.sin(t)], -1))],
            "maze", "#2f6b58 #93bf62 #d9d27a #4a2350 #b2577a", 15, thickness=40,
        ),
        *_eyes(14, -6, 40, -4, radius=9.5),
    )  # fmt: skip
    return Thing(parts=(blob,), bend=Bend(stretch=(0.1, -0.09), sway=(6, 0, 60, 0.045), sweep=(6, 30, 70, 0.05)))


def _kite(painter: Painter) -> Thing:
    bows = [np.array([(0, y), (side * 15, y - 6), (side * 15, y + 6)]) for y in (71, 87, 103) for side in (1, -1)]
    kite = painter.draw(
        _piece([_box(-3, 50, 3, 106)], "plain", "#e8b04a #c23b2e"),
        _piece(bows, "plain", "#24507f #3b78ab #f2ead8", 10),
        _piece(
            [np.array([(0, -62), (54, -14), (0, 60), (-54, -14)])],
            "checks", "#c23b2e #e8b04a #f2ead8 #3b78ab #24507f", 15, thickness=9,
        ),
        _piece([_box(-1, -61, 1, 59), _box(-53, -15, 53, -13)], "plain", "#5a3420 #7a4a2c"),
    )  # fmt: skip
    return Thing(parts=(kite,), bend=Bend(sweep=(15, -62, 168, 0.045)))


# The mean speed (angular speed times radius) is 3 to 4 units per frame, well above the error of DIS optical flow.
_OBJECTS: dict[str, tuple[Callable[[Painter], Thing], Path]] = {
    "koi": (_koi, Path(radii=(62, 50), speed=0.06, gait=6)),
    "beetle": (_beetle, Path(radii=(52, 46), speed=0.065, gait=9)),
    "van": (_van, Path(centre=(0, 26), radii=(85, 0), speed=0.055, steered=False)),
    "macaw": (_macaw, Path(radii=(66, 50), speed=0.05, gait=5)),
    "jelly": (_jelly, Path(radii=(60, 32), speed=0.06, gait=7, steered=False, lean=0.1)),
    "kite": (_kite, Path(centre=(0, -22), radii=(66, 14), speed=0.06, gait=7, steered=False, lean=0.2)),
}

CLIPS = tuple(_OBJECTS)
"""Names of the clips, in the order in which they are rendered."""

_FRAMES_PER_SECOND = {"beetle": 20, "macaw": 20, "jelly": 15}  # the others have 24; real footage mixes rates too


def _ground(
    pattern: str,
    colours: str,
    size: float,
    parallax: float,
    islands: float = 1.0,
    horizon: float | None = None,
    scale: float = 80.0,
) -> Ground:
    material = Material(pattern=pattern, colours=colours, size=size)
    return Ground(material=material, depth=(parallax, 0, 0), islands=islands, horizon=horizon, scale=scale)


_GROUNDS = {
    "koi": [
        _ground("pebbles", "#16302f #2f5552 #5c8478 #7d7a52 #7d4a38 #8fae9c #3d6a66", 15, 0.75),
        _ground("pebbles", "#20403a #4f7a62 #7d9a78 #8f9a6c #56805c", 30, 0.93, islands=0.3),
    ],
    "beetle": [
        _ground("leaves", "#3a2a1b #6b4423 #9a6532 #b98a4a #6d7136 #7d3f23", 21, 0.82),
        _ground("grass", "#33401a #566a25 #84903a #a8a550", 9, 0.95, islands=0.33),
    ],
    "van": [
        _ground("bricks", "#b9aa97 #6a2f24 #8d4330 #a85a3e #b97a5c", 24, 0.78),
        _ground("leaves", "#1d3a2c #346148 #5f8d4d #a7a552 #b5533a", 9, 0.88, horizon=26, scale=14),
        _ground("pebbles", "#4b4a4b #6b6865 #938b82 #b8ac9c", 3.6, 0.96, horizon=49, scale=0),
    ],
    "macaw": [
        _ground("trees", "#1f3d1c #3b6427 #6b8f33 #2f5b3a #a0a544", 24, 0.75),
        _ground("billows", "#2f6f87 #3f7f97 #7fb0b8 #c8b898", 30, 0.76, islands=0.16, scale=110),
        _ground("trees", "#2c5a24 #7fa03a #c7a53c #b0432c", 34, 0.9, islands=0.24, scale=70),
    ],
    "jelly": [
        _ground("grass", "#2c4a1d #4d7a2a #7ba03a #a9bf5a", 11, 0.82),
        _ground("leaves", "#3b5a35 #6f9440 #b2577a #d9c65a #8f4a86", 7, 0.95, islands=0.24, scale=60),
    ],
    "kite": [
        _ground("billows", "#2b63a6 #6fa6d2 #d3c6c4 #ffe9cd #fff8ea", 85, 0.72),
        _ground("trees", "#34503f #5a7347 #8a8a4c #a5713f", 13, 0.82, horizon=66, scale=46),
        _ground("leaves", "#1c2f22 #37552c #6a7a33 #a9813a", 8, 0.92, horizon=92, scale=20),
    ],
}


def demo_scene(name: str, *, seed: int, num_frames: int, size: tuple[int, int]) -> Scene:
    """Build the scene of one of ``CLIPS``. The seed determines the textures and the paths of object and camera."""
    rng = np.random.default_rng((seed, *name.encode()))
    draw, path = _OBJECTS[name]
    path = replace(path, speed=path.speed * rng.choice([-1, 1]), start=rng.uniform(0, 2 * np.pi))
    sways = tuple((amplitude, rng.uniform(50, 80), rng.random()) for amplitude in (9, 4, 0.02, 0.015))
    camera = VirtualCamera(sways=sways, path=replace(path, centre=(0.0, 0.0)), follow=0.65)
    return build_scene(
        _GROUNDS[name],
        [lambda painter: replace(draw(painter), path=path)],
        camera,
        size=size,
        num_frames=num_frames,
        seed=int(rng.integers(2**32)),
        frames_per_second=_FRAMES_PER_SECOND.get(name, 24),
    )


SHOAL_CLIPS = tuple(f"shoal_{number}" for number in range(1, 7))

_WATER = Material(pattern="billows", colours="#4d8076 #56897c #62927f", size=90, contrast=0.5)
_BED = Material(pattern="pebbles", colours="#477568 #54836f #5f8c74", size=16, contrast=0.3)
_SKIN = Material(pattern="patches", colours="#8a9096 #c9ced2", size=5, contrast=0.5)
_FISH_OUTLINE = [(0.5, 0), (0.4, 0.11), (0.15, 0.19), (-0.1, 0.15), (-0.32, 0.05), (-0.5, 0.17), (-0.45, 0)]
_FISH_LENGTH = 24.0  # in scene units
_FISH_SPEEDS = (2.0,) * 7 + (0.2,) * 17  # of each fish, in units per frame
_FISH_PLACES = [(-84 + 48 * column + 24 * (row % 2), -75 + 24 * row) for row in range(6) for column in range(4)]
_STATIC = VirtualCamera(sways=((0.0, 1.0, 0.0),) * 4)


def shoal_scene(name: str, *, seed: int, num_frames: int, size: tuple[int, int]) -> Scene:
    """Build one of ``SHOAL_CLIPS``. The seed determines the textures, and the paths of the fish."""
    rng = np.random.default_rng((seed, *name.encode()))
    grounds = [
        Ground(material=_WATER, depth=(0.5, 0, 0)),
        Ground(material=_BED, depth=(0.51, 0, 0), horizon=70, scale=30),
    ]
    places = rng.permutation(_FISH_PLACES) + rng.uniform(-6, 6, (len(_FISH_PLACES), 2))
    fish = [partial(_shoal_fish, speed, (x, y), num_frames) for speed, (x, y) in zip(_FISH_SPEEDS, places, strict=True)]
    scene_seed = int(rng.integers(2**32))
    return build_scene(
        grounds, fish, _STATIC, size=size, num_frames=num_frames, seed=scene_seed, frames_per_second=30, draft=True
    )


def _shoal_fish(speed: float, centre: tuple[float, float], num_frames: int, painter: Painter) -> Thing:
    rng = painter.rng
    length = _FISH_LENGTH * rng.uniform(0.85, 1.15)
    body = painter.draw(Piece(outlines=[length * smooth_outline(_FISH_OUTLINE, mirrored=True)], material=_SKIN))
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
