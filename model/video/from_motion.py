"""The frame of the pipelines that start from the motion network: measure, plan, run the steps, track."""

from __future__ import annotations

import logging
import math
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field, replace

import numpy as np
import torch
from jaxtyping import Float
from torch import Tensor

from model.masks.run_length import RunLengthIds
from model.masks.shapes import Image
from model.masks.soft import roi_slices
from model.video.background import difference, evenly_spaced
from model.video.camera import CameraEstimation
from model.video.chunk import Chunk, ChunkResult, Networks, Observer, Pipeline
from model.video.cues.background_subtraction import BackgroundSubtraction
from model.video.cues.motion import MotionSegmentation
from model.video.familiarity import UNFAMILIAR, is_unfamiliar
from model.video.registration import register, travels
from model.video.scene import Facts, Measurement, Scene
from model.video.spool import ProbabilitySpool
from model.video.steps.base import Plan, run_steps
from model.video.steps.ids import track
from model.video.tracking.multi_object import MultiObjectTracking

logger = logging.getLogger(__name__)

# Finds the picture of a moving camera inside a still graphic, as in a broadcast or a stream.
#
# The graphic would make the camera count as static, and the whole moving scene as foreground. So the picture is
# segmented alone, and its masks are pasted into the frame.

Inset = Float[Tensor, " 4"]
"""Left, top, right and bottom, as fractions of the frame."""

_NOISE_LEVELS = 3  # by which compression changes a graphic on average
_MIN_AREA = 0.1  # of the frame
_MIN_FILL = 0.6  # of the picture changes; a plain sky does not
_MAX_SPILL = 0.1  # of its changed pixels, and of all others, may change outside of it, as in a clock
_MAX_SHIFT = 0.03  # of the frame, between the halves of a chunk; a rectangle that moves is a vehicle


def find_inset(chunk: Chunk) -> Inset | None:
    """Return the rectangle that changes in an otherwise still frame, if a moving camera has filmed it."""
    if chunk.is_burst or len(chunk.camera.stretches) > 1 or not chunk.camera.is_static:
        return None
    (stretch,) = chunk.camera.stretches
    samples = [stretch.images[index] for index in evenly_spaced(len(chunk))[::2]]
    middle = len(samples) // 2
    inset, later = (_rectangle(half) for half in (samples[: middle + 1], samples[middle:]))
    if inset is None or later is None or (inset - later).abs().max() > _MAX_SHIFT:
        return None
    starts = evenly_spaced(len(chunk) - 1)[::3]
    steps = [register(*(cropped(image, inset) for image in stretch.images[start : start + 2])) for start in starts]
    is_rigid = np.median([step.support for step in steps]) > _MIN_FILL / 2  # unlike water or a crowd
    return inset if is_rigid and travels(steps, cropped(samples[0], inset).shape, chunk.frame_rate) else None


def _rectangle(images: Sequence[Image]) -> Inset | None:
    """Return the rectangle that the changed pixels fill. It needs two sides of its own, since a horizon is one."""
    is_changed = np.mean([difference(images[0], each) for each in images[1:]], 0) > _NOISE_LEVELS
    if not is_changed.any():
        return None
    (left, right), (top, bottom) = (_longest_run(is_changed.mean(axis)) for axis in (0, 1))
    inside = is_changed[top:bottom, left:right]
    height, width = is_changed.shape
    num_sides = (left > 0) + (top > 0) + (right < width) + (bottom < height)
    is_filled = inside.size > _MIN_AREA * is_changed.size and inside.mean() > _MIN_FILL
    is_alone = is_changed.sum() - inside.sum() < _MAX_SPILL * min(inside.sum(), is_changed.size - inside.size)
    is_inset = num_sides > 1 and is_filled and is_alone
    return torch.tensor([left / width, top / height, right / width, bottom / height]) if is_inset else None


def _longest_run(fractions: Float[np.ndarray, " n"]) -> tuple[int, int]:
    """Return the start and the end of the longest run of rows or columns in which much changes."""
    is_changed = np.r_[False, fractions > fractions.max() / 4, False]
    runs = np.flatnonzero(np.diff(is_changed)).reshape(-1, 2)
    start, stop = runs[np.diff(runs).argmax()].tolist()
    return start, stop


