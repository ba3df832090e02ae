"""What is specific to still images: the network's input size, and GWM's border rule."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import replace

import numpy as np
import torch
from numpy.typing import NDArray
from torch import Tensor

from model.foreground.choose import foreground_of_two, group_mask
from model.foreground.evidence import all_groupings
from model.foreground.features import DinoFeatures, FeatureSource
from model.video.config import PredictorConfig
from model.video.trained_method import TrainedMethod
from tasks.base.errors import InputError
from tasks.evaluation.scores import (
    BORDER_RULE,
    GROUND_TRUTH_PER_FRAME,
    GROUND_TRUTH_PER_IMAGE,
    LABEL_FREE,
    ONE_SEGMENT,
    ORACLE_PER_FRAME,
    ORACLE_PER_IMAGE,
)


def choose_network_size(wanted: str, *, evaluates_at_full_size: bool = False) -> str:
    """Return ``wanted``, or for ``auto`` the size that the method's paper uses. Raises InputError if it is no size."""
    if wanted == "auto":
        return "native" if evaluates_at_full_size else "model"
    if re.fullmatch(r"native|model|\d+x\d+", wanted) is None:
        raise InputError(
            f"network size {wanted!r}: expected native (each image's own size), model (the training size), auto, or "
            "rows x columns such as 256x384"
        )
    return wanted


def at_network_size(
    network_size: str, config: PredictorConfig, features: FeatureSource | None
) -> tuple[PredictorConfig, FeatureSource | None]:
    """Return the preset and the merging features for a size from ``choose_network_size``."""
    if network_size == "model":
        return config, features
    if not isinstance(config.pipeline, TrainedMethod):
        raise InputError(f"the preset {config.name} chooses its own image size: expected network size model")
    rows, _, columns = network_size.partition("x")
    size = (int(rows), int(columns)) if columns else None
    if isinstance(features, DinoFeatures):
        features = DinoFeatures(features.keys, image_size=size)
    segmentation = replace(config.pipeline.segmentation, input_size=size or "native")
    return config.with_settings(segmentation=segmentation), features


def choices_in_still(
    chosen: Mapping[str, NDArray[np.int64]], merged: NDArray[np.int64] | None, soft: Tensor
) -> dict[str, NDArray[np.int64]]:
    """Convert the foreground choices of a clip into those of a still image, and add GWM's border rule.

    ``merged`` holds the two merged groups, or None without features. ``soft`` holds the segments [k, H, W].
    """
    found = {choice: chosen[choice] for choice in (LABEL_FREE, ONE_SEGMENT) if choice in chosen}
    if merged is not None:
        masks = [group_mask(soft, all_groupings(len(soft))[group]) for group in merged[0]]
        found[BORDER_RULE] = merged[:, foreground_of_two(torch.stack(masks))]
        found[GROUND_TRUTH_PER_IMAGE] = chosen[GROUND_TRUTH_PER_FRAME]
    return {**found, ORACLE_PER_IMAGE: chosen[ORACLE_PER_FRAME]}
