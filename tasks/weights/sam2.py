"""Loads SAM 2, for the predictor and the review page."""

from __future__ import annotations

from functools import lru_cache
from pathlib import Path

import torch

from model.sam2.network import Sam2
from model.weights import load_state_dict
from tasks.base.settings import Settings
from tasks.compute.devices import select_device
from tasks.storage.downloads import OnBytes
from tasks.weights.catalogue import SAM2_WEIGHTS
from tasks.weights.fetch import fetch_weights


@lru_cache(1)
def read_sam2(weights: Path, device: str) -> Sam2:
    """Return the network of a file of ``SAM2_WEIGHTS``. Its weights stay in half precision, which saves 78 MB."""
    return Sam2({name: value.to(device, torch.half) for name, value in load_state_dict(weights).items()})


def load_sam2(on_bytes: OnBytes | None = None) -> Sam2 | None:
    """Return SAM 2 for clicks, downloading it on first use; None if the settings disable it.

    Raises:
        WeightsError: If it cannot be downloaded or read.
    """
    settings = Settings()
    if settings.features == "none" or settings.clicks != "sam2":
        return None
    return read_sam2(fetch_weights(SAM2_WEIGHTS, on_bytes=on_bytes).path, select_device(settings))
