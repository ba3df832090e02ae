"""The footage that a student is fine-tuned on: the pseudo-labelled windows of datasets, as material for scenes."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence

import numpy as np
import torch

from model.masks import Image, resize_fast
from model.methods import StudentConfig
from model.video import FRAME_RATE, FrameSpool, ProbabilitySpool
from model.video.background import IDENTITY, warp_affine
from model.video.camera import CameraEstimation, CameraMotion, relative
from model.video.foreground import ForegroundDetection
from model.video.tracking.multi_object import MultiObjectTracking
from tasks.dataset import DatasetPin, open_dataset
from tasks.dataset.frames import FrameReader
from tasks.dataset.pseudo_labels import Window, WindowSample, read_pseudo_labels, sample_windows
from tasks.errors import ConfigError
from tasks.experiment import DataConfig
from tasks.footage.rendering.cameras import LabelledVideo, Material, cut_outs
from tasks.training.data._selection import training_clips

_ENLARGEMENT = 1.3  # scenes show a video at 0.4 to 1.1 times its size, which then straddles the working resolution
_MIN_FRAMES = 8  # the teacher has no background model for fewer
_MAX_CUT_OUTS = 12  # per window, so that a crowd does not outweigh the other cameras


def student_windows(pins: Sequence[DatasetPin], data: DataConfig, student: StudentConfig) -> WindowSample:
    """Return the windows of the datasets that a training needs pseudo-labels for."""
    if scenes := [pin.uri for pin in pins if pin.uri.startswith("scenes:")]:
        raise ConfigError(f"{scenes[0]}: a student learns from footage; name a dataset that gwm ingest wrote")
    snapshots = [training_clips(open_dataset(pin.uri, pin.version), data) for pin in pins]
    return sample_windows(snapshots, student.labelled_frames)


def is_static(window: Window) -> bool:
    """Return whether the camera is static, or shakes in place, throughout a window."""
    return _static_camera(*_read(window, None)) is not None


def window_material(windows: Sequence[Window], student: StudentConfig) -> Material:
    """Return photographs of all windows, and the videos and cut-outs of the static ones. The videos are on disk."""
    photos, videos, figures = list[Image](), list[LabelledVideo](), list[Sequence[np.ndarray]]()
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
        soft = [resize_fast(label, size) for label in read_pseudo_labels(window, student.teacher)]
        tracks = MultiObjectTracking().track(
            ProbabilitySpool(torch.from_numpy(each) / 255 for each in soft), camera, rate
        )
        found = list(cut_outs(images, [ids.clip(0, 255).astype(np.uint8) for ids in tracks.ids]))
        figures += found[:: len(found) // _MAX_CUT_OUTS + 1]
        backs = [relative(transform, IDENTITY) for transform in camera.stretches[0].transforms]  # as a stream does
        labels = [(warp_affine(label, back) > 127).view(np.uint8) for label, back in zip(soft, backs, strict=True)]
        aligned = [warp_affine(image, back, photos[-1]) for image, back in zip(images, backs, strict=True)]
        videos.append(LabelledVideo(images=stored(aligned), labels=stored(labels), frame_rate=rate))
    return Material(photos=photos, videos=videos, cut_outs=figures)


def _read(window: Window, max_pixels: int | None) -> tuple[list[Image], float]:
    """Return the frames of a window at the size of the material, and their rate."""
    reader, frames = FrameReader.of_clip(window.dataset, window.clip), window.frames
    detection = ForegroundDetection(max_pixels=max_pixels) if max_pixels else ForegroundDetection()
    rows, columns = (round(_ENLARGEMENT * n) for n in detection.working_size(window.clip.height, window.clip.width))
    images = (np.ascontiguousarray(reader.read_image(0, frame).permute(1, 2, 0).numpy()) for frame in frames)
    duration = reader.read_seconds(0, frames[-1]) - reader.read_seconds(0, frames[0])
    rate = (len(frames) - 1) / duration if duration > 0 else FRAME_RATE
    return [resize_fast(image, (rows, columns)) for image in images], rate


def _static_camera(images: Sequence[Image], frame_rate: float) -> CameraMotion | None:
    camera = CameraEstimation().estimate(images, frame_rate)
    return camera if len(images) >= _MIN_FRAMES and len(camera.stretches) == 1 and camera.is_static else None
