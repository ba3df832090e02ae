"""The frame of the pipelines that start from the motion network: measure, plan, run the steps, track."""

from __future__ import annotations

import logging
import math
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from functools import partial

import numpy as np
import torch
from jaxtyping import Float
from torch import Tensor
from torch.nn import functional as F

from model.masks.run_length import RunLengthIds
from model.masks.shapes import Image
from model.masks.soft import resize_mask, roi_slices
from model.video.background import difference, evenly_spaced
from model.video.cache import cached, fingerprint
from model.video.camera import CameraEstimation, CameraMotion
from model.video.chunk import Chunk, ChunkMasks, ChunkResult, Networks, Observer, Pipeline
from model.video.cues.background_subtraction import BackgroundSubtraction, cached_masks
from model.video.cues.in_place import may_turn
from model.video.cues.motion import MotionSegmentation, MovingPixels
from model.video.familiarity import UNFAMILIAR, is_unfamiliar
from model.video.flow import ChunkFlow, coarse_flow, flow_fails
from model.video.foreground import is_hazy
from model.video.masks import as_tensor
from model.video.propagation import in_all_frames
from model.video.registration import register, travels
from model.video.spool import FrameSpool, ProbabilitySpool
from model.video.steps.base import Estimate, Facts, Plan, Scene, run_steps
from model.video.tracking.appearance import with_appearance, with_parts_joined
from model.video.tracking.multi_object import MultiObjectTracking
from model.video.tracking.shadows import shadows

logger = logging.getLogger(__name__)

Inset = Float[Tensor, " 4"]
"""The picture of a moving camera inside a still graphic: left, top, right and bottom, as fractions of the frame."""

_MIN_SAMPLED_FRAMES = 32  # with fewer, 24 samples save too little

_NOISE_LEVELS = 3  # by which compression changes a graphic on average
_MIN_AREA = 0.1  # of the frame
_MIN_FILL = 0.6  # of the picture changes; a plain sky does not
_MAX_SPILL = 0.1  # of its changed pixels, and of all others, may change outside of it, as in a clock
_MAX_SHIFT = 0.03  # of the frame, between the halves of a chunk; a rectangle that moves is a vehicle


