"""Stores in a detector what its footage looks like, so that footage of another field gets the default pipeline."""

from __future__ import annotations

import logging
from collections.abc import Sequence

import numpy as np

from model.masks import Image
from model.methods._internal import NUM_SCENES, Detector, thumbnail
from model.video._internal import view_of
from tasks.dataset.frames import FrameReader
from tasks.dataset.windows import Window
from tasks.errors import WeightsError
from tasks.registry import load_model
from tasks.settings import Settings
from tasks.weights import GWM_MODEL

logger = logging.getLogger(__name__)


def remember_field(detector: Detector, windows: Sequence[Window]) -> None:
    """Describe the first frame of each window by its colours and textures, and by DINOv2 if that is available."""
    images = list(map(_first_frame, windows[:NUM_SCENES]))
    detector.scenery.remember(images)
    if Settings().features == "none":
        return
    try:
        head = load_model(str(GWM_MODEL), device=str(detector.threshold.device)).method
    except WeightsError as error:
        logger.warning("without DINOv2, the detector will not notice footage of another field: %s", error)
        return
    for image in images:
        detector.views.add(view_of(image, head))


def _first_frame(window: Window) -> Image:
    image = FrameReader.of_clip(window.dataset, window.clip).read_image(0, window.frames[0])
    return thumbnail(np.ascontiguousarray(image.permute(1, 2, 0).numpy()))
