"""Loads SAM 2 for clicks, unless the settings or the network connection rule it out."""

from __future__ import annotations

import logging

from model.errors import WeightsError
from model.sam2 import Sam2
from tasks.compute import select_device
from tasks.settings import Settings
from tasks.storage import OnBytes
from tasks.weights import CLICK_WEIGHTS, fetch_weights
from tasks.weights.sam2 import read_sam2

_logger = logging.getLogger(__name__)


def load_sam2(on_bytes: OnBytes | None = None) -> Sam2 | None:
    """Return SAM 2, downloading it on first use; None if the settings disable it or the weights are unavailable."""
    settings = Settings()
    if settings.features == "none" or settings.clicks != "sam2":
        return None
    try:
        return read_sam2(fetch_weights(CLICK_WEIGHTS, on_bytes=on_bytes).path, select_device(settings))
    except WeightsError as error:
        _logger.warning("clicks will be less accurate: %s", error)
        return None
