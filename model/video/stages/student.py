"""Segmentation by the real-time student (``model/methods/realtime.py``)."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import ClassVar

import numpy as np
import torch
from jaxtyping import Float
from torch import Tensor

from model.errors import InputError
from model.methods import Student
from model.video._chunk import Chunk, Stage
from model.video._flow import FrameBatch
from model.video.background import Background
from model.video.scene_context import SceneContext, resize_frame

_FRAMES = "student frames"
UNFAMILIAR = (
    "this footage is unlike any that the model was trained on, so objects may be missing: segment it without --model, "
    "or add it to the dataset and run gwm retrain"
)


@dataclass(frozen=True, kw_only=True)
class StudentSegmentation(Stage):
    """Segments every frame with a ``Student``, and warns about footage that it does not know.

    With a static camera, the network first runs on a few frames against their plain temporal median. The objects that
    it finds are then left out of the background model.
    """

    relative_cost: ClassVar[float] = 1.0

    min_familiarity: float = 0.5
    """A chunk gets a warning if the median of ``Student.familiarity`` is lower."""

    def observe(self, chunk: Chunk, batch: FrameBatch) -> None:
        """Keep every frame at the working resolution."""
        config = _student(chunk).config
        for index, image in batch.every(1):
            chunk.kept[_FRAMES][index] = resize_frame(image, config.working_size(*image.shape[:2]))

    def run(self, chunk: Chunk) -> None:
        """Set the foreground, and ``chunk.static_frames`` for the tracker."""
        frames = list(chunk.kept.pop(_FRAMES).values())
        context = SceneContext(frames)
        if (background := context.background()) is not None:
            found = self._segment(chunk, context, background, context.samples)
            background = context.background([mask.numpy() > 0.5 for mask in found])
        chunk.set_foreground(self._segment(chunk, context, background, range(len(frames))))
        chunk.static_frames = frames
        sampled = torch.from_numpy(np.stack([frames[index] for index in context.samples])).permute(0, 3, 1, 2)
        if float(_student(chunk).familiarity(sampled).median()) < self.min_familiarity:
            chunk.warning = UNFAMILIAR

    def _segment(
        self, chunk: Chunk, context: SceneContext, background: Background | None, indices: Sequence[int]
    ) -> Iterator[Float[Tensor, "h w"]]:
        network = _student(chunk).network
        for index in indices:
            inputs = torch.from_numpy(context.inputs(index, background))[None]
            with torch.no_grad():
                mask = network(inputs.to(chunk.networks.device))[0].sigmoid().cpu()
            if len(indices) == len(context.frames):
                chunk.on_progress((index + 1) / len(indices))
            yield mask


def _student(chunk: Chunk) -> Student:
    if not isinstance(segmenter := chunk.networks.segmenter, Student):
        raise InputError(f"the stage StudentSegmentation got {type(segmenter).__name__}: expected a realtime model")
    return segmenter
