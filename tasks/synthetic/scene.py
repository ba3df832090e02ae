"""An analytic scene that yields frames, masks of its moving objects, and exact optical flow.

A scene is a stack of planar layers (``Thing``) seen by one moving camera. Each layer has a depth, and may travel along
a path and deform. The map from a layer's texture to the frame is invertible, so optical flow is exact: a pixel is
mapped to its texture coordinates at one time, and those to a pixel at another time.

Time is measured in frames and is continuous, because motion blur samples between frames.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from functools import cached_property

import cv2
import numpy as np
import numpy.typing as npt

from tasks.synthetic.textures import Array, Canvas

UNITS_PER_HEIGHT = 216.0
"""Lengths are in scene units: a frame is 216 units high at every resolution."""

SHUTTER = 0.3
"""Exposure time in frames. 110 degrees is sharper than film's 180, so that optical flow sees moving texture."""

# Offset in x, y and time of the six samples of a pixel. Their means are zero and time correlates with neither axis, so
# that antialiasing and motion blur shift nothing.
_SAMPLES = (
    (-0.42, -0.08, -0.1),
    (-0.25, 0.25, 0.5),
    (-0.08, -0.42, 0.3),
    (0.08, 0.42, -0.5),
    (0.25, -0.25, 0.1),
    (0.42, 0.08, -0.3),
)
_SHADE = (0.62, 0.63, 0.66, 1.0)  # red, green, blue and alpha in the darkest shadow, which the blue sky still lights

Points = tuple[Array, Array]
"""x and y of points, two arrays of one shape."""

Matrix = Array
"""3x3, on homogeneous coordinates."""


@dataclass(frozen=True, kw_only=True)
class Pose:
    """Position of a layer. ``angle`` is clockwise on the screen and ``gait`` is the phase of its limbs, in radians."""

    x: float = 0.0
    y: float = 0.0
    angle: float = 0.0
    gait: float = 0.0


@dataclass(frozen=True, kw_only=True)
class Path:
    """Travel along an ellipse, accelerating and nearly stopping every 30 frames.

    Attributes:
        centre, radii: of the ellipse, in units.
        speed: mean angular speed, in radians per frame.
        start: initial angle on the ellipse, in radians.
        gait: radians of limb phase per radian of the ellipse.
        steered: the object faces its direction of travel; otherwise it tilts by up to ``lean`` radians.
    """

    centre: tuple[float, float] = (0.0, 0.0)
    radii: tuple[float, float]
    speed: float
    start: float = 0.0
    gait: float = 6.0
    steered: bool = True
    lean: float = 0.0

    def pose(self, time: float) -> Pose:
        """Return the pose at a time in frames."""
        pulse = 2 * np.pi / 30
        phase = self.start + self.speed * (time + 0.9 / pulse * np.sin(pulse * time))
        along = np.sign(self.speed) * np.array([-self.radii[0] * np.sin(phase), self.radii[1] * np.cos(phase)])
        return Pose(
            x=self.centre[0] + self.radii[0] * float(np.cos(phase)),
            y=self.centre[1] + self.radii[1] * float(np.sin(phase)),
            angle=float(np.arctan2(along[1], along[0]) if self.steered else self.lean * np.sin(phase)),
            gait=float(self.gait * phase),
        )


@dataclass(frozen=True, kw_only=True)
class VirtualCamera:
    """A camera that sways and may follow a path.

    Attributes:
        sways: oscillations of x, y, z and roll, each (amplitude, period in frames, phase in periods). x and y are in
            units, z in multiples of the distance to a layer at parallax 1, and roll in radians.
        follow: fraction of the motion along ``path`` that the camera follows.
    """

    sways: tuple[tuple[float, float, float], ...]
    path: Path | None = None
    follow: float = 0.0

    def at(self, time: float) -> tuple[float, float, float, float]:
        """Return x, y, z and roll."""
        x, y, z, roll = (
            amplitude * float(np.sin(2 * np.pi * (time / period + phase))) for amplitude, period, phase in self.sways
        )
        if self.path is not None:
            followed = self.path.pose(time - 3)  # lags like a hand-held camera
            x, y = x + self.follow * followed.x, y + self.follow * followed.y
        return x, y, z, roll


