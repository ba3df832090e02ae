"""A random recording: a background, figures with their shadows and reflections, effects, and a sensor."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from itertools import accumulate
from typing import Literal, Protocol

import cv2
import numpy as np
from jaxtyping import Bool, Float, UInt8

from model.masks.shapes import Image
from model.video.registration import CameraStep, Homography
from recipes.cameras import effects
from recipes.cameras.camera_path import CameraPath
from recipes.cameras.figures import Figure, random_figures
from recipes.cameras.low_visibility import LowVisibility, _specks, undergrowth
from recipes.cameras.material import LabelledVideo, Material, random_view, sampled
from recipes.cameras.noise import COLUMNS, ROWS, SIZE, MovingNoise, coloured, log_uniform
from recipes.cameras.plumes import diffuse_shade, plumes
from recipes.cameras.populations import dense_figures, plain_above, tiny_figures
from recipes.cameras.sensor import Sensor
from recipes.cameras.side_effects import SideEffects
from recipes.sprites import Array

FILMED = 255
"""The id of all objects of a real video, whose pseudo-labels do not tell them apart reliably."""
FAINT_FRACTION = 0.35
"""Of the scenes in a training."""

_FRAME_RATES = (1, 2, 5, 10, 10, 12, 15, 20, 25, 25, 25, 30, 30, 30, 60)
_MARGIN_PX = 16
_OPAQUE = 175  # of 255: a pixel that shows more of the background than this allows is not part of a figure
_OUTLINE = 100  # the same for boxes, and for tiny figures, which have hardly any opaque pixel

Population = Literal["few", "dense", "tiny"]
"""Up to a dozen objects of middle size, a crowd, or tiny objects."""
_PLAIN_FRACTIONS = {"dense": 0.25, "tiny": 0.75}

_Backdrop = Callable[[int, Float[np.ndarray, " 2"]], tuple[Image, UInt8[np.ndarray, "h w"]]]
"""Returns the background and its ids, given the frame's index and the camera's displacement."""


@dataclass(frozen=True, kw_only=True, eq=False)
class SceneFrame:
    """One frame with its truth."""

    image: Image
    ids: UInt8[np.ndarray, "h w"]
    """Each figure's number from 1, or ``FILMED``."""
    is_waiting: Bool[np.ndarray, "h w"]
    """The figures that have not moved yet. Nothing in the past tells them from the background."""
    shadows: Bool[np.ndarray, "h w"]
    particles: Bool[np.ndarray, "h w"]
    """Snow, rain and insects."""
    boxes: Float[np.ndarray, "n 4"] | None = None
    """Left, top, right and bottom by id, with hidden parts. None where a moving camera may see a figure twice."""
    is_unclear: Bool[np.ndarray, "h w"] | None = None
    """The figures that have moved so little that noise may hide it."""


class Playable(Protocol):
    """What a training needs of a scene: a ``CameraScene``, or the replay of its recording."""

    num_frames: int
    frame_rate: float
    is_moving: bool

    @property
    def sizes_px(self) -> Sequence[float]:
        """The size of each figure, in the order of their ids."""

    def frame(self, index: int) -> SceneFrame:
        """Return a frame."""

    def camera_step(self, start: int, stop: int) -> CameraStep | None:
        """Return the camera's motion between two frames; None if it is static."""


