"""Measures a chunk before any step runs: the camera, optical flow, motion masks and a first background subtraction."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, replace
from functools import partial

from torch import Tensor

from model.masks.shapes import Image
from model.video.background import evenly_spaced
from model.video.cache import cached, fingerprint
from model.video.camera import CameraEstimation, CameraMotion
from model.video.chunk import Chunk, ChunkMasks, Networks, Observer
from model.video.cues.background_subtraction import BackgroundSubtraction, cached_masks
from model.video.cues.motion import MotionSegmentation, MovingPixels
from model.video.flow import ChunkFlow, FlowConfig, flow_fails
from model.video.registration import MIN_TRAVEL
from model.video.spool import FrameSpool

_LONG_SECONDS = 8.0
_MIN_SAMPLED_FRAMES = 32  # with fewer, 24 samples save too little


@dataclass(frozen=True, kw_only=True)
class Facts:
    """All that a plan may know about a chunk. The defaults describe a moving camera without strong motion."""

    is_image: bool = False
    is_burst: bool = False
    """Whether it has at most ``MAX_BURST_FRAMES`` frames, which includes an image."""
    flow_fails: bool = False
    """Whether objects move too far between frames for optical flow, as in a time lapse."""
    is_static: bool = False
    """Whether the camera is static, possibly with pans in between."""
    is_sampled: bool = False
    """Whether only samples of a static chunk were measured."""
    is_long: bool = False
    camera_travels: bool = False
    """Whether it leaves its place. One that only wobbles or turns a little may still count as moving."""
    has_strong_motion: bool = False
    has_plate: bool = False
    """Whether background subtraction has run on the static stretches."""
    can_follow: bool = False
    """Whether a plate can follow the camera through a moving stretch."""
    is_unfamiliar: bool = False
    """Whether there is a trained model, and it has learned from no footage like this."""
    has_memory: bool = False
    """Whether the shot's previous chunk has handed over its moving objects."""

    @property
    def is_stills(self) -> bool:
        """Whether masks can not be propagated between the frames."""
        return self.is_burst or self.flow_fails

    def __str__(self) -> str:
        return "a chunk with " + (", ".join(name for name, holds in vars(self).items() if holds) or "weak motion")


@dataclass(frozen=True, kw_only=True, eq=False)
class Scene:
    """The measurements of a chunk. None of them depends on a model of the default training."""

    chunk: Chunk
    """The frames that were measured: all of them, or the samples."""
    whole: Chunk
    """All frames."""
    motion: MovingPixels
    first_subtraction: ChunkMasks | None = None
    """What background subtraction finds without a prior; None if it does not apply."""
    can_follow: bool = False

    @property
    def is_sampled(self) -> bool:
        """Whether ``chunk`` has only the frames of which the plate is made."""
        return len(self.chunk) < len(self.whole)

    @property
    def facts(self) -> Facts:
        """The summary from which the steps are planned."""
        return Facts(
            is_image=len(self.chunk) == 1,
            is_burst=self.chunk.is_burst,
            flow_fails=self.chunk.flow.fails,
            is_static=self.chunk.camera.is_static,
            is_sampled=self.is_sampled,
            is_long=len(self.whole) >= _LONG_SECONDS * self.whole.frame_rate,
            camera_travels=self.chunk.flow.travel() * self.chunk.frame_rate > MIN_TRAVEL,
            has_strong_motion=self.motion.is_strong,
            has_plate=self.first_subtraction is not None,
            can_follow=self.can_follow,
        )


@dataclass(frozen=True, kw_only=True, eq=False)
class Measurement:
    """The settings and networks that turn frames into a ``Scene``."""

    camera: CameraEstimation | None
    flow: FlowConfig
    motion: MotionSegmentation
    subtraction: BackgroundSubtraction
    subtracts_background: bool
    networks: Networks

    def store(self, images: Iterable[Image], frame_rate: float) -> Chunk:
        """Store the frames, and estimate the camera's motion. The result has no optical flow yet."""
        large = FrameSpool(as_jpeg=True)
        small = FrameSpool(as_jpeg=False)
        hashes = []
        for image in images:
            large.append(image)
            small.append(self.subtraction.detection.resize(image))
            if self.networks.cache:
                hashes.append(fingerprint(image))
        camera = self.camera.estimate(small, frame_rate) if self.camera else CameraMotion.moving(small)
        key = fingerprint((hashes, frame_rate, self._inputs)) if hashes else ""
        return Chunk(images=large, frame_rate=frame_rate, camera=camera, flow=ChunkFlow(), key=key)

    def can_sample(self, chunk: Chunk, min_seconds: float) -> bool:
        """Return whether a chunk is one static stretch of ordinary video, and long enough to be sampled."""
        is_long = len(chunk) >= max(min_seconds * chunk.frame_rate, _MIN_SAMPLED_FRAMES)
        if not (is_long and len(chunk.camera.stretches) == 1 and self._has_plate(chunk)):
            return False
        return not flow_fails(chunk.images, self.networks.flow_estimator, self.flow)

    def of_all_frames(self, chunk: Chunk, observer: Observer) -> Scene:
        """Measure every frame of a stored chunk."""
        networks = self.networks

        def segment_motion() -> tuple[ChunkFlow, Tensor, bool]:
            flow, found = self.motion.segment(
                chunk.images, chunk.frame_rate, chunk.camera, self.flow, networks, observer
            )
            return flow, found.masks, found.is_strong

        flow, masks, is_strong = cached(networks.cache, (chunk.key, "motion"), segment_motion)
        motion = MovingPixels(masks=masks, is_strong=is_strong)
        chunk = replace(chunk, flow=flow)
        first = None
        if networks.foreground and self._has_plate(chunk):
            run = partial(self.subtraction.find, chunk, networks.foreground)
            first = cached_masks(networks.cache, chunk, ("first subtraction",), run)
        moves = any(not each.is_static and len(each.frames) > 1 for each in chunk.camera.stretches)
        can_follow = moves and self.subtracts_background and networks.following is not None
        return Scene(chunk=chunk, whole=chunk, motion=motion, first_subtraction=first, can_follow=can_follow)

    def of_samples(self, chunk: Chunk, observer: Observer) -> Scene:
        """Measure a time lapse of the frames of which the plate is made."""
        indices = evenly_spaced(len(chunk))
        samples = replace(
            chunk,
            images=[chunk.images[index] for index in indices],
            frame_rate=chunk.frame_rate / (indices[-1] / (len(indices) - 1)),
            camera=chunk.camera.at(indices),
            key=f"samples of {chunk.key}",
        )
        on_samples = Observer(on_frames=lambda count: observer.on_frames(indices[count - 1] + 1))
        sparse = replace(self, flow=replace(self.flow, static_max_frame_rate=None))  # the motion only seeds the prior
        return replace(sparse.of_all_frames(samples, on_samples), whole=chunk)

    @property
    def _inputs(self) -> tuple[object, ...]:
        """All that decides a scene besides its frames."""
        networks = self.networks
        estimator = networks.flow_estimator
        flow = (self.flow, estimator.name, estimator.weights_sha256) if estimator else self.flow
        motion = (self.motion, networks.segmenter)
        return self.camera, flow, motion, self.subtraction, networks.foreground, networks.device.type

    def _has_plate(self, chunk: Chunk) -> bool:
        is_possible = self.subtracts_background and self.networks.foreground is not None
        return is_possible and chunk.camera.is_static and len(chunk) > 2
