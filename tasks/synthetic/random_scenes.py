"""Random scenes with exact masks and optical flow, and the degradation that makes them look like real video.

Optical flow of real video is noisy in dark or textureless regions. A network trained only on clean frames can not tell
slow motion from that noise.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from fractions import Fraction
from functools import partial

import av
import cv2
import numpy as np
from numpy.typing import NDArray

from tasks.base.errors import InputError
from tasks.synthetic.painter import Ground, Painter, Piece, build_scene
from tasks.synthetic.scene import Bend, Part, Path, Scene, Thing, VirtualCamera
from tasks.synthetic.textures import PATTERNS, Array, Material, smooth_outline

_WATER = 0.25
_SMOOTH = 0.5
"""Fractions of scenes with rippling water and of low-contrast materials. Both help the motion network on real video."""

_HERD = 0.15  # fraction of the single-object scenes in which the object is repeated as a herd
_PERIOD = 60.0  # of the camera's sway, in frames; within a short clip its speed is nearly constant

_MIN_WIDTH = 144
_NOISE = (-0.5, 0.9)  # range of log10 of the noise's standard deviation, in grey levels
_QUALITY = (18, 34)
"""Range of x264's constant rate factor, from visually lossless to obvious blocking."""


def random_scene(
    seed: int,
    size: tuple[int, int] = (240, 426),
    *,
    num_frames: int = 5,
    num_objects: int | None = None,
    draft: bool = False,
) -> Scene:
    """Return a scene with a moving camera, a background with depth, static scenery in front of it, and moving objects.

    ::

        scene = random_scene(7)
        scene.frame(2)              # uint8 [240, 426, 3]
        scene.masks(2)              # bool [objects, 240, 426]
        flow, seen = scene.flow(2)  # to frame 3: float32 [2, 240, 426] in pixels; bool [240, 426]

    Args:
        seed: the same seed gives the same scene.
        size: height and width of a frame.
        num_frames: length of the clip.
        num_objects: 0 for a scene in which only the camera moves; None draws 0 to 3, or a herd.
        draft: render three times as fast at lower quality, which is enough for optical flow.
    """
    rng = np.random.default_rng(seed)
    herd = False
    if num_objects is None:
        num_objects = int(rng.choice(4, p=(0.14, 0.52, 0.22, 0.12)))
        herd = num_objects == 1 and rng.random() < _HERD
    far = rng.uniform(0.3, 0.8)
    grounds = _grounds(rng, far)
    objects = [
        partial(_draw_object, middle=num_frames / 2, width=216 * size[1] / size[0], far=far) for _ in range(num_objects)
    ]
    scene = build_scene(
        grounds,
        objects,
        _camera(rng, num_frames / 2),
        size=size,
        num_frames=num_frames,
        seed=int(rng.integers(2**32)),
        draft=draft,
    )
    return _with_herd(rng, scene) if herd else scene


def _grounds(rng: np.random.Generator, far: float) -> list[Ground]:
    """Draw the background, static scenery in front of it, and sometimes water."""
    slope = rng.uniform((-0.25, -0.25), (0.25, 0.9)) / 108 * far  # the ground mostly recedes towards the top
    grounds = [Ground(material=_material(rng), depth=(far, slope[0], slope[1]))]
    for _ in range(rng.integers(4)):
        near = Ground(
            material=_material(rng),
            depth=(far + rng.uniform(0.05, 1.2), 0.0, 0.0),
            islands=rng.uniform(0.05, 0.25),
            scale=rng.uniform(30, 150),
        )
        grounds.append(near)
    if rng.random() < _WATER:
        grounds.append(_water(rng, far))
    return grounds


