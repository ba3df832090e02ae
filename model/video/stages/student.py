"""Segmentation by the real-time student (``model/methods/realtime.py``)."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from typing import ClassVar

import cv2
import numpy as np
import torch
from jaxtyping import Float, UInt8
from torch import Tensor

from model.errors import InputError
from model.methods import Student
from model.networks.student import CHANGES, FRAME, PLATE
from model.networks.student_int8 import Int8Student, supports_int8
from model.resizing import resize_fast
from model.video._chunk import Chunk, Stage
from model.video._flow import FrameBatch
from model.video.background import Background
from model.video.scene_context import SceneContext
from model.video.stages._frame_skipping import FrameSkipping, in_parallel

_FRAMES = "student frames"
UNFAMILIAR = (
    "this footage is unlike any that the model was trained on, so objects may be missing: segment it without --model, "
    "or add it to the dataset and run gwm retrain"
)

_Network = Callable[[UInt8[np.ndarray, "10 h w"]], Float[Tensor, "h w"]]
"""Returns the logits of one frame."""


@dataclass(frozen=True, kw_only=True)
class StudentSegmentation(Stage):
    """Segments every frame with a ``Student``, and warns about footage that it does not know.

    With a static camera, the network first runs on a few frames against their plain temporal median. The objects that
    it finds are then left out of the background model.
    """

    relative_cost: ClassVar[float] = 1.0

    min_familiarity: float = 0.5
    """A chunk gets a warning if the median of ``Student.familiarity`` is lower."""
    min_long_frames: int = 100
    """Chunks of at least this many frames skip frames, and run the network in 8 bits on an x86 CPU. Shorter ones would
    save less time than the command takes to start."""
    skipping: FrameSkipping = field(default_factory=FrameSkipping)
    """Which frames of a long chunk need no network pass."""
    refine_static: bool = False
    """Whether the preset's refinement also applies with a static camera, where the plate already gives sharp edges."""

    def observe(self, chunk: Chunk, batch: FrameBatch) -> None:
        """Keep every frame at the working resolution."""
        config = _student(chunk).config
        for index, image in batch.every(1):
            chunk.kept[_FRAMES][index] = resize_fast(image, config.working_size(*image.shape[:2]))

    def run(self, chunk: Chunk) -> None:
        """Set the foreground, and ``chunk.static_frames`` for the tracker."""
        frames = list(chunk.kept.pop(_FRAMES).values())
        context = SceneContext(frames)
        background = context.background()
        network = self._network(chunk, context, background)

        def mask_of(index: int) -> Tensor:
            return network(context.inputs(index, background)).sigmoid().cpu()

        if background is not None:
            background = context.background([mask.numpy() > 0.5 for mask in in_parallel(mask_of, context.samples)])
        is_long = len(frames) >= self.min_long_frames
        masks = self.skipping.masks(frames, mask_of) if is_long else in_parallel(mask_of, range(len(frames)))
        chunk.set_foreground(_reported(chunk, masks))
        chunk.static_frames, chunk.is_refined = frames, context.is_static and not self.refine_static
        sampled = torch.from_numpy(np.stack([frames[index] for index in context.samples])).permute(0, 3, 1, 2)
        if float(_student(chunk).familiarity(sampled).median()) < self.min_familiarity:
            chunk.warning = UNFAMILIAR

    def _network(self, chunk: Chunk, context: SceneContext, background: Background | None) -> _Network:
        network, device = _student(chunk).network, chunk.networks.device
        if device.type == "cpu" and len(context.frames) >= self.min_long_frames and supports_int8():
            real = [context.inputs(index, background) for index in context.samples[3::8]]
            return Int8Student(network, [*real, _with_objects(real[0])])
        return torch.no_grad()(lambda inputs: network(torch.from_numpy(inputs)[None].to(device))[0])


def _reported(chunk: Chunk, masks: Iterator[Tensor]) -> Iterator[Float[Tensor, "h w"]]:
    for count, mask in enumerate(masks, 1):
        chunk.on_progress(count / chunk.num_frames)
        yield mask


def _with_objects(inputs: UInt8[np.ndarray, "10 h w"]) -> UInt8[np.ndarray, "10 h w"]:
    """Return an input in which the frame is upside down, so that much of it differs from the plate."""
    flipped = inputs.copy()
    flipped[FRAME] = inputs[FRAME, ::-1]
    flipped[CHANGES] = cv2.absdiff(flipped[FRAME], inputs[PLATE]).max(0)
    return flipped


def _student(chunk: Chunk) -> Student:
    if not isinstance(segmenter := chunk.networks.segmenter, Student):
        raise InputError(f"the stage StudentSegmentation got {type(segmenter).__name__}: expected a realtime model")
    return segmenter
