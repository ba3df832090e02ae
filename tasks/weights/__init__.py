"""Bundled checkpoints, named pretrained weights, and networks built from them: optical flow, backbones, features."""

from tasks.weights._catalogue import CLICK_WEIGHTS, NAMED_WEIGHTS, THINGS_FEATURES, web_address
from tasks.weights._fetch import (
    IMPORTED_NAME,
    LocalWeights,
    cached_file,
    fetch_weights,
    imported_path,
    weights_table,
)
from tasks.weights.bundled import (
    CLICK_NETWORK,
    CLOSE_UP_NETWORK,
    DETECTOR_NETWORK,
    FOLLOWING_NETWORK,
    GWM_MODEL,
    INSTANCE_NETWORK,
    MASK_REFINER,
    MOTION_MODEL,
    OBJECT_FEATURES,
    THINGS_MODEL,
    model_location,
)
from tasks.weights.optical_flow import parse_gaps

__all__ = [
    "CLICK_NETWORK",
    "CLICK_WEIGHTS",
    "CLOSE_UP_NETWORK",
    "DETECTOR_NETWORK",
    "FOLLOWING_NETWORK",
    "GWM_MODEL",
    "IMPORTED_NAME",
    "INSTANCE_NETWORK",
    "MASK_REFINER",
    "MOTION_MODEL",
    "NAMED_WEIGHTS",
    "OBJECT_FEATURES",
    "THINGS_FEATURES",
    "THINGS_MODEL",
    "LocalWeights",
    "cached_file",
    "fetch_weights",
    "imported_path",
    "model_location",
    "parse_gaps",
    "web_address",
    "weights_table",
]