def cropped(image: Image, inset: Inset) -> Image:
    """Return the picture in a frame."""
    return np.ascontiguousarray(image[roi_slices(image.shape, inset)])


def pasted(result: ChunkResult, inset: Inset) -> ChunkResult:
    """Return the result of the picture as one of the whole frame, in which the graphic is background."""
    left, top, right, bottom = inset.tolist()
    _, rows, columns = result.segments.frame_shape
    down = rows / (bottom - top)
    across = columns / (right - left)
    margins = (round(top * down), round((1 - bottom) * down)), (round(left * across), round((1 - right) * across))
    masks = ProbabilitySpool(torch.from_numpy(np.pad(each.numpy(), margins)) for each in result.segments.groups())
    ids = RunLengthIds(np.pad(each, margins) for each in result.tracks.ids)
    return replace(result, segments=masks, tracks=replace(result.tracks, ids=ids))


# The frame of the pipelines that start from the motion network: measure, plan, run the steps, track.


@dataclass(frozen=True, kw_only=True)
class FromMotion(Pipeline):
    """Measures a chunk, runs the steps that a subclass plans for it, and tracks the objects."""

    camera: CameraEstimation | None = field(default_factory=CameraEstimation)
    """Finds the static stretches. With None, the camera always counts as moving."""
    motion: MotionSegmentation = field(default_factory=MotionSegmentation)
    """Finds what moves independently of the camera."""
    change: BackgroundSubtraction = field(default_factory=BackgroundSubtraction)
    """Compares the frames with the empty scene."""
    subtracts_background: bool = True
    """Whether it does. The masks of a user's motion network are left as they are."""
    static_tracking: MultiObjectTracking = field(default_factory=MultiObjectTracking)
    """Assigns the ids, whether the camera is static or not."""

    @property
    def max_side_px(self) -> int:
        """That of the optical flow, unless background subtraction is set to more."""
        return max(self.flow.side_px, round((2 * self.change.detection.max_pixels) ** 0.5))

    def segment(
        self, images: Iterable[Image], frame_rate: float, networks: Networks, observer: Observer
    ) -> ChunkResult:
        """Measure the chunk, plan its steps, run them, and track the objects."""
        measurement = Measurement(
            camera=self.camera,
            flow=self.flow,
            motion=self.motion,
            subtraction=self.change,
            subtracts_background=self.subtracts_background,
            networks=networks,
        )
        chunk = measurement.store(images, frame_rate)
        if (inset := find_inset(chunk)) is not None:
            chunk = measurement.store((cropped(image, inset) for image in chunk.images), frame_rate)
        if unfamiliar := is_unfamiliar(chunk.images, networks):
            networks = replace(networks, cue=None)
        for scene in self._scenes(measurement, chunk, observer):
            facts = replace(scene.facts, is_unfamiliar=unfamiliar, has_memory=bool(networks.references))
            plan = self._plan(facts)
            logger.debug("%s: %s", facts, ", ".join(step.name for step in plan))
            estimate = run_steps(plan, scene, networks, observer)
            if estimate.corrected or not scene.is_sampled:  # the samples of a close-up yield no plate
                break
        if plan != self._plan(replace(facts, has_memory=True)):
            estimate = replace(estimate, needs_memory=bool)
        result = track(self.static_tracking, estimate, scene, networks)
        if unfamiliar:
            result = replace(result, flagged_frames={**result.flagged_frames, UNFAMILIAR: len(chunk)})
        observer.on_progress(1.0)
        return result if inset is None else pasted(result, inset)

    def _plan(self, facts: Facts) -> Plan:
        """Return the steps for a chunk. Without any, nothing is found."""
        return ()

    @property
    def _sampled_from_seconds(self) -> float:
        """The duration from which the plan sees only samples of a static camera's chunk."""
        return math.inf

    def _scenes(self, measurement: Measurement, chunk: Chunk, observer: Observer) -> Iterator[Scene]:
        """Yield the samples of a long static chunk, and then, if the caller goes on, the whole chunk."""
        if measurement.can_sample(chunk, self._sampled_from_seconds):
            yield measurement.of_samples(chunk, observer)
        yield measurement.of_all_frames(chunk, observer)