def _water(rng: np.random.Generator, far: float) -> Ground:
    """Cover the lower part of the frame with a rippling surface."""
    height = 10 ** rng.uniform(-0.3, 0.7)
    length = rng.uniform(8, 60)
    wave = (height, -2000.0, 2000.0, 2 * np.pi / length)  # starts far away, so its amplitude is uniform in the frame
    depth = (far + rng.uniform(0.0, 0.6), 0.0, 0.0)
    return Ground(
        material=_material(rng),
        depth=depth,
        horizon=rng.uniform(-60, 60),
        scale=rng.uniform(5, 60),
        waves=Bend(sway=wave, sweep=(wave[0] * rng.uniform(0, 1), *wave[1:])),
        ripple=float(rng.choice([-1, 1])) * 10 ** rng.uniform(-1.3, 0),
    )


def _material(rng: np.random.Generator) -> Material:
    ends = rng.uniform(20, 235, (2, 3))
    colours = ends[0] + np.linspace(0, 1, 5)[:, None] * (ends[1] - ends[0]) + rng.normal(0, 25, (5, 3))
    codes = ("#" + bytes(colour).hex() for colour in colours.clip(0, 255).astype(np.uint8))
    return Material(
        pattern=str(rng.choice(list(PATTERNS))),
        colours=" ".join(codes),
        size=rng.uniform(6, 35),
        contrast=10 ** rng.uniform(-1.2, 0) if rng.random() < _SMOOTH else 1.0,
    )


def _camera(rng: np.random.Generator, middle: float) -> VirtualCamera:
    """Draw a camera that pans at 0.3 to 16 units per frame, rolls and zooms. Each sway crosses 0 in mid-clip.

    One camera in five is static.
    """
    speed = 10 ** rng.uniform(-0.5, 1.2)
    direction = rng.uniform(0, 2 * np.pi)
    speeds = np.array([speed * np.cos(direction), speed * np.sin(direction), *rng.normal(0, 0.006, 2)])
    speeds *= rng.random() > 0.2
    return VirtualCamera(sways=tuple((speed * _PERIOD / (2 * np.pi), _PERIOD, -middle / _PERIOD) for speed in speeds))


def _draw_object(painter: Painter, *, middle: float, width: float, far: float) -> Thing:
    """Draw a random body with up to four limbs, which passes a random point of the frame in mid-clip."""
    rng = painter.rng
    length = 10 ** rng.uniform(1.1, 2.05)
    skin = _material(rng)
    limbs = [_draw_limb(painter, skin, length) for _ in range(rng.integers(5))]
    body = painter.draw(Piece(outlines=[_blob(rng, length)], material=skin, thickness=0.6 * length))
    radius = rng.uniform(40, 150)
    speed = float(rng.choice([-1, 1])) * 10 ** rng.uniform(-0.6, 1.3) / radius
    path = Path(
        radii=(radius, radius * rng.uniform(0.6, 1)),
        speed=speed,
        start=rng.uniform(0, 2 * np.pi),
        gait=rng.uniform(0.02, 0.2) / speed,
        steered=bool(rng.integers(2)),
    )
    then = path.pose(middle)
    place = rng.uniform(-0.4, 0.4, 2) * (width, 216)
    return Thing(
        parts=(*limbs, body),
        depth=(far + rng.uniform(0.2, 1.3), 0.0, 0.0),
        path=replace(path, centre=(place[0] - then.x, place[1] - then.y)),
        bend=Bend(
            stretch=(rng.normal(0, 0.08), rng.normal(0, 0.08)), sway=(rng.normal(0, 0.08) * length, 0, length, 0.04)
        ),
        shadow=rng.uniform(2, 20),
    )


def _with_herd(rng: np.random.Generator, scene: Scene) -> Scene:
    """Add two to seven copies of the scene's only object, at other positions and with similar motion.

    An object wider than half the frame's height is not copied, because the herd would hide the background.
    """
    leader = next(thing for thing in scene.things if thing.path is not None)
    path = leader.path
    if path is None or leader.parts[-1].canvas.half_width > 54:
        return scene
    width = 216 * scene.size[1] / scene.size[0]
    things = list(scene.things)
    for _ in range(rng.integers(2, 8)):
        place = rng.uniform(-0.5, 0.5, 2) * (width, 216)
        then = path.pose(scene.num_frames / 2)
        centre = (path.centre[0] + place[0] - then.x, path.centre[1] + place[1] - then.y)
        start = path.start + rng.normal(0, 0.1)
        depth = (leader.depth[0] + rng.uniform(0, 0.2), 0.0, 0.0)
        things.append(replace(leader, depth=depth, path=replace(path, centre=centre, start=start)))
    return replace(scene, things=tuple(sorted(things, key=lambda thing: thing.depth[0])))


