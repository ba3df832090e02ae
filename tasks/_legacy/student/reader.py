"""The source of a legacy student's samples: the pseudo-labelled windows of datasets, held in memory."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np
import torch

from model.masks import Image, resize_fast
from model.methods import LegacyStudent, StudentConfig
from model.types import FramePair, PairPart
from model.video import FRAME_RATE
from model.video.background import Background
from model.video.camera import CameraEstimation, CameraMotion
from model.video.scene_context import SceneContext
from tasks.dataset.frames import ClipIndex, FrameReader
from tasks.dataset.pseudo_labels import read_pseudo_labels
from tasks.dataset.windows import Window
from tasks.training.data._teachers import teacher_key

_PLAIN_EVERY = 3  # every third frame sees the plain median, as in the first pass at inference


@dataclass(frozen=True, kw_only=True, eq=False)
class _LoadedWindow:
    context: SceneContext
    labels: list[Image]
    plain: Background | None
    clean: Background | None
    """Without the teacher's objects."""


class PseudoLabelReader:
    """Presents each window as a clip. At the student's resolution, 2500 frames take 0.6 GB."""

    def __init__(self, windows: Sequence[Window], student: StudentConfig) -> None:
        self.clips = tuple(ClipIndex(num_frames=len(window.frames)) for window in windows)
        self._windows = [_load(window, student) for window in windows]

    def require_gaps(self, gaps: tuple[int, ...]) -> None:
        """Do nothing, since a student reads no optical flow."""

    def read_pair(self, clip: int, frame: int, gap: int, parts: Sequence[PairPart] = ()) -> FramePair:
        """Return a frame with its context and its pseudo-label."""
        window = self._windows[clip]
        inputs = torch.from_numpy(window.context.inputs(frame, window.clean if frame % _PLAIN_EVERY else window.plain))
        label = torch.from_numpy(window.labels[frame])
        return FramePair(gap=gap, image=inputs[:3], context=inputs[3:], pseudo_label=label)


def _context(window: Window, student: StudentConfig) -> SceneContext:
    """Read the frames of a window at the student's resolution, and register them. A partial pan counts as moving."""
    reader = FrameReader.of_clip(window.dataset, window.clip)
    size = LegacyStudent(student).working_size
    images = (np.ascontiguousarray(reader.read_image(0, frame).permute(1, 2, 0).numpy()) for frame in window.frames)
    frames = [resize_fast(image, size(*image.shape[:2])) for image in images]
    camera = CameraEstimation().estimate(frames, FRAME_RATE)
    return SceneContext((camera if len(camera.stretches) == 1 else CameraMotion.moving(frames)).stretches[0])


def _load(window: Window, student: StudentConfig) -> _LoadedWindow:
    context = _context(window, student)
    rows, columns = context.frames[0].shape[:2]
    labels = [resize_fast(label, (rows, columns)) for label in read_pseudo_labels(window, teacher_key(student.teacher))]
    if not context.has_plate:
        return _LoadedWindow(context=context, labels=labels, plain=None, clean=None)
    clean = context.background([labels[index] > 127 for index in context.samples])
    return _LoadedWindow(context=context, labels=labels, plain=context.background(), clean=clean)
