"""Segmentation by the real-time student (``model/methods/realtime.py``)."""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from functools import cache
from typing import ClassVar

import cv2
import numpy as np
import torch
from jaxtyping import Float, UInt8
from torch import Tensor

from model.errors import InputError
from model.masks import Image, resize_fast
from model.methods import Student
from model.networks.student_int8 import Int8Student, supports_int8
from model.video._batching import batch_size, in_parallel, run_batch
from model.video._chunk import Chunk, Stage
from model.video._config import PredictorConfig
from model.video._flow import FrameBatch
from model.video.background import Background
from model.video.scene_context import SceneContext
from model.video.stages._frame_skipping import FrameSkipping, every_mask

logger = logging.getLogger(__name__)

_FRAMES = "student frames"
UNFAMILIAR = (
    "this footage is unlike any that the model was trained on, so objects may be missing: segment it without --model, "
    "or add it to the dataset and run gwm retrain"
)

_NUM_CHECKED_FRAMES = 4
_CLEAR_DIFFERENCE = 0.25  # of probability; rounding alone flips only pixels that are close to 0.5
_MAX_WRONG_FRACTION, _MAX_WRONG_PIXELS = 0.1, 8

_Network = Callable[[Sequence[UInt8[np.ndarray, "10 h w"]]], list[Float[Tensor, "h w"]]]
"""Returns the foreground probabilities of a batch of frames, on the CPU."""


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
    save less time than the command takes to start. A chunk in which 8 bits fail a comparison with float32 on four
    frames runs in float32."""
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
        is_long = len(frames) >= self.min_long_frames
        network, size = _float32(chunk), batch_size(chunk.networks.device, frames[0].shape)
        if is_long and chunk.networks.device.type == "cpu" and supports_int8():
            checked = [context.inputs(index, background) for index in _most_changed(frames, background)]
            network = _int8_if_accurate(_student(chunk), network, checked)

        def masks_of(indices: Sequence[int]) -> list[Tensor]:
            return network([context.inputs(index, background) for index in indices])

        if background is not None:
            background = context.background(
                [mask.numpy() > 0.5 for mask in every_mask(masks_of, context.samples, size)]
            )
        masks = (
            self.skipping.masks(frames, masks_of, size) if is_long else every_mask(masks_of, range(len(frames)), size)
        )
        chunk.set_foreground(_reported(chunk, masks))
        chunk.static_frames, chunk.is_refined = frames, context.is_static and not self.refine_static
        sampled = torch.from_numpy(np.stack([frames[index] for index in context.samples])).permute(0, 3, 1, 2)
        if float(_student(chunk).familiarity(sampled).median()) < self.min_familiarity:
            chunk.warning = UNFAMILIAR


def with_min_long_frames(config: PredictorConfig, min_long_frames: int) -> PredictorConfig:
    """Return a preset whose student, if it has one, treats chunks of at least this many frames as long."""
    for stage in config.stages:
        if isinstance(stage, StudentSegmentation):
            return config.with_stage(replace(stage, min_long_frames=min_long_frames))
    return config


def _float32(chunk: Chunk) -> _Network:
    network, device = _student(chunk).network, chunk.networks.device
    return lambda batch: run_batch(
        lambda inputs: network(inputs).sigmoid(), [[torch.from_numpy(each)] for each in batch], device
    )


def _int8_if_accurate(student: Student, float32: _Network, checked: Sequence[UInt8[np.ndarray, "10 h w"]]) -> _Network:
    """Return the network in 8 bits if that works and agrees with ``float32`` on these inputs, else ``float32``."""
    try:
        int8 = Int8Student(student.network)
        rounded = [int8(inputs).sigmoid() for inputs in checked]
    except Exception as error:  # the kernels are private to torch, so any release may change them
        _warn_once(f"the student runs in float32, which is slower, because 8 bits fail in this build of torch: {error}")
        return float32
    if not all(map(_agree, rounded, in_parallel(lambda inputs: float32([inputs])[0], checked))):
        _warn_once("the student runs in float32, which is slower, on footage whose masks 8 bits would change")
        return float32
    return lambda batch: [int8(inputs).sigmoid() for inputs in batch]


def _most_changed(frames: Sequence[Image], background: Background | None) -> list[int]:
    """Return the frame that differs most from the plate, and so most likely shows objects, in each part of a chunk."""
    plate = frames[0] if background is None else background.plate
    changes = np.array([cv2.norm(frame[::2], plate[::2], cv2.NORM_L2SQR) for frame in frames])
    parts = np.array_split(np.arange(len(frames)), min(_NUM_CHECKED_FRAMES, len(frames)))
    return [int(part[changes[part].argmax()]) for part in parts]


def _agree(first: Float[Tensor, "h w"], second: Float[Tensor, "h w"]) -> bool:
    wrong = ((first > 0.5) != (second > 0.5)) & ((first - second).abs() > _CLEAR_DIFFERENCE)
    return bool(wrong.sum() <= _MAX_WRONG_PIXELS + _MAX_WRONG_FRACTION * (torch.maximum(first, second) > 0.5).sum())


@cache
def _warn_once(message: str) -> None:
    logger.warning(message)


def _reported(chunk: Chunk, masks: Iterator[Tensor]) -> Iterator[Float[Tensor, "h w"]]:
    for count, mask in enumerate(masks, 1):
        chunk.on_progress(count / chunk.num_frames)
        yield mask


def _student(chunk: Chunk) -> Student:
    if not isinstance(segmenter := chunk.networks.segmenter, Student):
        raise InputError(f"the stage StudentSegmentation got {type(segmenter).__name__}: expected a realtime model")
    return segmenter
