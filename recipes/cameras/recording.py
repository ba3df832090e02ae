"""A scene that is rendered once, compressed with H.264, and then played several times with other colours."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from fractions import Fraction

import av
import cv2
import numpy as np
from jaxtyping import Float, UInt8

from model.masks.regions import components
from model.masks.shapes import Image
from model.video.registration import CameraStep
from recipes.cameras.noise import COLUMNS, ROWS
from recipes.cameras.scene import FILMED, CameraScene, SceneFrame

_MAX_FRAMES = 32
_PAST_FRAMES = 6
_STILL_PX = 0.3
_VISIBLE_PX = 0.8  # a figure's motion shows from this distance on, plus a fraction of its size
_VISIBLE_FRACTION = 0.015
_CHANGED_LEVELS = 12
_NEAR_CHANGE = np.ones((11, 11), np.uint8)
_MIRROR = np.array([[-1, 0, COLUMNS - 1], [0, 1, 0], [0, 0, 1.0]])


@dataclass(frozen=True, kw_only=True, eq=False)
class Recording:
    """Consecutive frames of a ``CameraScene``, which may follow some frames of its past."""

    images: UInt8[np.ndarray, "t h w 3"]
    labels: UInt8[np.ndarray, "t 2 h w"]
    """The ids; and as bits from the lowest, ``is_waiting``, ``shadows``, ``particles`` and ``is_unclear``."""
    boxes: Sequence[Float[np.ndarray, "n 4"] | None]
    steps: Sequence[CameraStep | None]
    """Into each frame from the previous one, without the past."""
    num_past: int
    frame_rate: float
    sizes_px: Sequence[float]

    @classmethod
    def of(cls, scene: CameraScene, rng: np.random.Generator, *, with_past: bool) -> Recording:
        """Render a scene. Most recordings are compressed, from almost losslessly to as badly as a cheap camera does."""
        gap = int(rng.integers(2, 30))
        past = range(-_PAST_FRAMES * gap, 0, gap) if with_past and not scene.is_moving else range(0)
        count = min(scene.num_frames, _MAX_FRAMES)
        start = 0 if past else int(rng.integers(scene.num_frames - count + 1))
        indices = range(start, start + count)
        frames = [scene.frame(index) for index in (*past, *indices)]
        by_id = _motion_flags(scene, indices)
        motion = [each.is_waiting for each in frames[: len(past)]]
        motion += [row[each.ids] for each, row in zip(frames[len(past) :], by_id, strict=True)]
        if scene._is_hard and not scene.is_moving and any(FILMED in each.ids for each in frames):
            filmed = _filmed_flags([scene._backdrop(index, np.zeros(2))[0] for index in (*past, *indices)], frames)
            motion = [own | other for own, other in zip(motion, filmed, strict=True)]
        images = np.stack([each.image for each in frames])
        flags = [own + 2 * each.shadows + 4 * each.particles for own, each in zip(motion, frames, strict=True)]
        return cls(
            images=_through_h264(images, rng) if rng.random() < 0.7 else images,
            labels=np.array([(each.ids, own) for each, own in zip(frames, flags, strict=True)], np.uint8),
            boxes=[each.boxes for each in frames],
            steps=[scene.camera_step(max(0, index - 1), index) for index in indices],
            num_past=len(past),
            frame_rate=scene.frame_rate,
            sizes_px=scene.sizes_px,
        )


def _motion_flags(scene: CameraScene, indices: range) -> UInt8[np.ndarray, "t 256"]:
    """Return the bits of ``is_waiting`` and ``is_unclear`` by frame and id, counting from the first of these frames."""
    table = np.zeros((len(indices), 256), np.uint8)
    for number, (figure, size_px) in enumerate(zip(scene.figures, scene.sizes_px, strict=True), 1):
        reach_px = np.maximum.accumulate(np.linalg.norm(figure.feet[indices] - figure.feet[indices[0]], axis=1))
        table[reach_px < _VISIBLE_PX + _VISIBLE_FRACTION * size_px, number] = 8
        table[reach_px <= _STILL_PX, number] = 1
    return table


def _filmed_flags(backdrops: Sequence[Image], frames: Sequence[SceneFrame]) -> Iterator[UInt8[np.ndarray, "h w"]]:
    """Yield the same bits for the pseudo-labels of a video, which also cover objects that move only at other times.

    An object without any change is waiting. It is unclear until a tenth of it has changed, and so are its parts that
    are far from any change.
    """
    has_changed = np.zeros(frames[0].ids.shape, np.bool_)
    for backdrop, frame in zip(backdrops, frames, strict=True):
        has_changed |= cv2.blur(cv2.absdiff(backdrop, backdrops[0]).max(2), (3, 3)) > _CHANGED_LEVELS
        is_filmed = frame.ids == FILMED
        flags = 8 * (is_filmed & (cv2.dilate(has_changed.view(np.uint8), _NEAR_CHANGE) == 0)).view(np.uint8)
        for region in components(is_filmed, 1)[1]:
            if (changed := has_changed[region.box][region.mask].mean()) < 0.1:
                flags[region.box][region.mask] = 8 if changed else 1
        yield flags


def _through_h264(images: UInt8[np.ndarray, "t h w 3"], rng: np.random.Generator) -> UInt8[np.ndarray, "t h w 3"]:
    encoder = av.CodecContext.create("libx264", "w")
    encoder.width = COLUMNS
    encoder.height = ROWS
    encoder.pix_fmt = "yuv420p"
    encoder.time_base = Fraction(1, 25)
    encoder.thread_count = 1
    encoder.options = {"crf": str(rng.integers(14, 32)), "g": str(rng.choice([6, 12, 250])), "preset": "veryfast"}
    decoder = av.CodecContext.create("h264", "r")
    decoder.thread_count = 1
    frames = [av.VideoFrame.from_ndarray(image, format="rgb24") for image in images]
    for number, frame in enumerate(frames):
        frame.pts = number
    packets = [packet for frame in (*frames, None) for packet in encoder.encode(frame)]
    return np.stack([each.to_ndarray(format="rgb24") for packet in (*packets, None) for each in decoder.decode(packet)])


class Replay:
    """Plays a recording like a ``CameraScene``: at times mirrored, in swapped colours, in grey, or as a negative.

    A negative in grey stands for a thermal camera, to which dark objects are often bright.
    """

    def __init__(self, recording: Recording, rng: np.random.Generator) -> None:
        self._recording = recording
        self.num_frames = len(recording.steps)
        self.frame_rate = recording.frame_rate
        self.sizes_px = recording.sizes_px
        self.is_moving = recording.steps[0] is not None
        self.has_past = recording.num_past > 0
        self._is_mirrored = rng.random() < 0.5
        self._past = dict[int, int]()
        self._colours = np.eye(3, 4)[rng.permutation(3) if rng.random() < 0.3 else slice(3)]
        self._colours *= rng.lognormal(0, 0.1)
        if (draw := rng.random()) < 0.12:
            self._colours[:] = [1 / 3, 1 / 3, 1 / 3, 0] if draw < 0.06 else [-1 / 3, -1 / 3, -1 / 3, 255]

    def frame(self, index: int) -> SceneFrame:
        """Return a frame. Negative indices get the frames of the past, in the order in which they are first asked."""
        recording = self._recording
        place = index + recording.num_past if index >= 0 else self._past.setdefault(index, len(self._past))
        image = np.asarray(cv2.transform(recording.images[place], self._colours), np.uint8)
        ids, flags = recording.labels[place]
        boxes = recording.boxes[place]
        if self._is_mirrored:
            image, ids, flags = (np.asarray(cv2.flip(each, 1), np.uint8) for each in (image, ids, flags))
            boxes = None if boxes is None else np.abs(boxes[:, [2, 1, 0, 3]] - (COLUMNS, 0, COLUMNS, 0))
        is_waiting, shadows, particles, is_unclear = (flags & bit > 0 for bit in (1, 2, 4, 8))
        return SceneFrame(
            image=image,
            ids=ids,
            is_waiting=is_waiting,
            shadows=shadows,
            particles=particles,
            boxes=boxes,
            is_unclear=is_unclear,
        )

    def camera_step(self, start: int, stop: int) -> CameraStep | None:
        """Return the camera's motion between two frames; None if it is static."""
        total = None
        for step in filter(None, self._recording.steps[start + 1 : stop + 1]):
            total = CameraStep(step.homography @ total.homography, step.error_px + total.error_px) if total else step
        if total and self._is_mirrored:
            return total._replace(homography=_MIRROR @ total.homography @ _MIRROR)
        return total
