"""Loads SAM 2, for the predictor and the review page."""

from __future__ import annotations

from functools import lru_cache
from pathlib import Path

import torch

from model.sam2 import Sam2
from model.weights import load_state_dict


@lru_cache(1)
def read_sam2(weights: Path, device: str) -> Sam2:
    """Return the network of a file of ``CLICK_WEIGHTS``. Its weights stay in half precision, which saves 78 MB."""
    return Sam2({name: value.to(device, torch.half) for name, value in load_state_dict(weights).items()})
