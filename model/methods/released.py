"""Imports the checkpoints that the authors of GWM, AMD and RCF released: infers their settings and renames their keys.

Sizes are read from tensor shapes. The number of attention heads can not be, so GWM's released 8 is assumed. GWM's files
(detectron2's layout) hold the pixel decoder and the query decoder, but not the frozen DINO backbone.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from torch import Tensor

from model.errors import WeightsError
from model.networks.backbones import DINO_HEADS
from model.networks.frozen_vit import HEAD_CHANNELS
from model.networks.released_names import FLOW_NETWORK, HEAD_PREFIX, convert_released_head, convert_released_segmenter

State = Mapping[str, Tensor]

# A buffer of GWM's matching loss, which the released code builds and never uses.
_UNUSED_KEYS = re.compile(r"criterion\.")

_SEGMENTER_CHANNELS = 256
"""Width of AMD's and RCF's segmentation head, as published."""


@dataclass(frozen=True, kw_only=True, eq=False)
class ReleasedModel:
    """A released checkpoint.

    Attributes:
        settings: The experiment's settings, as a nested dict.
        weights: The state dict, with this project's key names.
        outside: Key prefix of the weights that the authors keep in another file, which ``load_pretrained`` loads.
        backbone_key: The setting that names that file.
    """

    settings: dict[str, Any]
    weights: dict[str, Tensor]
    outside: str | None = None
    backbone_key: str | None = None


def read_released(state: State, source: str) -> ReleasedModel | None:
    """Convert a released checkpoint, with or without a data-parallel prefix; return None for any other state dict.

    Raises WeightsError when sizes can not be read from it, or when it has names that the released code does not use.
    """
    plain = {name.removeprefix("module."): tensor for name, tensor in state.items()}
    if any(name.startswith(HEAD_PREFIX) for name in plain):
        return _gwm(plain, source)
    if any("backbone2.conv1." in name for name in plain):  # AMD's and RCF's code call it alike
        return _amd_or_rcf(plain, source)
    return None


def _gwm(state: State, source: str) -> ReleasedModel:
    decoder = "predictor.transformer.decoder.layers."
    num_segments, channels = _shape(state, "predictor.query_embed.weight", source)
    in_channels = _shape(state, "pixel_decoder.adapter_1.weight", source)[1]
    layers = [re.match(rf"{re.escape(HEAD_PREFIX + decoder)}(\d+)\.", name) for name in state]
    backbone, width_divisor = _dino_of(in_channels, source)
    maskformer = {
        "backbone": backbone,
        "width_divisor": width_divisor,
        "channels": channels,
        "feedforward_channels": _shape(state, f"{decoder}0.linear1.weight", source)[0],
        "num_decoder_layers": 1 + max(int(layer[1]) for layer in layers if layer),
        "backbone_weights": f"{backbone}-timm",  # the authors' weights, as timm distributes them
    }
    settings = {
        "name": "gwm_released",
        "method": {
            "name": "gwm",
            "network": "maskformer",
            "num_segments": num_segments,
            "objective": "blended",  # what the released code trains
            "maskformer": maskformer,
        },
        "data": {"gap_sampling": "released"},
        # Released configuration: TOTAL_ITER 20 000, rate falling to zero at step 160 000.
        "optimisation": {"num_steps": 20_000, "decay_horizon_steps": 160_000},
    }
    head = {f"network.{name}": tensor for name, tensor in convert_released_head(state).items()}
    others = {n: tensor for n, tensor in state.items() if not n.startswith(HEAD_PREFIX) and not _UNUSED_KEYS.match(n)}
    return ReleasedModel(
        settings=settings,
        weights={**head, **others},
        outside="network.backbone.",
        backbone_key="method.maskformer.backbone_weights",
    )


def _amd_or_rcf(state: State, source: str) -> ReleasedModel:
    weights = convert_released_segmenter(state)
    if not {"network.head.0.0.weight", "network.head.3.weight"} <= set(weights):
        raise WeightsError(f"{source} has no decode_head2: expected the whole checkpoint of AMD or RCF")
    channels, in_channels = weights["network.head.0.0.weight"].shape[:2]
    method: dict[str, Any] = {
        "num_segments": len(weights["network.head.3.weight"]),
        "width_divisor": _SEGMENTER_CHANNELS // channels,
    }
    if any(FLOW_NETWORK in name for name in state):
        return ReleasedModel(settings={"name": "amd_released", "method": {"name": "amd", **method}}, weights=weights)
    method["merge_features"] = in_channels > len(weights["network.backbone.resnet.layer4.0.conv3.weight"])
    return ReleasedModel(settings={"name": "rcf_released", "method": {"name": "imas", **method}}, weights=weights)


def _dino_of(in_channels: int, source: str) -> tuple[str, int]:
    """Return the DINO ViT whose keys have ``in_channels``, and what its width is divided by in tiny networks."""
    for divisor in range(1, max(DINO_HEADS.values()) + 1):
        for name, num_heads in DINO_HEADS.items():
            if num_heads % divisor == 0 and HEAD_CHANNELS * num_heads // divisor == in_channels:
                return name, divisor
    widths = ", ".join(f"{HEAD_CHANNELS * num_heads} ({name})" for name, num_heads in DINO_HEADS.items())
    raise WeightsError(f"{source} takes feature maps of {in_channels} channels: expected a DINO ViT's, {widths}")


def _shape(state: State, name: str, source: str) -> tuple[int, ...]:
    tensor = state.get(HEAD_PREFIX + name)
    if tensor is None or tensor.ndim < 2:
        found = "is missing" if tensor is None else f"has shape {tuple(tensor.shape)}"
        raise WeightsError(f"{source}: {HEAD_PREFIX + name} {found}; the head's sizes are read from it")
    return tuple(tensor.shape)
