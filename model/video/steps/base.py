"""The one signature of all steps, and the loop that runs them."""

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

from model.memory import return_free_memory
from model.video.camera import CameraMotion
from model.video.chunk import ChunkMasks, NeedsMemory, Networks, Observer, OnProgress, Reference, needs_no_memory
from model.video.keyframes import Keyframes
from model.video.scene import Scene


@dataclass(frozen=True, kw_only=True, eq=False)
class Estimate:
    """What the steps have found so far. The early ones improve ``coarse``, and the later ones ``corrected``."""

    camera: CameraMotion
    coarse: Float[Tensor, "t h w"]
    """The foreground of the measured frames at the size of the motion masks: seeds, and then whole objects."""
    seed_probability: Float[Tensor, "t h w"] | None = None
    """How sure the sources of the seeds are, if that is less than ``coarse`` says."""
    corrected: ChunkMasks | None = None
    """The foreground of all frames at the size of the camera's images."""
    keyframes: Keyframes | None = None
    """None until DINOv2 has run."""
    changes: Mapping[int, Float[np.ndarray, "_ _"]] | None = None
    """Of the keyframes of the proposals, by frame."""
    references: Sequence[Reference] = ()
    """The memory for the shot's next chunk."""
    needs_memory: NeedsMemory = needs_no_memory
    """A step may use ``Context.memory`` only if this accepts it, and this must not depend on the memory. Chunks can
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
    memory: Sequence[Reference] = ()
    """``Estimate.references`` of the shot's previous chunk."""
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
        context = Context(scene=scene, networks=networks, memory=networks.references, on_progress=on_progress)
        estimate = step(estimate, context)
        done += step.duration
        return_free_memory()
    return estimate
