"""The one signature of all steps, the measurements and facts that they start from, and the loop that runs them."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import ClassVar

import numpy as np
import torch
from jaxtyping import Float
from torch import Tensor

from model.masks.shapes import Mask
from model.memory import return_free_memory
from model.video.camera import CameraMotion
from model.video.chunk import Chunk, ChunkMasks, NeedsMemory, Networks, Observer, OnProgress, Reference, needs_no_memory
from model.video.cues.motion import MovingPixels
from model.video.keyframes import Keyframes
from model.video.registration import MIN_TRAVEL

LONG_SECONDS = 8.0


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
    is_clear: bool = False
    """Whether the plate of these samples shows their objects so well that the motion network has not run."""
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
    is_clear: bool = False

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
            is_clear=self.is_clear,
            is_long=len(self.whole) >= LONG_SECONDS * self.whole.frame_rate,
            camera_travels=self.chunk.flow.travel() * self.chunk.frame_rate > MIN_TRAVEL,
            has_strong_motion=self.motion.is_strong,
            has_plate=self.first_subtraction is not None,
            can_follow=self.can_follow,
        )


@dataclass(frozen=True, kw_only=True, eq=False)
class Estimate:
    """What the steps have found so far. The early ones improve ``coarse``, and the later ones ``corrected``."""

    camera: CameraMotion
    coarse: Float[Tensor, "t h w"]
    """The foreground of the measured frames at the size of the motion masks: seeds, and then whole objects."""
    seed_probability: Float[Tensor, "t h w"] | None = None
    """How sure the sources of the seeds are, if that is less than ``coarse`` says."""
    in_place: Mask | None = None
    """Where objects move without leaving their place, at the size of ``coarse``."""
    corrected: ChunkMasks | None = None
    """The foreground of all frames at the size of the camera's images."""
    keyframes: Keyframes | None = None
    """None until DINOv2 has run."""
    changes: Mapping[int, Float[np.ndarray, "_ _"]] | None = None
    """Of the keyframes of the proposals, by frame."""
    references: Sequence[Reference] = ()
    """The memory for the shot's next chunk."""
    needs_memory: NeedsMemory = needs_no_memory
    """A step may use ``Networks.references`` only if this accepts them, and this must not depend on them. Chunks can
    then run in parallel, and only those that need the memory run again."""
    warning: str | None = None

    @cached_property
    def found(self) -> ChunkMasks:
        """The best masks so far at the size of the camera's images, with the camera registered outside them."""
        return self.corrected or ChunkMasks.of(self.camera, self.coarse)


@dataclass(frozen=True, kw_only=True, eq=False)
class Context:
    """What a step may read besides the estimate and its own settings."""

    scene: Scene
    networks: Networks
    on_progress: OnProgress = lambda fraction: None
    """Receives the finished fraction of this step."""


class Step(ABC):
    """One source of evidence, or one correction. Subclasses are frozen dataclasses of their settings."""

    duration: ClassVar[int] = 0
    """Roughly, in relation to the other steps; it only paces the progress."""

    @property
    def name(self) -> str:
        """For the log."""
        return type(self).__name__

    @abstractmethod
    def __call__(self, estimate: Estimate, context: Context) -> Estimate:
        """Return the estimate with this step's evidence."""


Plan = tuple[Step, ...]


def run_steps(plan: Plan, scene: Scene, networks: Networks, observer: Observer) -> Estimate:
    """Run the steps in order, starting from an empty foreground."""
    estimate = Estimate(camera=scene.chunk.camera, coarse=torch.zeros_like(scene.motion.masks))
    total = 1 + sum(step.duration for step in plan)  # tracking follows
    done = 0
    for step in plan:
        on_progress = observer.between(done / total, (done + step.duration) / total)
        estimate = step(estimate, Context(scene=scene, networks=networks, on_progress=on_progress))
        done += step.duration
        return_free_memory()
    return estimate
