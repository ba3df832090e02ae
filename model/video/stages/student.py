"""Segmentation by the real-time student (``model/methods/realtime.py``)."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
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
from model.threads import mapped
from model.video._chunk import Chunk, Stage
from model.video._flow import FrameBatch
from model.video._masks import Image
from model.video.background import Background, difference
from model.video.scene_context import SceneContext, resize_frame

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
    min_int8_frames: int = 100
    """On an x86 CPU, chunks of at least this many frames run the network in 8 bits, which needs a calibration."""
    min_change: int = 12
    """A frame keeps the mask of the last segmented one, unless a block of 4 x 4 pixels differs from it by this many
    grey levels on average. With 0, every frame is segmented."""
    max_kept_frames: int = 12
    """At most this many frames in a row keep a mask."""

    def observe(self, chunk: Chunk, batch: FrameBatch) -> None:
        """Keep every frame at the working resolution."""
        config = _student(chunk).config
        for index, image in batch.every(1):
            chunk.kept[_FRAMES][index] = resize_frame(image, config.working_size(*image.shape[:2]))

    def run(self, chunk: Chunk) -> None:
        """Set the foreground, and ``chunk.static_frames`` for the tracker."""
        frames = list(chunk.kept.pop(_FRAMES).values())
        context = SceneContext(frames)
        background = context.background()
        network = self._network(chunk, context, background)
        if background is not None:
            found = _segment(chunk, network, context, background, context.samples)
            background = context.background([mask.numpy() > 0.5 for mask in found])
        changed = self._changed(frames)
        chunk.set_foreground(_repeated(chunk, _segment(chunk, network, context, background, changed), changed))
        chunk.static_frames = frames
        sampled = torch.from_numpy(np.stack([frames[index] for index in context.samples])).permute(0, 3, 1, 2)
        if float(_student(chunk).familiarity(sampled).median()) < self.min_familiarity:
            chunk.warning = UNFAMILIAR

    def _network(self, chunk: Chunk, context: SceneContext, background: Background | None) -> _Network:
        network, device = _student(chunk).network, chunk.networks.device
        if device.type == "cpu" and len(context.frames) >= self.min_int8_frames and supports_int8():
            real = [context.inputs(index, background) for index in context.samples[3::8]]
            return Int8Student(network, [*real, _with_objects(real[0])])
        return torch.no_grad()(lambda inputs: network(torch.from_numpy(inputs)[None].to(device))[0])

    def _changed(self, frames: Sequence[Image]) -> list[int]:
        """Return the indices of the frames that need a mask of their own."""
        indices = [0]
        for index in range(1, len(frames)):
            change = cv2.blur(difference(frames[index], frames[indices[-1]]), (4, 4)).max()
            if change >= self.min_change or index - indices[-1] > self.max_kept_frames:
                indices.append(index)
        return indices


def _segment(
    chunk: Chunk, network: _Network, context: SceneContext, background: Background | None, indices: Sequence[int]
) -> Iterator[Float[Tensor, "h w"]]:
    """Yield the masks of some frames. One frame per core is faster than several cores per frame."""

    def mask_of(index: int) -> Tensor:
        return network(context.inputs(index, background)).sigmoid().cpu()

    return mapped(mask_of, indices, torch.get_num_threads(), serial_torch=True)


def _repeated(chunk: Chunk, masks: Iterator[Tensor], indices: list[int]) -> Iterator[Float[Tensor, "h w"]]:
    """Yield a mask for every frame, given those of the frames ``indices``, and report the progress."""
    for mask, start, end in zip(masks, indices, [*indices[1:], chunk.num_frames], strict=True):
        chunk.on_progress(end / chunk.num_frames)
        yield from [mask] * (end - start)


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