class CameraScene:
    """A recording of ``num_frames`` frames of ``SIZE``, which depends on the seed and the material alone.

    Args:
        seed: of all random choices.
        material: the real footage that it is made of.
        video_fraction: the probability that a real video with its pseudo-labels is the background.
        is_moving: whether the camera moves, along a ``CameraPath`` or as that of the real video does.
        is_faint: whether the figures before a photograph have little contrast; see ``LowVisibility``.
        population: which objects the scene has.
        has_plants: whether a photograph gets ``undergrowth`` and drifting specks. More of these scenes are empty.
        drives: whether a camera that translates moves forwards, as a dashcam does.
        is_hard: whether figures may trail smoke and cast diffuse shade, and tiny ones are smaller.
    """

    def __init__(
        self,
        seed: int,
        material: Material,
        video_fraction: float = 0.25,
        *,
        is_moving: bool = False,
        is_faint: bool = False,
        population: Population = "few",
        has_plants: bool = False,
        drives: bool = False,
        is_hard: bool = False,
    ) -> None:
        rng = self._rng = np.random.default_rng(seed)
        self._population = population
        self._is_hard = is_hard
        self.num_frames = int(rng.integers(16, 56))
        self.frame_rate = float(rng.choice(_FRAME_RATES))
        self.is_moving = is_moving
        self._pose: Callable[[int], Homography] | None = None
        videos = [video for video in material.videos if is_moving or not video.steps]
        is_real = bool(videos) and rng.random() < video_fraction
        self._backdrop = self._filmed(videos[int(rng.integers(len(videos)))]) if is_real else self._photo(material)
        self._path = None
        if is_moving and not self._pose:  # parallax would displace the pseudo-labels of a video
            travels = not is_real and rng.random() < 0.65
            self._path = CameraPath(rng, material, self.num_frames, travels=travels, drives=drives and travels)
            self._pose = self._path.pose
            self._parallax_px = self._path.parallax_px
        is_faint = is_faint and not is_real
        is_empty = rng.random() < (0.5 if is_real else 0.25 if has_plants else 0.08)
        self.figures = [] if is_empty else self._random_figures(material, is_faint)
        has_water = self._add_effects(material, is_real=is_real, is_faint=is_faint, has_plants=has_plants)
        self._sensor = Sensor(rng, is_real=is_real, is_faint=is_faint)
        self._jitter_px = log_uniform(rng, 0.05, 1.2, 0.35)  # what registration leaves of the shake
        self._drift_px = rng.normal(0, 1, 2) * log_uniform(rng, 0.01, 0.25, 0.1)
        if is_moving:
            self._jitter_px /= 2
            self._parallax_px += log_uniform(rng, 0.3, 3, 0.2)  # crowds and captions inflate the estimate
            self._parallax_px = (self._parallax_px + self._jitter_px + 0.06) * rng.lognormal(0, 0.5)
        self._side_effects = SideEffects(rng, has_water=has_water)
        self._blur = rng.uniform(0.2, 0.7) * (rng.random() < 0.3)  # the fraction of a frame that the shutter is open
        self._occluder = self._random_occluder() if rng.random() < 0.2 else None
        has_plumes = is_hard and population == "few"
        self._plumes = [*filter(None, [plumes(rng, self.frame_rate), diffuse_shade(rng)])] if has_plumes else []

    def _add_effects(self, material: Material, *, is_real: bool, is_faint: bool, has_plants: bool) -> bool:
        """Choose what changes without being an object, and return whether that includes water."""
        rng = self._rng
        is_calm = is_real or (self.is_moving and rng.random() < 0.6) or (is_faint and rng.random() < 0.5)
        is_calm = is_calm or (self._population != "few" and rng.random() < 0.6)
        water = None if is_calm else effects.water(rng)
        scenery = [] if is_calm else [effects.sway(rng), water, effects.foliage(rng, material), effects.smoke(rng)]
        air = [effects.cloud_shadow(rng), effects.lamp(rng, self.num_frames / self.frame_rate)]
        self._behind = [*filter(None, scenery)]
        self._before = [*filter(None, air)]
        if has_plants and not is_real:
            self._behind += undergrowth(rng, self._backdrop(0, np.zeros(2))[0].mean((0, 1), np.float32))
        self._medium = LowVisibility(rng) if is_faint else None
        if self._medium:
            self._behind += self._medium.behind
            backdrop, _ = self._backdrop(0, np.zeros(2))
            self._medium.measure_flicker(self._with_scenery(backdrop, 0.0), self._with_scenery(backdrop, 0.7))
            self._before = self._before * (rng.random() < 0.4) + self._medium.before
        self._particles = self._medium.specks if self._medium else effects.particles(rng)
        if self._population == "tiny":  # snow and insects could not be told from a tiny object in one frame
            self._particles = None
        if (has_plants or self._population == "dense") and not is_real:
            self._particles = self._particles or _specks(rng)
        return water is not None

    def _random_figures(self, material: Material, is_faint: bool) -> list[Figure]:
        rng = self._rng
        timing = self.num_frames, self.frame_rate
        if self._population == "dense":
            return dense_figures(rng, material, *timing)
        if self._population == "tiny":
            return tiny_figures(rng, material, self._backdrop(0, np.zeros(2))[0], *timing, self._is_hard)
        return random_figures(rng, material, *timing, is_faint)

    def _photo(self, material: Material) -> _Backdrop:
        rng = self._rng
        photo = material.random_crop(self._rng, _MARGIN_PX)
        if rng.random() < 0.4:  # a floor, a road or a wall
            plain = cv2.blur(photo, (int(rng.integers(20, 150)), int(rng.integers(5, 50))))
            top = int(rng.integers(-60, ROWS))
            detail = rng.uniform(0, 0.25)
            photo[max(0, top) :] = cv2.addWeighted(plain, 1 - detail, photo, detail, rng.uniform(-10, 70))[
                max(0, top) :
            ]

        _add_clutter(rng, photo, material)
        if self._population != "few" and rng.random() < _PLAIN_FRACTIONS[self._population]:
            photo = plain_above(rng, photo)

        def backdrop(index: int, shift: Float[np.ndarray, " 2"]) -> tuple[Image, UInt8[np.ndarray, "h w"]]:
            return sampled(photo, np.c_[np.eye(2), shift + _MARGIN_PX], (COLUMNS, ROWS)), np.zeros(SIZE, np.uint8)

        return backdrop

    def _filmed(self, video: LabelledVideo) -> _Backdrop:
        """Play a part of a video forwards and backwards, mostly with an object in view."""
        rng = self._rng
        count = len(video.images)
        step = int(rng.choice([1, 1, 2, 3]))
        start = int(rng.integers(count))
        step = 1 if video.steps else step
        self.frame_rate = video.frame_rate / step
        rows, columns = np.nonzero(video.labels[start][::4, ::4])
        chosen = rng.integers(len(rows)) if len(rows) and rng.random() < 0.8 else None
        centre = None if chosen is None else (4.0 * columns[chosen], 4.0 * rows[chosen])
        view = random_view(rng, video.images[0].shape, (COLUMNS, ROWS), centre)
        lead = int(rng.integers(self.num_frames))
        step *= int(rng.choice([-1, 1, 1]))

        def frame_at(index: int) -> int:
            return abs((start + step * (index - lead) + count - 1) % max(1, 2 * count - 2) - count + 1)

        if video.steps:
            poses = list(accumulate(video.steps, lambda pose, each: each.homography @ pose, initial=np.eye(3)))
            to_view = np.linalg.inv(np.vstack([view, (0, 0, 1)]))
            self._pose = lambda index: to_view @ poses[frame_at(index)]
            self._parallax_px = float(np.median([each.error_px for each in video.steps]) / view[1, 1])

        def backdrop(index: int, shift: Float[np.ndarray, " 2"]) -> tuple[Image, UInt8[np.ndarray, "h w"]]:
            frame = frame_at(index)
            moved = view + np.c_[np.zeros((2, 2)), view[:, :2] @ shift]
            labels = sampled(np.sign(video.labels[frame]) * np.uint8(FILMED), moved, (COLUMNS, ROWS))
            return sampled(video.images[frame], moved, (COLUMNS, ROWS)), (labels > 127) * np.uint8(FILMED)

        return backdrop

    def _random_occluder(self) -> Bool[np.ndarray, "h w"]:
        """Return where the background is in front of the figures: poles, or patches."""
        if self._rng.random() < 0.4:
            return MovingNoise(self._rng, int(self._rng.integers(3, 7)))() > 1.0
        poles = np.zeros(SIZE, np.uint8)
        for left, lean, width in self._rng.integers(
            (0, -20, 1), (COLUMNS, 20, 10), (self._rng.integers(1, 4), 3)
        ).tolist():
            cv2.line(poles, (left, 0), (left + lean, ROWS), (1,), width)
        return poles > 0

    @property
    def sizes_px(self) -> list[float]:
        """The square root of the area of each figure's image."""
        return [float(np.sqrt(np.prod(each.look(0).shape[:2]))) for each in self.figures]

    def camera_step(self, start: int, stop: int) -> CameraStep | None:
        """Return what a registration of two frames would find; None if the camera is static."""
        if self._pose is None:
            return None
        return CameraStep(self._pose(stop) @ np.linalg.inv(self._pose(start)), (stop - start) * self._parallax_px)

    def frame(self, index: int) -> SceneFrame:
        """Render a frame. A negative index gives the scene's past, in which only the waiting figures are present."""
        seconds = index / self.frame_rate
        backdrop, ids = self._backdrop(index, self._rng.normal(0, self._jitter_px, 2) + max(0, index) * self._drift_px)
        image = self._with_scenery(backdrop, seconds)
        if self._path:
            image = self._path.add_parallax(image, index)
        present = [(n, each) for n, each in enumerate(self.figures, 1) if index >= 0 or not each.has_moved[2]]
        present.sort(key=lambda item: item[1].feet[max(0, index), 1])
        shadows = np.zeros(SIZE, np.bool_)
        if present and not self._medium:  # diffuse light casts no shadows
            image, shadows = self._side_effects.draw(image, [figure for _, figure in present], max(0, index))
            for plume in self._plumes if index >= 0 else ():
                image = plume(image, self.figures, index)
        boxes = self._draw_figures(image, ids, present, max(0, index))
        for effect in self._before:
            image = effect(image, seconds)
        if self._path:
            image, labels = self._path.film(image, np.dstack([ids, shadows]), index)
            ids = labels[..., 0].copy()
            shadows = labels[..., 1] > 0
        is_waiting = np.zeros(FILMED + 1, np.bool_)
        is_waiting[[n for n, figure in present if not figure.has_moved[max(0, index)]]] = True
        seen = self._particles(image, seconds) if self._particles else image
        return SceneFrame(
            image=self._sensor.record(seen),
            ids=ids,
            is_waiting=is_waiting[ids],
            shadows=shadows,
            particles=seen[..., 1] > image[..., 1] + 8,
            boxes=None if self._path else boxes,
        )

    def _with_scenery(self, backdrop: Image, seconds: float) -> Array:
        image = backdrop.astype(np.float32)
        for effect in self._behind:
            image = effect(image, seconds)
        return image

    def _draw_figures(
        self, image: Array, ids: UInt8[np.ndarray, "h w"], figures: list[tuple[int, Figure]], index: int
    ) -> Float[np.ndarray, "n 4"]:
        """Draw into the image and the ids, and return the boxes by id."""
        boxes = np.zeros((len(self.figures) + 1, 4))
        for number, figure in figures:
            if (placed := figure.placed(index)) is None:
                continue
            box, pixels = placed
            left, top, width, height = cv2.boundingRect((pixels[..., 3] > _OUTLINE).view(np.uint8))
            boxes[number] = np.add((left, top, left + width, top + height), (box[1].start, box[0].start) * 2)
            smear = np.abs(figure.feet[index] - figure.feet[max(0, index - 1)]) * self._blur
            if 1.5 < smear.max() < min(pixels.shape[:2]) / 2:
                pixels = np.asarray(cv2.blur(pixels, (smear.astype(int) | 1).tolist()), np.uint8)
            if self._occluder is not None:
                pixels[self._occluder[box]] = 0
            colours = self._medium.faded(number, pixels, box, image) if self._medium else pixels[..., :3]
            image[box] = image[box] * coloured(1 - pixels[..., 3] / np.float32(255)) + colours
            ids[box][pixels[..., 3] > (_OUTLINE if self._population == "tiny" else _OPAQUE)] = number
        return boxes