def find_inset(chunk: Chunk) -> Inset | None:
    """Return the rectangle that changes in an otherwise still frame, if a moving camera has filmed it.

    The graphic of a broadcast or a stream would make the camera count as static, and the whole moving scene as
    foreground. So the picture is segmented alone, and its masks are pasted into the frame.
    """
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
        return self._segment_stored(self._store(images, frame_rate, networks), networks, observer)

    def _segment_stored(self, chunk: Chunk, networks: Networks, observer: Observer) -> ChunkResult:
        if (inset := find_inset(chunk)) is not None:
            chunk = self._store((cropped(image, inset) for image in chunk.images), chunk.frame_rate, networks)
        if unfamiliar := is_unfamiliar(chunk.images, networks):
            networks = replace(networks, cue=None)
        for scene in self._scenes(chunk, networks, observer):
            facts = replace(scene.facts, is_unfamiliar=unfamiliar, has_memory=bool(networks.references))
            plan = self._plan(facts)
            logger.debug("%s: %s", facts, ", ".join(step.name for step in plan))
            estimate = run_steps(plan, scene, networks, observer)
            if estimate.corrected or not scene.is_sampled:  # the samples of a close-up yield no plate
                break
        if plan != self._plan(replace(facts, has_memory=True)):
            estimate = replace(estimate, needs_memory=bool)
        result = self._result(estimate, scene, networks)
        if unfamiliar:
            result = replace(result, flagged_frames={**result.flagged_frames, UNFAMILIAR: len(chunk)})
        observer.on_progress(1.0)
        return result if inset is None else pasted(result, inset)

    def _plan(self, facts: Facts) -> Plan:
        """Return the steps for a chunk. Without any, nothing is found."""
        return ()

    def _result(self, estimate: Estimate, scene: Scene, networks: Networks) -> ChunkResult:
        return _tracked(self.static_tracking, estimate, scene, networks)

    @property
    def _sampled_from_seconds(self) -> float:
        """The duration from which the plan sees only samples of a static camera's chunk."""
        return math.inf

    def _store(self, images: Iterable[Image], frame_rate: float, networks: Networks) -> Chunk:
        """Store the frames, and estimate the camera's motion. The result has no optical flow yet."""
        large = FrameSpool(as_jpeg=True)
        small = FrameSpool(as_jpeg=False)
        hashes = []
        for image in images:
            large.append(image)
            small.append(self.change.detection.resize(image))
            if networks.cache:
                hashes.append(fingerprint(image))
        camera = self.camera.estimate(small, frame_rate) if self.camera else CameraMotion.moving(small)
        key = fingerprint((hashes, frame_rate, self._inputs(networks))) if hashes else ""
        return Chunk(images=large, frame_rate=frame_rate, camera=camera, flow=ChunkFlow(), key=key)

    def _inputs(self, networks: Networks) -> tuple[object, ...]:
        """Return all that decides a scene besides its frames."""
        estimator = networks.flow_estimator
        flow = (self.flow, estimator.name, estimator.weights_sha256) if estimator else self.flow
        motion = (self.motion, networks.segmenter)
        return self.camera, flow, motion, self.change, networks.foreground, networks.device.type

    def _scenes(self, chunk: Chunk, networks: Networks, observer: Observer) -> Iterator[Scene]:
        """Yield the samples of one long static stretch of video, and then, if the caller goes on, the whole chunk."""
        is_long = len(chunk) >= max(self._sampled_from_seconds * chunk.frame_rate, _MIN_SAMPLED_FRAMES)
        has_one_plate = len(chunk.camera.stretches) == 1 and self._has_plate(chunk, networks)
        if is_long and has_one_plate and not flow_fails(chunk.images, networks.flow_estimator, self.flow):
            yield self._measure_samples(chunk, networks, observer)
        yield self._measure(chunk, networks, observer)

    def _measure(self, chunk: Chunk, networks: Networks, observer: Observer) -> Scene:
        """Compute the optical flow, the motion masks and a first background subtraction of every frame."""

        def segment_motion() -> tuple[ChunkFlow, Tensor, bool]:
            flow, found = self.motion.segment(
                chunk.images, chunk.frame_rate, chunk.camera, self.flow, networks, observer
            )
            return flow, found.masks, found.is_strong

        flow, masks, is_strong = cached(networks.cache, (chunk.key, "motion"), segment_motion)
        motion = MovingPixels(masks=masks, is_strong=is_strong)
        chunk = replace(chunk, flow=flow)
        first = self._subtract(chunk, networks) if self._has_plate(chunk, networks) else None
        moves = any(not each.is_static and len(each.frames) > 1 for each in chunk.camera.stretches)
        can_follow = moves and self.subtracts_background and networks.following is not None
        return Scene(chunk=chunk, whole=chunk, motion=motion, first_subtraction=first, can_follow=can_follow)

    def _subtract(self, chunk: Chunk, networks: Networks) -> ChunkMasks:
        assert networks.foreground
        run = partial(self.change.find, chunk, networks.foreground)
        found = cached_masks(networks.cache, chunk, ("first subtraction",), run)
        assert found
        return found

    def _measure_samples(self, chunk: Chunk, networks: Networks, observer: Observer) -> Scene:
        """Measure a time lapse of the frames of which the plate is made.

        The motion network runs only where a plate misses objects: in haze, or if they turn in place. Elsewhere it
        mostly adds reflections and joins neighbours.
        """
        indices = evenly_spaced(len(chunk))
        samples = replace(
            chunk,
            images=[chunk.images[index] for index in indices],
            frame_rate=chunk.frame_rate / (indices[-1] / (len(indices) - 1)),
            camera=chunk.camera.at(indices),
            key=f"samples of {chunk.key}",
        )
        if not is_hazy(samples.images[0]):
            flow = coarse_flow(samples.images, networks.flow_estimator)
            if not may_turn(flow, indices):
                observer.on_frames(len(chunk))
                return self._clear_scene(replace(samples, flow=flow), chunk, networks)
        on_samples = Observer(on_frames=lambda count: observer.on_frames(indices[count - 1] + 1))
        sparse = replace(self, flow=replace(self.flow, static_max_frame_rate=None))  # the motion only seeds the prior
        return replace(sparse._measure(samples, networks, on_samples), whole=chunk)

    def _clear_scene(self, samples: Chunk, whole: Chunk, networks: Networks) -> Scene:
        """Let the first subtraction stand for the masks of the motion network, at their size.

        It is widened by a pixel, so that appearance decides on the rim.
        """
        first = self._subtract(samples, networks)
        size = networks.segmenter.segment(as_tensor(samples.images[0])[None]).probabilities.shape[2:]
        masks = torch.stack([resize_mask(each, size) for each in first.masks.groups()])
        motion = MovingPixels(masks=F.max_pool2d(masks, 3, stride=1, padding=1), is_strong=True)
        return Scene(chunk=samples, whole=whole, motion=motion, first_subtraction=first, is_clear=True)

    def _has_plate(self, chunk: Chunk, networks: Networks) -> bool:
        is_possible = self.subtracts_background and networks.foreground is not None
        return is_possible and chunk.camera.is_static and len(chunk) > 2


def _tracked(tracking: MultiObjectTracking, estimate: Estimate, scene: Scene, networks: Networks) -> ChunkResult:
    """Assign the ids. The coarse masks tell the objects of background subtraction from its scenery."""
    chunk = scene.whole
    found = estimate.found
    sharp = found.sharp_frames
    detector = networks.instances if sharp else networks.close_ups or networks.instances
    masks = found.masks
    frames = found.analysed
    tracks = tracking.track(masks, found.camera, chunk.frame_rate, detector, frames=frames, cells_at=found.cells_at)
    if found.skipped:
        analysed = zip(frames, (found.masks.group(frame).numpy() for frame in frames), tracks.ids, strict=True)
        masks, ids = in_all_frames(analysed, found.camera.image)
        tracks = replace(tracks, ids=ids)
    if sharp:
        interval = (len(chunk) - 1) / (len(scene.chunk) - 1)  # between the measured frames
        known = [estimate.coarse[round(t / interval)] if t in sharp else torch.ones(1, 1) for t in range(len(chunk))]
        tracks = tracking.without_scenery(
            tracks, known, chunk.frame_rate, estimate.changes, drops_unsure=bool(found.cells) and not chunk.is_stills
        )
        tracks = tracks.without(set(shadows(tracks, found.camera)))
        if keyframes := estimate.keyframes:
            keyframes = replace(keyframes, indices=[round(index * interval) for index in keyframes.indices])
            tracks = with_parts_joined(tracks, keyframes, networks.instance_embedding)
    else:
        tracks = with_appearance(replace(tracks, is_exact=False), estimate.keyframes, networks.instance_embedding)
    return ChunkResult(
        segments=masks,
        tracks=replace(tracks, zoom=found.camera.num_pixels / chunk.camera.num_pixels),
        sharp_frames=sharp,
        has_static_camera=bool(sharp),
        is_stills=chunk.is_stills,
        warning=None if sharp else estimate.warning,
        references=estimate.references,
        needs_memory=estimate.needs_memory,
    )
