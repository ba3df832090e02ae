"""The pipeline of a ``FirstStudent``, which compares each frame with a plate of the whole chunk."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from itertools import chain
from typing import ClassVar

import cv2
import numpy as np
import torch
from jaxtyping import Float, UInt8
from torch import Tensor

from model.masks.resize import resize_fast
from model.masks.shapes import Image
from model.methods.first_student import FirstStudent
from model.video.background import (
    Background,
    difference,
    estimate_background,
    evenly_spaced,
    match_exposure,
    warp_affine,
)
from model.video.batching import batch_size, batches, in_parallel, run_batch
from model.video.camera import CameraEstimation, Stretch, aligned_samples, relative
from model.video.chunk import MAX_BURST_FRAMES, ChunkResult, Networks, Observer, Pipeline
from model.video.spool import ProbabilitySpool
from model.video.tracking.multi_object import MultiObjectTracking

_UNFAMILIAR = (
    "this footage is unlike any that the model was trained on, so objects may be missing: segment it without --model, "
    "or add it to the dataset and run gwm retrain"
)
_MIN_FAMILIARITY = 0.5
_MIN_PLATE_FRAMES = 8  # fewer have no usable median
_NEIGHBOUR_GAP = 2  # frames, as in the network's training


@dataclass(frozen=True, kw_only=True)
class FirstStudentPipeline(Pipeline):
    """The student and the tracker."""

    uses_flow: ClassVar[bool] = False

    camera: CameraEstimation = field(default_factory=CameraEstimation)
    """Finds the static stretches, which get a background plate."""
    tracking: MultiObjectTracking = field(default_factory=lambda: MultiObjectTracking(linking=None))
    """Assigns the ids. Linking would change which short tracks are removed, and so the masks."""
    refines_static: bool = False
    """Whether the preset's refinement also applies with a static camera, where the plate already gives sharp edges."""

    def segment(
        self, images: Iterable[Image], frame_rate: float, networks: Networks, observer: Observer
    ) -> ChunkResult:
        """Segment each stretch against its plate, or against neighbouring frames while the camera moves."""
        student = networks.segmenter
        assert isinstance(student, FirstStudent)
        frames = [resize_fast(image, student.working_size(*image.shape[:2])) for image in images]
        observer.on_frames(len(frames))
        camera = self.camera.estimate(frames, frame_rate)
        masks = ProbabilitySpool()
        for mask in chain.from_iterable(_masks(student, each, networks.device) for each in camera.stretches):
            masks.extend([mask])
            observer.on_progress(len(masks) / len(frames))
        with_plate = {frame for stretch in filter(_has_plate, camera.stretches) for frame in stretch.frames}
        sampled = torch.from_numpy(np.stack([frames[index] for index in evenly_spaced(len(frames))]))
        is_familiar = student.familiarity(sampled.permute(0, 3, 1, 2)).median() >= _MIN_FAMILIARITY
        return ChunkResult(
            segments=masks,
            tracks=self.tracking.track(masks, camera, frame_rate),
            sharp_frames=() if self.refines_static else with_plate,
            has_static_camera=bool(with_plate),
            is_stills=len(frames) <= MAX_BURST_FRAMES,
            warning=None if is_familiar else _UNFAMILIAR,
        )


def _has_plate(stretch: Stretch) -> bool:
    return stretch.is_static and len(stretch.frames) >= _MIN_PLATE_FRAMES


def _masks(student: FirstStudent, stretch: Stretch, device: torch.device) -> Iterator[Float[Tensor, "h w"]]:
    """Yield the foreground of each frame. The objects that a first pass finds are left out of the plate."""

    def run(indices: Sequence[int], background: Background | None) -> Iterator[Tensor]:
        def masks_of(batch: Sequence[int]) -> list[Tensor]:
            inputs = [[torch.from_numpy(_inputs(stretch, index, background))] for index in batch]
            return run_batch(lambda each: student.network(each).sigmoid(), inputs, device)

        return chain.from_iterable(in_parallel(masks_of, batches(indices, batch_size(device, stretch.images[0].shape))))

    background = None
    if _has_plate(stretch):
        found = run(evenly_spaced(len(stretch.frames)), estimate_background(*aligned_samples(stretch)))
        background = estimate_background(*aligned_samples(stretch, [mask.numpy() > 0.5 for mask in found]))
    return run(range(len(stretch.frames)), background)


def _inputs(stretch: Stretch, index: int, background: Background | None) -> UInt8[np.ndarray, "10 h w"]:
    """Stack a frame, its plate and its differences to two neighbours. Without a plate, the first of them stands in."""
    frame = stretch.images[index]
    transform = stretch.transforms[index]
    others = [each for each in (index - _NEIGHBOUR_GAP, index + _NEIGHBOUR_GAP) if 0 <= each < len(stretch.frames)]
    neighbours = [
        warp_affine(stretch.images[each], relative(stretch.transforms[each], transform), frame)
        for each in (2 * (others or [index]))[:2]
    ]
    plate = neighbours[0]
    spread, support = np.zeros((2, *frame.shape[:2]), np.uint8)
    if background is not None:
        plate = match_exposure(warp_affine(background.plate, transform, frame), frame)
        spread, support = (warp_affine(part, transform) for part in (background.spread, background.support))
    changes = [difference(frame, neighbour) for neighbour in neighbours]
    return np.stack([*cv2.split(frame), *cv2.split(plate), spread, *changes, support])