@dataclass(frozen=True, kw_only=True)
class Bend:
    """An invertible deformation of a body, driven by its gait.

    A wave is (amplitude, start, length, radians per unit). It grows with the square of the distance from ``start`` and
    reaches its amplitude at ``length`` from there.

    Attributes:
        stretch: relative amplitudes along x and y.
        sway: a wave along x that shifts y.
        sweep: a wave along y that shifts x.
    """

    stretch: tuple[float, float] = (0.0, 0.0)
    sway: tuple[float, float, float, float] = (0.0, 0.0, 1.0, 0.0)
    sweep: tuple[float, float, float, float] = (0.0, 0.0, 1.0, 0.0)

    def bend(self, points: Points, gait: float) -> Points:
        """Map points from the rest pose to the deformed body."""
        x, y = (values * (1 + share * math.sin(gait)) for values, share in zip(points, self.stretch, strict=True))
        y = y + _wave(x, self.sway, gait)
        return x + _wave(y, self.sweep, gait), y

    def unbend(self, points: Points, gait: float) -> Points:
        """Map points from the deformed body to the rest pose."""
        x, y = points
        x = x - _wave(y, self.sweep, gait)
        y = y - _wave(x, self.sway, gait)
        return x / (1 + self.stretch[0] * math.sin(gait)), y / (1 + self.stretch[1] * math.sin(gait))


def _wave(along: Array, wave: tuple[float, float, float, float], gait: float) -> Array:
    amplitude, start, length, per_unit = wave
    return amplitude * ((along - start) / length) ** 2 * np.sin(per_unit * along + gait)


@dataclass(frozen=True, kw_only=True, eq=False)
class Part:
    """A textured part of a layer, which may rotate about a joint.

    Attributes:
        pixels: premultiplied RGBA [h, w, 4] in 0..1.
        canvas: position and density of the texels.
        joint: centre of rotation, in units.
        swing: amplitude of the rotation in radians, offset by ``phase`` from the gait.
        roll: rotation in radians per unit travelled to the right, as of a wheel.
    """

    pixels: Array
    canvas: Canvas
    joint: tuple[float, float] = (0.0, 0.0)
    swing: float = 0.0
    phase: float = 0.0
    roll: float = 0.0

    def placed(self, pose: Pose) -> Matrix:
        """Return the matrix that rotates the part on the undeformed body."""
        angle = self.swing * float(np.sin(pose.gait + self.phase)) + self.roll * pose.x
        return moved(*self.joint, angle) @ moved(-self.joint[0], -self.joint[1])

    def sample(self, points: Points) -> Array:
        """Return premultiplied RGBA at points in units; 0 outside the part."""
        return self._remapped(self.pixels, points)

    def covers(self, points: Points) -> Array:
        """Return alpha at points in units."""
        return self._remapped(self._alpha, points)

    @cached_property
    def _alpha(self) -> Array:
        return np.ascontiguousarray(self.pixels[..., 3])

    def _remapped(self, image: Array, points: Points) -> Array:
        x, y = (
            ((values + half) * self.canvas.density - 0.5).astype(np.float32)
            for values, half in zip(points, (self.canvas.half_width, self.canvas.half_height), strict=True)
        )
        return cv2.remap(image, x, y, cv2.INTER_LINEAR, borderMode=cv2.BORDER_CONSTANT, borderValue=0)


@dataclass(frozen=True, kw_only=True, eq=False)
class Thing:
    """A planar layer: background, static scenery in front of it, or a moving object.

    Attributes:
        parts: from bottom to top.
        depth: (parallax, its gradient along x, along y). Parallax is inverse distance: a layer at 1 shifts by the
            camera's full translation, a farther one by less. A receding ground plane has a gradient along y.
        path: None for a static layer.
        shadow: offset of its shadow on the layers behind it, in units.
        ripple: radians per frame by which the deformation of a static layer advances, as on water.
    """

    parts: tuple[Part, ...]
    depth: tuple[float, float, float] = (1.0, 0.0, 0.0)
    path: Path | None = None
    bend: Bend = field(default_factory=Bend)
    shadow: float = 0.0
    ripple: float = 0.0

    def pose(self, time: float) -> Pose:
        """Return the pose at a time in frames."""
        return Pose(gait=self.ripple * time) if self.path is None else self.path.pose(time)


