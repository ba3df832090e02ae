"""Segmentation by a legacy student (``model/methods/_former.py``)."""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import cache

import cv2
import numpy as np
import torch
from jaxtyping import Float, UInt8
from torch import Tensor

from model.errors import InputError
from model.masks import Image, resize_fast
from model.methods import LegacyStudent
from model.networks.student_int8 import Int8Student, supports_int8
from model.video._batching import batch_size, in_parallel, run_batch
from model.video._chunk import Networks, OnProgress
from model.video._spool import ProbabilitySpool
from model.video.background import Background, evenly_spaced
from model.video.camera import CameraMotion
from model.video.former._frame_skipping import FrameSkipping, every_mask
from model.video.scene_context import SceneContext

logger = logging.getLogger(__name__)

UNFAMILIAR = (
    "this footage is unlike any that the model was trained on, so objects may be missing: segment it without --model, "
    "or add it to the dataset and run gwm retrain"
)

_REPORT_INTERVAL = 8  # frames
_NUM_CHECKED_FRAMES = 4
_CLEAR_DIFFERENCE = 0.25  # of probability; rounding alone flips only pixels that are close to 0.5
_MAX_WRONG_FRACTION = 0.1
_MAX_WRONG_PIXELS = 8

_Network = Callable[[Sequence[UInt8[np.ndarray, "10 h w"]]], list[Float[Tensor, "h w"]]]
"""Returns the foreground probabilities of a batch of frames, on the CPU."""


@dataclass(frozen=True, kw_only=True)
class StudentSegmentation:
    """Segments every frame with a ``LegacyStudent``.

    With a static camera, the network first runs on a few frames against their plain temporal median. The objects that
    it finds are then left out of the background model.
    """

    min_familiarity: float = 0.5
    """A chunk gets a warning if the median of ``LegacyStudent.familiarity`` is lower."""
    min_long_frames: int = 100
    """Chunks of at least this many frames skip frames, and run the network in 8 bits on an x86 CPU. Shorter ones would
    save less time than the command takes to start. A chunk in which 8 bits fail a comparison with float32 on four
    frames runs in float32."""
    skipping: FrameSkipping = field(default_factory=FrameSkipping)
    """Which frames of a long chunk need no network pass."""

    def read(self, images: Iterable[Image], networks: Networks, on_frames: Callable[[int], None]) -> list[Image]:
        """Return every frame at the student's resolution."""
        student = _student(networks)
        frames = list[Image]()
        for image in images:
            frames.append(resize_fast(image, student.working_size(*image.shape[:2])))
            if len(frames) % _REPORT_INTERVAL == 0:
                on_frames(len(frames))
        on_frames(len(frames))
        return frames

    def segment(
        self, camera: CameraMotion, networks: Networks, on_progress: OnProgress
    ) -> tuple[ProbabilitySpool, set[int]]:
        """Return the foreground probability of every frame, and the frames that were compared with a plate."""
        masks = ProbabilitySpool()
        with_plate = set[int]()
        count = camera.stretches[-1].frames.stop
        for stretch in camera.stretches:
            context = SceneContext(stretch)
            with_plate.update(stretch.frames if context.has_plate else ())
            for mask in self._masks(context, networks, is_long=count >= self.min_long_frames):
                masks.extend([mask])
                on_progress(len(masks) / count)
        return masks, with_plate

    def warning(self, frames: Sequence[Image], networks: Networks) -> str | None:
        """Return a warning if the frames are unlike the student's training footage."""
        sampled = torch.from_numpy(np.stack([frames[index] for index in evenly_spaced(len(frames))]))
        familiarity = _student(networks).familiarity(sampled.permute(0, 3, 1, 2))
        return UNFAMILIAR if float(familiarity.median()) < self.min_familiarity else None

    def _masks(self, context: SceneContext, networks: Networks, *, is_long: bool) -> Iterator[Float[Tensor, "h w"]]:
        frames = context.frames
        background = context.background() if context.has_plate else None
        network = _float32(networks)
        size = batch_size(networks.device, frames[0].shape)
        if is_long and networks.device.type == "cpu" and supports_int8():
            checked = [context.inputs(index, background) for index in _most_changed(frames, background)]
            network = _int8_if_accurate(_student(networks), network, checked)

        def masks_of(indices: Sequence[int]) -> list[Tensor]:
            return network([context.inputs(index, background) for index in indices])

        if background is not None:
            found = every_mask(masks_of, context.samples, size)
            background = context.background([mask.numpy() > 0.5 for mask in found])
        return (
            self.skipping.masks(frames, masks_of, size) if is_long else every_mask(masks_of, range(len(frames)), size)
        )


def _float32(networks: Networks) -> _Network:
    network = _student(networks).network
    device = networks.device
    return lambda batch: run_batch(
        lambda inputs: network(inputs).sigmoid(), [[torch.from_numpy(each)] for each in batch], device
    )


def _int8_if_accurate(
    student: LegacyStudent, float32: _Network, checked: Sequence[UInt8[np.ndarray, "10 h w"]]
) -> _Network:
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


def _student(networks: Networks) -> LegacyStudent:
    if not isinstance(networks.segmenter, LegacyStudent):
        raise InputError(f"the preset realtime got {type(networks.segmenter).__name__}: expected a realtime model")
    return networks.segmenter
