"""The footage that a student is fine-tuned on: the pseudo-labelled windows of datasets, as material for scenes."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from dataclasses import replace
from statistics import fmean

import numpy as np
import torch

from model.masks import Image, resize_fast
from model.methods import StudentConfig
from model.video import FRAME_RATE, FrameSpool, ProbabilitySpool
from model.video.background import IDENTITY, warp_affine
from model.video.camera import CameraEstimation, CameraMotion, relative
from model.video.foreground import ForegroundDetection, is_hazy
from model.video.tracking.multi_object import MultiObjectTracking
from tasks._legacy.student.camera_objects import View, cameras_of, view_of
from tasks.dataset import DatasetPin, DatasetSnapshot
from tasks.dataset.frames import FrameReader
from tasks.dataset.pseudo_labels import read_pseudo_labels
from tasks.dataset.windows import WINDOW_FRAMES, Window, WindowSample, sample_windows
from tasks.experiment import DataConfig, ExperimentConfig
from tasks.footage.rendering.cameras import CameraObjects, LabelledVideo, Material, cut_outs
from tasks.text import plural
from tasks.training.data._selection import labelled_windows
from tasks.training.data._teachers import teacher_key

_ENLARGEMENT = 1.3  # scenes show a video at 0.4 to 1.1 times its size, which then straddles the working resolution
_MIN_FRAMES = 8  # the teacher has no background model for fewer
_NUM_WINDOWS = 12  # on which the cameras are tested
_MIN_STATIC_FRACTION = 0.75
_MAX_CUT_OUTS = 12  # per window, so that a crowd does not outweigh the other cameras


def student_windows(pins: Sequence[DatasetPin], data: DataConfig, student: StudentConfig) -> WindowSample:
    """Return the windows of the datasets that a student needs pseudo-labels for."""
    return labelled_windows(pins, data, student.labelled_frames)


def has_static_cameras(snapshot: DatasetSnapshot) -> bool:
    """Return whether three quarters of a small sample of the footage come from static cameras."""
    windows = sample_windows([snapshot], _NUM_WINDOWS * WINDOW_FRAMES).windows[:_NUM_WINDOWS]
    return bool(windows) and fmean(map(is_static, windows)) >= _MIN_STATIC_FRACTION


def student_warning(
    experiment: ExperimentConfig, datasets: Sequence[DatasetPin], sample: WindowSample | None = None
) -> str | None:
    """Return why a student will gain little from its training, judged on a sample of its windows; else None."""
    student = experiment.method
    assert isinstance(student, StudentConfig)
    if not student.is_causal:
        return (
            "this is the legacy student, which starts from random weights unless it continues a model or a checkpoint: "
            "a new training with --experiment realtime trains a detector instead"
        )
    windows = (sample or student_windows(datasets, experiment.data, student)).training
    tested = windows[:: len(windows) // _NUM_WINDOWS + 1]
    if (count := sum(map(is_static, tested))) >= _MIN_STATIC_FRACTION * len(tested):
        return None
    return (
        f"{f'only {count}' if count else 'none'} of {plural(len(tested), 'sampled window')} had a static camera, and a "
        "realtime model learns from the pseudo-labels of no others: add footage of static cameras, or use "
        "--experiment gwm for moving ones"
    )


def is_static(window: Window) -> bool:
    """Return whether the camera is static, or shakes in place, throughout a window."""
    return _static_camera(*_read(window, None)) is not None


def is_mostly_hazy(windows: Sequence[Window]) -> bool:
    """Return whether most of a small sample of the windows begin with a hazy frame."""
    sample = windows[:: len(windows) // _NUM_WINDOWS + 1]
    firsts = (_read(replace(window, frames=window.frames[:1]), None)[0][0] for window in sample)
    return bool(windows) and fmean(map(is_hazy, firsts)) > 0.5


def window_material(windows: Sequence[Window], student: StudentConfig) -> Material:
    """Return photographs of all windows, and the videos and cut-outs of the static ones. The videos are on disk."""
    photos = list[Image]()
    videos = list[LabelledVideo]()
    figures = list[Sequence[np.ndarray]]()
    views = list[View]()
    spools = defaultdict[tuple[int, ...], FrameSpool](lambda: FrameSpool(as_jpeg=False))

    def stored(frames: Sequence[Image]) -> FrameSpool:
        spool = spools[frames[0].shape]
        for frame in frames:
            spool.append(frame)
        return spool[-len(frames) :]

    for window in windows:
        images, rate = _read(window, student.max_pixels)
        photos.append(images[len(images) // 2])
        if (camera := _static_camera(images, rate)) is None:
            continue
        size = images[0].shape[0], images[0].shape[1]
        soft = [resize_fast(label, size) for label in read_pseudo_labels(window, teacher_key(student.teacher))]
        if student.crowds:
            views.append(
                view_of(images, (each > 127 for each in soft), rate, _working_size(window, student.max_pixels))
            )
        tracks = MultiObjectTracking().track(
            ProbabilitySpool(torch.from_numpy(each) / 255 for each in soft), camera, rate
        )
        found = list(cut_outs(images, [ids.clip(0, 255).astype(np.uint8) for ids in tracks.ids]))
        figures += found[:: len(found) // _MAX_CUT_OUTS + 1]
        backs = [relative(transform, IDENTITY) for transform in camera.stretches[0].transforms]  # as a stream does
        labels = [(warp_affine(label, back) > 127).view(np.uint8) for label, back in zip(soft, backs, strict=True)]
        aligned = [warp_affine(image, back, photos[-1]) for image, back in zip(images, backs, strict=True)]
        videos.append(LabelledVideo(images=stored(aligned), labels=stored(labels), frame_rate=rate))
    return Material(photos=photos, videos=videos, cut_outs=figures, cameras=cameras_of(views))


def window_objects(window: Window, teacher: str) -> CameraObjects | None:
    """Return the objects of one window, by the pseudo-labels with this key; None if it has no reliable track."""
    images, rate = _read(window, None)
    masks = (resize_fast(label, images[0].shape[:2]) > 127 for label in read_pseudo_labels(window, teacher))
    return next(iter(cameras_of([view_of(images, masks, rate, _working_size(window, None))])), None)


def _working_size(window: Window, max_pixels: int | None) -> tuple[int, int]:
    detection = ForegroundDetection(max_pixels=max_pixels) if max_pixels else ForegroundDetection()
    return detection.working_size(window.clip.height, window.clip.width)


def _read(window: Window, max_pixels: int | None) -> tuple[list[Image], float]:
    """Return the frames of a window at the size of the material, and their rate."""
    reader = FrameReader.of_clip(window.dataset, window.clip)
    frames = window.frames
    rows, columns = (round(_ENLARGEMENT * n) for n in _working_size(window, max_pixels))
    images = (np.ascontiguousarray(reader.read_image(0, frame).permute(1, 2, 0).numpy()) for frame in frames)
    duration = reader.read_seconds(0, frames[-1]) - reader.read_seconds(0, frames[0])
    rate = (len(frames) - 1) / duration if duration > 0 else FRAME_RATE
    return [resize_fast(image, (rows, columns)) for image in images], rate


def _static_camera(images: Sequence[Image], frame_rate: float) -> CameraMotion | None:
    camera = CameraEstimation().estimate(images, frame_rate)
    return camera if len(images) >= _MIN_FRAMES and len(camera.stretches) == 1 and camera.is_static else None
