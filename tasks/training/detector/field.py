"""Stores in a detector what its footage looks like, so that it is used only where it is known to work."""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np

from model.masks.shapes import Image
from model.methods.detector import Detector
from model.methods.known_scenery import NUM_SCENES, thumbnail
from model.video.familiarity import view_of
from tasks.base.settings import Settings
from tasks.dataset.frames import FrameReader
from tasks.dataset.windows import Window
from tasks.registry.model_files import load_model
from tasks.weights.bundled import GWM_MODEL


def remember_field(detector: Detector, windows: Sequence[Window]) -> None:
    """Describe frames of the windows by their colours and textures, and by DINOv2 unless that is switched off.

    Raises WeightsError if DINOv2 cannot be loaded.
    """
    frames = [(window, window.frames[place]) for place in (0, -1) for window in windows][:NUM_SCENES]
    images = [_thumbnail(window, frame) for window, frame in frames]
    detector.scenery.remember(images)
    if Settings().features != "none":
        head = load_model(str(GWM_MODEL), device=str(detector.threshold.device)).method
        for image in images[: len(windows)]:
            detector.views.add(view_of(image, head))


def is_new_camera(window: Window, detector: Detector) -> bool:
    """Return whether a window's scenery is none that the detector was trained on."""
    return not detector.scenery.shows(_thumbnail(window, window.frames[0]))


def _thumbnail(window: Window, frame: int) -> Image:
    image = FrameReader.of_clip(window.dataset, window.clip).read_image(0, frame)
    return thumbnail(np.ascontiguousarray(image.permute(1, 2, 0).numpy()))
