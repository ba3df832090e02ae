"""The one estimate of the camera's motion: which stretches of a chunk are static, and how their frames are aligned."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from itertools import groupby, pairwise

import cv2
import numpy as np
from jaxtyping import Bool, Float, UInt8

from model.masks.shapes import Image, Mask
from model.video.background import IDENTITY, evenly_spaced, is_featureless, warp_affine
from model.video.batching import in_parallel
from model.video.registration import CameraStep, Points, Shift, grid_corners, register, shift_at, track_points

Transform = Float[np.ndarray, "2 3"]
"""A similarity transform between the pixel coordinates of two frames."""

_SAMPLES_PER_WINDOW = 4
_NUM_POINTS = 160
_INLIER_PX = 1.0
_MIN_SPAN = 0.66  # of both sides of the frame; a bonnet and the still point ahead span about half of its height
_SWAY_DRIFTS = 3  # multiples of ``max_drift``
_FAST_PAN = 0.25  # widths of the frame per second
_NEGLIGIBLE_PX = 0.3  # warping by less would only blur the image


@dataclass(frozen=True, kw_only=True, eq=False)
class Stretch:
    """Consecutive frames in which the camera either is static, which includes shaking in place, or moves."""

    frames: range
    images: Sequence[Image]
    """Those frames, at the resolution of the estimate."""
    samples: dict[int, Transform] | None = None
    """With a static camera, the transform from the first image to some others, by position; they include the last."""
    steps: Sequence[CameraStep] = ()
    """With a moving camera, its motion from each image to the next, once ``CameraMotion.registered`` has found it."""

    @property
    def is_static(self) -> bool:
        """Whether all images show the same part of the scene."""
        return self.samples is not None

    @cached_property
    def transforms(self) -> list[Transform]:
        """The transform to each image from the middle one; with a moving camera, from the first."""
        if self.samples is None:
            return _chained(self.images)
        found: list[Transform] = []
        for (start, first), (stop, last) in pairwise(self.samples.items()):
            if displacement_px(relative(first, last), self.images[0].shape) < _NEGLIGIBLE_PX:
                found += [first] * (stop - start)
            else:
                between = map(registration_to(self.images[start]), self.images[start + 1 : stop])
                found += [first, *(_composed(first, transform) for transform, _ in between)]
        found.append(self.samples[len(self.images) - 1])
        middle = found[len(found) // 2]
        return found if middle is IDENTITY else [relative(middle, each) for each in found]


@dataclass(frozen=True, eq=False)
class CameraMotion:
    """The stretches that make up a chunk, in order."""

    stretches: tuple[Stretch, ...]

    @classmethod
    def moving(cls, images: Sequence[Image]) -> CameraMotion:
        """Return the estimate of a camera that never rests."""
        return cls((Stretch(frames=range(len(images)), images=images),))

    @property
    def is_static(self) -> bool:
        """Whether the chunk has static stretches. The camera may pan between them."""
        return any(stretch.is_static for stretch in self.stretches)

    @property
    def size(self) -> tuple[int, ...]:
        """Rows and columns of each image."""
        return self.stretches[0].images[0].shape[:2]

    @property
    def num_pixels(self) -> int:
        """Of each image."""
        return self.size[0] * self.size[1]

    def image(self, frame: int) -> Image:
        """Return a frame of the chunk."""
        return next(each.images[frame - each.frames.start] for each in self.stretches if frame in each.frames)

    def at(self, frames: Sequence[int]) -> CameraMotion:
        """Return the estimate for some frames of a chunk that is a single static stretch, from its first frame on."""
        (whole,) = self.stretches
        samples = {place: relative(whole.transforms[0], whole.transforms[frame]) for place, frame in enumerate(frames)}
        images = [whole.images[frame] for frame in frames]
        return CameraMotion((Stretch(frames=range(len(frames)), images=images, samples=samples),))

    def registered(self, objects_at: Callable[[int], Mask]) -> CameraMotion:
        """Return the estimate with the steps of its moving stretches, given the known objects of each frame."""

        def with_steps(stretch: Stretch) -> Stretch:
            pairs = zip(pairwise(stretch.images), map(objects_at, stretch.frames), strict=False)
            return replace(stretch, steps=list(in_parallel(lambda each: register(*each[0], each[1]), pairs)))

        return CameraMotion(tuple(each if each.is_static else with_steps(each) for each in self.stretches))

    def shifts(self) -> Iterator[Shift]:
        """Yield for each frame how the camera has displaced the image since the previous one."""
        for stretch in self.stretches:
            rows, columns = stretch.images[0].shape[:2]
            centre = np.array([columns / 2, rows / 2, 1])
            yield np.zeros(2)
            yield from stretch.steps or ((relative(*pair) - IDENTITY) @ centre for pair in pairwise(stretch.transforms))


@dataclass(frozen=True, kw_only=True)
class CameraEstimation:
    """Registers four frames per second to the first one of a stretch, until the camera has left that position."""

    max_shake: float = 0.06
    """A camera that stays within this fraction of the frame width has not left its position."""
    max_drift: float = 0.006
    """A camera that keeps drifting by this fraction of the frame width within ``min_seconds`` moves all the same."""
    min_support: float = 0.08
    """Fraction of the frame that must have stayed where it was. Water or a crowd may cover the rest."""
    min_displaced_support: float = 0.25
    """The same for a frame that is displaced, which could also be an object that the camera follows."""
    min_seconds: float = 1.0
    """Minimum duration of a static stretch, and the time for which something may block the view within one."""
    min_static_fraction: float = 0.25
    """A camera that is static in less of the chunk, such as a hand that pauses, counts as moving throughout."""

    def estimate(self, images: Sequence[Image], frame_rate: float) -> CameraMotion:
        """Split a chunk into static and moving stretches. The images should be about 400 pixels wide."""
        count = len(images)
        static = list(self._static_stretches(images, frame_rate))
        static = [each for each in static if len(each.frames) == count or not _pans_fast(each.images, frame_rate)]
        if sum(len(stretch.frames) for stretch in static) < self.min_static_fraction * count:
            if count > 1 and self._shows_no_texture(images):
                samples = {0: IDENTITY, count - 1: IDENTITY}
                return CameraMotion((Stretch(frames=range(count), images=images, samples=samples),))
            return CameraMotion.moving(images)
        bounds = [0, *(end for stretch in static for end in (stretch.frames.start, stretch.frames.stop)), count]
        gaps = [range(start, stop) for start, stop in zip(bounds[::2], bounds[1::2], strict=True) if start < stop]
        moving = [Stretch(frames=gap, images=images[gap.start : gap.stop]) for gap in gaps]
        return CameraMotion(tuple(sorted(static + moving, key=lambda stretch: stretch.frames.start)))

    def _shows_no_texture(self, images: Sequence[Image]) -> bool:
        """Nothing can be registered on open water or sky, but their plate is valid however the camera moves.

        A dark floor is as flat on average, but its specks pass through the view, and can be registered.
        """
        if not is_featureless(np.stack([images[index] for index in evenly_spaced(len(images))[::2]])):
            return False
        return bool(np.median([step.support for step in _sampled_steps(images)]) < self.min_displaced_support)

    def _static_stretches(self, images: Sequence[Image], frame_rate: float) -> Iterator[Stretch]:
        min_frames = min(len(images), max(2, round(self.min_seconds * frame_rate)))
        start = 0
        step = max(1, min_frames // _SAMPLES_PER_WINDOW)
        while start + max(2, min_frames) <= len(images):
            samples = self._samples_in_place(images[start:], step, min_frames)
            stays = 2 * max(samples) > len(images) and self._only_sways(samples, images[0].shape)
            for rest in [list(samples)] if stays else self._rests(samples, images[0].shape):
                if len(frames := range(start + rest[0], start + rest[-1] + 1)) >= min_frames:
                    rebased = {index - rest[0]: relative(samples[rest[0]], samples[index]) for index in rest}
                    yield Stretch(frames=frames, images=images[frames.start : frames.stop], samples=rebased)
            start += max(max(samples) + 1, step)

    def _samples_in_place(self, images: Sequence[Image], step: int, patience: int) -> dict[int, Transform]:
        """Return the transforms from the first image to every ``step``-th one, as long as the camera stays."""
        samples = {0: IDENTITY}
        size = images[0].shape
        last = reference = 0
        register = registration_to(images[reference])
        for index in [*range(step, len(images) - 1, step), len(images) - 1]:
            transform = self._if_supported(*register(images[index]), size)
            if transform is None and reference != last:  # the light or the scene has changed since the reference
                register = registration_to(images[reference := last])
                transform = self._if_supported(*register(images[index]), size)
            if transform is not None:
                transform = _composed(samples[reference], transform)
                if displacement_px(transform, size) > self.max_shake * size[1]:
                    break
                samples[last := index] = transform
            elif not last or index - last > patience:
                break
        return samples

    def _if_supported(self, transform: Transform, support: float, size: tuple[int, ...]) -> Transform | None:
        is_displaced = displacement_px(transform, size) > self.max_drift * size[1]
        return transform if support >= (self.min_displaced_support if is_displaced else self.min_support) else None

    def _only_sways(self, samples: dict[int, Transform], size: tuple[int, ...]) -> bool:
        """Return whether the samples never get far. Plants that sway together also displace the corners."""
        reach_px = max(displacement_px(each, size) for each in samples.values())
        return len(samples) > _SAMPLES_PER_WINDOW and reach_px < _SWAY_DRIFTS * self.max_drift * size[1]

    def _rests(self, samples: dict[int, Transform], size: tuple[int, ...]) -> Iterator[list[int]]:
        """Yield the runs of samples between which the camera does not move; none if it mostly does.

        The camera moves in a window of ``min_seconds`` if its net displacement exceeds half of its path, unlike shake.
        """
        indices = list(samples)
        transforms = list(samples.values())
        count = _SAMPLES_PER_WINDOW
        steps = [displacement_px(relative(*pair), size) for pair in pairwise(transforms)]
        travels = []
        for start in range(max(1, len(transforms) - count)):
            net = displacement_px(relative(transforms[start], transforms[: start + count + 1][-1]), size)
            travels.append(net > max(self.max_drift * size[1], sum(steps[start : start + count]) / 2))
        if 2 * sum(travels) < len(travels):
            for is_pan, run in groupby(
                range(len(steps)), lambda step: all(travels[max(0, step - count + 1) : step + 1])
            ):
                if not is_pan:
                    first, *later = run
                    yield indices[first : first + len(later) + 2]


def _sampled_steps(images: Sequence[Image]) -> list[CameraStep]:
    return [register(images[index], images[index + 1]) for index in evenly_spaced(len(images) - 1)[::4]]


def _pans_fast(images: Sequence[Image], frame_rate: float) -> bool:
    """Return whether most of the view rushes by. That blurs its corners, so only captions are tracked."""
    rows, columns = images[0].shape[:2]
    centre = np.array([columns / 2, rows / 2])
    speeds_px = [(step.support > 0.5) * np.linalg.norm(shift_at(centre, step)) for step in _sampled_steps(images)]
    return bool(np.median(speeds_px) * frame_rate > _FAST_PAN * columns)


def registration_to(reference: Image) -> Callable[[Image], tuple[Transform, float]]:
    """Return a function that gives the transform to an image, and the fraction of the frame that follows it.

    One corner per grid cell is tracked by pyramidal Lucas-Kanade, with a forward-backward check, and RANSAC fits the
    transform.
    """
    grey = cv2.cvtColor(reference, cv2.COLOR_RGB2GRAY)
    points = grid_corners(grey, _NUM_POINTS)

    def register(image: Image) -> tuple[Transform, float]:
        target = cv2.cvtColor(image, cv2.COLOR_RGB2GRAY)
        sources, targets = track_points(grey, target, points)
        transform = None
        if len(sources) > 2:
            transform, flags = cv2.estimateAffinePartial2D(sources, targets, ransacReprojThreshold=_INLIER_PX)
        if transform is None:
            return IDENTITY, 0.0
        inliers = flags[:, 0] > 0
        tighter = _INLIER_PX / 2  # slow objects pass the first threshold, and would drag the transform along
        refit, _ = cv2.estimateAffinePartial2D(sources[inliers], targets[inliers], ransacReprojThreshold=tighter)
        transform = transform if refit is None else refit
        is_still = displacement_px(transform, grey.shape) < _NEGLIGIBLE_PX or (
            2 * _median_difference(grey, target) < _median_difference(warp_affine(grey, transform), target)
        )  # the pixels contradict the corners, which lie on a herd
        transform = IDENTITY if is_still else transform
        if not _is_background(transform, sources, inliers, grey.shape):
            return IDENTITY, 0.0
        return transform, float(inliers.sum() / len(points))

    return register


def _is_background(
    transform: Transform, points: Points, inliers: Bool[np.ndarray, " n"], size: tuple[int, ...]
) -> bool:
    """Return whether the largest rigid layer is the scene: it has a third of the points, or is static and widespread.

    The road of a traffic jam has few corners, but they lie all over the frame. A car's bonnet is confined to a strip,
    and the distant scenery of a moving camera drifts.
    """
    if 3 * inliers.sum() >= len(points):
        return True
    surrounds = (np.ptp(points[inliers], axis=0) > _MIN_SPAN * np.array(size[::-1])).all()
    return bool(surrounds and displacement_px(transform, size) < 2 * _INLIER_PX)


def _median_difference(first: np.ndarray, second: np.ndarray) -> float:
    return float(np.median(cv2.absdiff(first, second)[::4, ::4])) + 0.5  # rounding hides differences below one level


def _chained(images: Sequence[Image]) -> list[Transform]:
    """Return the transform from the first image to every image, chained from those between consecutive ones."""
    path = [IDENTITY]
    for before, after in pairwise(images):
        step, _ = registration_to(before)(after)
        is_plausible = 0.8 < np.linalg.det(step[:, :2]) < 1.25  # keeps the chain invertible
        path.append(_composed(path[-1], step if is_plausible else IDENTITY))
    return path


def displacement_px(transform: Transform, size: tuple[int, ...]) -> float:
    """Return the largest distance by which a transform moves a corner of a frame of ``size`` (rows, columns)."""
    corners = np.array([(x, y, 1) for x in (0, size[1]) for y in (0, size[0])])
    return float(np.linalg.norm(corners @ (transform - IDENTITY).T, axis=1).max())


def relative(source: Transform, target: Transform) -> Transform:
    """Return the transform from one frame to another, given the transforms from the reference to both."""
    return IDENTITY if source is target else _composed(cv2.invertAffineTransform(source), target)


def _composed(first: Transform, second: Transform) -> Transform:
    return first if second is IDENTITY else np.asarray(second @ np.vstack([first, (0, 0, 1)]))


def aligned_samples(
    stretch: Stretch, objects: Sequence[Bool[np.ndarray, "h w"]] = (), *, has_margin: bool = True
) -> tuple[UInt8[np.ndarray, "n h w 3"], Bool[np.ndarray, "n h w"]]:
    """Return the ``evenly_spaced`` frames and their ``objects`` as the camera of the middle frame sees them."""
    samples = evenly_spaced(len(stretch.frames))
    backs = [relative(stretch.transforms[index], IDENTITY) for index in samples]
    aligned = np.stack([warp_affine(stretch.images[i], back) for i, back in zip(samples, backs, strict=True)])
    excluded = np.zeros(aligned.shape[:3], bool)
    for number, mask in enumerate(each.view(np.uint8) for each in objects):
        widened = cv2.dilate(mask, np.ones((5, 5), np.uint8)) if has_margin else mask
        excluded[number] = warp_affine(widened, backs[number]) > 0
    return aligned, excluded