@dataclass(frozen=True, kw_only=True, eq=False)
class Scene:
    """A clip before rendering.

    Attributes:
        things: the layers, from the farthest, which fills the view, to the nearest.
        draft: render one sample per pixel instead of six, without motion blur; enough for estimating optical flow.
    """

    size: tuple[int, int]
    num_frames: int
    things: tuple[Thing, ...]
    camera: VirtualCamera
    seed: int = 0
    frames_per_second: int = 24
    draft: bool = False

    @property
    def objects(self) -> tuple[Thing, ...]:
        """The layers that move independently of the camera, in the order of ``masks``."""
        return tuple(thing for thing in self.things if thing.path is not None)

    def frame(self, time: int) -> npt.NDArray[np.uint8]:
        """Return one frame, RGB [h, w, 3]."""
        shadows = [self._shadow(thing, time) for thing in self.things]
        moments = ((0.0, 0.0, 0.0),) if self.draft else _SAMPLES
        samples = [self._sample((dx, dy), time + SHUTTER * moment, shadows) for dx, dy, moment in moments]
        picture = np.mean(samples, 0)[..., :3]
        y, x = np.meshgrid(*(np.linspace(-1, 1, side, dtype=np.float32) for side in self.size), indexing="ij")
        grain = np.random.default_rng((self.seed, time)).standard_normal(self.size, dtype=np.float32)
        picture *= (1 - 0.09 * (x**2 + y**2))[..., None]  # vignetting
        picture += 0.016 * cv2.GaussianBlur(grain, (0, 0), 0.6)[..., None]
        return np.rint(np.clip(picture, 0, 1) * 255).astype(np.uint8)

    def masks(self, time: int) -> npt.NDArray[np.bool_]:
        """Return where each of ``objects`` is visible, [n, h, w]."""
        visible = self._visible(self._pixels(), time)
        owners = [thing for thing in self.things for _ in thing.parts]
        numbers = [[n for n, owner in enumerate(owners) if owner is wanted] for wanted in self.objects]
        return np.array([np.isin(visible, parts) for parts in numbers], bool).reshape(-1, *self.size)

    def flow(self, time: int, gap: int = 1) -> tuple[Array, npt.NDArray[np.bool_]]:
        """Return the exact optical flow to the frame ``gap`` later.

        Returns:
            Flow [2, h, w] in pixels, x first, and a mask [h, w] of the points that are visible in the other frame.
        """
        pixels = self._pixels()
        visible = self._visible(pixels, time)
        target = np.zeros((2, *self.size), np.float32)
        for number, (thing, part, material) in enumerate(self._materials(pixels, time)):
            pose = thing.pose(time + gap)
            body = thing.bend.bend(apply(part.placed(pose), material), pose.gait)
            there = apply(self.projection(thing, time + gap), body)
            np.copyto(target, np.stack(there), where=visible == number)
        height, width = self.size
        inside = (target[0] >= 0) & (target[0] <= width - 1) & (target[1] >= 0) & (target[1] <= height - 1)
        seen = inside & (self._visible((target[0], target[1]), time + gap) == visible)
        return target - np.stack(pixels), seen

    def _pixels(self, offset: tuple[float, float] = (0.0, 0.0)) -> Points:
        y, x = np.mgrid[: self.size[0], : self.size[1]].astype(np.float32)
        return x + offset[0], y + offset[1]

    def _materials(
        self, pixels: Points, time: float, things: Sequence[Thing] | None = None
    ) -> Iterator[tuple[Thing, Part, Points]]:
        """Map pixels to the texture coordinates of every part, from the farthest to the nearest."""
        for thing in self.things if things is None else things:
            pose = thing.pose(time)
            body = apply(np.linalg.inv(self.projection(thing, time)), pixels)
            if thing.path is not None or thing.ripple:
                body = thing.bend.unbend(body, pose.gait)
            for part in thing.parts:
                turns = part.swing or part.roll
                yield thing, part, apply(np.linalg.inv(part.placed(pose)), body) if turns else body

    def projection(self, thing: Thing, time: float) -> Matrix:
        """Return the homography from a layer's units to pixels under the moving camera."""
        x, y, z, roll = self.camera.at(time)
        parallax, per_x, per_y = thing.depth
        seen = np.eye(3) - np.outer((x, y, z), (per_x, per_y, parallax))
        pose = thing.pose(time)
        centre = moved((self.size[1] - 1) / 2, (self.size[0] - 1) / 2)
        scale = np.diag([self.size[0] / UNITS_PER_HEIGHT, self.size[0] / UNITS_PER_HEIGHT, 1])
        return centre @ scale @ moved(0, 0, -roll) @ seen @ moved(pose.x, pose.y, pose.angle)

    def _visible(self, pixels: Points, time: float) -> npt.NDArray[np.int16]:
        """Return the index of the nearest part that covers at least half of each point."""
        visible = np.zeros(pixels[0].shape, np.int16)
        for number, (_, part, material) in enumerate(self._materials(pixels, time)):
            if number:
                visible[part.covers(material) >= 0.5] = number
        return visible

    def _sample(self, offset: tuple[float, float], time: float, shadows: list[Array | None]) -> Array:
        """Render one sample per pixel, at a subpixel offset and a point in time, [h, w, 4]."""
        picture = np.zeros((*self.size, 4), np.float32)
        x, y = self._pixels(offset)
        for thing, shadow in zip(self.things, shadows, strict=True):
            if shadow is not None:
                picture *= shadow
            window = self._window(thing, time)
            behind = picture[window]
            if not behind.size:  # the object has left the frame
                continue
            for _, part, material in self._materials((x[window], y[window]), time, [thing]):
                colour = part.sample(material)
                behind *= cv2.merge([1 - colour[..., 3]] * 4)  # far faster than numpy's broadcasting over channels
                behind += colour
        return picture

    def _window(self, thing: Thing, time: float) -> tuple[slice, slice]:
        """Return the rows and columns that a moving object can cover; the whole frame for a static layer."""
        if thing.path is None:
            return slice(None), slice(None)
        reach = 1.3 * max(math.hypot(part.canvas.half_width, part.canvas.half_height) for part in thing.parts)
        corners = np.array([-reach, reach, -reach, reach]), np.array([-reach, -reach, reach, reach])
        columns, rows = (
            slice(*np.clip([values.min(), values.max() + 2], 0, side).astype(int))
            for values, side in zip(apply(self.projection(thing, time), corners), self.size[::-1], strict=True)
        )
        return rows, columns

    def _shadow(self, thing: Thing, time: float) -> Array | None:
        """Return the factor by which a layer's soft shadow darkens the colours behind it, [h, w, 4]."""
        if thing.shadow == 0:
            return None
        covered = np.zeros(self.size, np.float32)
        window = self._window(thing, time)
        if not covered[window].size:
            return None
        x, y = self._pixels()
        for _, part, material in self._materials((x[window], y[window]), time, [thing]):
            np.maximum(covered[window], part.covers(material), out=covered[window])
        away = thing.shadow * self.size[0] / UNITS_PER_HEIGHT
        fallen = cv2.warpAffine(covered, np.array([[1, 0, 0.65 * away], [0, 1, 0.76 * away]]), self.size[::-1])
        soft = cv2.GaussianBlur(fallen, (0, 0), 0.5 * away + 0.3)
        return cv2.merge([1 - soft * (1 - left) for left in _SHADE])


def moved(x: float, y: float, angle: float = 0.0) -> Matrix:
    """Return the matrix that rotates about the origin and then translates by (x, y)."""
    c = np.cos(angle)
    s = np.sin(angle)
    return np.array([[c, -s, x], [s, c, y], [0, 0, 1]])


def apply(matrix: Matrix, points: Points) -> Points:
    """Transform points by a homography."""
    x, y = points
    m = matrix.astype(np.float32)
    moved_x, moved_y = (m[i, 0] * x + m[i, 1] * y + m[i, 2] for i in (0, 1))
    if not m[2, :2].any():
        return moved_x / m[2, 2], moved_y / m[2, 2]
    depth = m[2, 0] * x + m[2, 1] * y + m[2, 2]
    return moved_x / depth, moved_y / depth