def _add_clutter(rng: np.random.Generator, photo: Image, material: Material) -> None:
    """Draw doors, posts, furniture and figures that never move, so that a sharp shape alone does not mean an object."""
    for _ in range(int(log_uniform(rng, 2, 30, 0.55))):
        size = (log_uniform(rng, 1.5, 35), log_uniform(rng, 8, 110))
        upright = rng.random() < 0.7
        angle = rng.normal(0, 2) if upright else rng.uniform(0, 180)
        corners = cv2.boxPoints((rng.uniform(0, photo.shape[1::-1]).tolist(), size, angle))
        colour = 255 * rng.beta(0.6, 0.9) + rng.normal(0, 12, 3)
        drawn = cv2.fillConvexPoly(photo.copy(), (16 * corners).astype(np.int32), colour.tolist(), cv2.LINE_AA, 4)
        cv2.addWeighted(drawn, opacity := rng.uniform(0.6, 1), photo, 1 - opacity, 0, photo)
    inner = photo[_MARGIN_PX:, _MARGIN_PX:]
    for figure in random_figures(rng, material, 4, 25.0)[:4] if rng.random() < 0.25 else ():
        if placed := figure.placed(0):
            box, pixels = placed
            inner[box] = np.minimum(inner[box] * (1 - pixels[..., 3:] / 255) + pixels[..., :3], 255)