def _draw_limb(painter: Painter, skin: Material, length: float) -> Part:
    rng = painter.rng
    angle = rng.uniform(0, 2 * np.pi)
    towards = np.array([np.cos(angle), np.sin(angle)])
    across = np.array([-towards[1], towards[0]]) * rng.uniform(0.08, 0.2)
    reach = towards * rng.uniform(1.2, 2.2)
    outline = smooth_outline(length * np.array([across, reach + across / 2, reach - across / 2, -across]))
    joint = 0.6 * length * towards
    piece = Piece(outlines=[outline], material=skin, thickness=0.15 * length)
    return painter.draw(piece, joint=(joint[0], joint[1]), swing=rng.uniform(0.1, 0.6), phase=rng.uniform(0, 2 * np.pi))


def _blob(rng: np.random.Generator, radius: float) -> Array:
    t = np.linspace(0, 2 * np.pi, 20, endpoint=False)
    waves = [rng.normal(0, 0.3 / n) * np.sin(n * t + rng.uniform(0, 2 * np.pi)) for n in range(2, 6)]
    distance = radius * np.clip(1 + np.sum(waves, 0), 0.3, 2)
    return smooth_outline(np.stack([distance * np.cos(t), rng.uniform(0.5, 1) * distance * np.sin(t)], -1))


def recorded(frames: Sequence[NDArray[np.uint8]], seed: int) -> list[NDArray[np.uint8]]:
    """Return frames [h, w, 3] with random noise and compression, possibly at a lower resolution.

    The same seed gives the same frames.
    """
    if not frames:
        raise InputError("recorded() got no frames")
    rng = np.random.default_rng(seed)
    height, width = frames[0].shape[:2]
    columns = (
        2 * round(width ** rng.uniform(np.log(_MIN_WIDTH) / np.log(width), 1) / 2) if width > _MIN_WIDTH else width
    )
    size = (columns, 2 * round(height * columns / width / 2))
    sigma = 10 ** rng.uniform(*_NOISE)
    noisy = []
    for frame in frames:
        small = cv2.resize(frame, size, interpolation=cv2.INTER_AREA).astype(np.float32)
        noisy.append((small + sigma * rng.standard_normal(small.shape, np.float32)).clip(0, 255).astype(np.uint8))
    return _compressed(noisy, quality=rng.uniform(*_QUALITY))


def _compressed(frames: Sequence[NDArray[np.uint8]], quality: float) -> list[NDArray[np.uint8]]:
    encoder = av.VideoCodecContext.create("libx264", "w")
    encoder.height, encoder.width = frames[0].shape[:2]
    encoder.pix_fmt = "yuv420p"
    encoder.time_base = Fraction(1, 25)
    encoder.thread_count = 1
    # The macroblock tree is off because it reads uninitialised memory, which makes x264's output non-deterministic.
    encoder.options = {"crf": f"{quality:.1f}", "preset": "veryfast", "mbtree": "0"}
    packets = []
    for time, frame in enumerate(frames):
        picture = av.VideoFrame.from_ndarray(frame, format="rgb24")
        picture.pts = time
        packets += encoder.encode(picture)
    packets += encoder.encode(None)
    decoder = av.VideoCodecContext.create("h264", "r")
    decoder.thread_count = 1
    decoded = [picture for packet in [*packets, None] for picture in decoder.decode(packet)]
    return [picture.to_ndarray(format="rgb24") for picture in decoded]
