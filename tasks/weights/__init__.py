"""Pretrained weights by name, and the networks built from them: optical flow estimators, backbones, features."""

from tasks.weights._catalogue import CLICK_WEIGHTS, NAMED_WEIGHTS, THINGS_FEATURES, web_address
from tasks.weights._fetch import (
    IMPORTED_NAME,
    LocalWeights,
    cached_file,
    fetch_weights,
    imported_path,
    weights_table,
)
from tasks.weights.optical_flow import parse_gaps

__all__ = [
    "CLICK_WEIGHTS",
    "IMPORTED_NAME",
    "NAMED_WEIGHTS",
    "THINGS_FEATURES",
    "LocalWeights",
    "cached_file",
    "fetch_weights",
    "imported_path",
    "parse_gaps",
    "web_address",
    "weights_table",
]
