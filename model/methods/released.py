"""Imports the checkpoints that the authors of GWM, AMD and RCF released: infers their settings and renames their keys.

Sizes are read from tensor shapes. The number of attention heads can not be, so GWM's released 8 is assumed. GWM's files
(detectron2's layout) hold the pixel decoder and the query decoder, but not the frozen DINO backbone. AMD's and RCF's
have mmseg's layout.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

import torch
from torch import Tensor

from model.errors import WeightsError
from model.networks.backbones import DINO_HEADS
from model.networks.frozen_vit import HEAD_CHANNELS
from model.optical_flow.pwc import convert_arflow_checkpoint

HEAD_PREFIX = "sem_seg_head."

_SHARED_NORM = re.compile(r"pixel_decoder\.(?:layer_4|mask_features\.[0235])\.norm\.(weight|bias)")
_UNUSED = re.compile(r"predictor\.mask_querie_comb\.")  # a stack that the released code builds but never runs
_ATTENTION = r"\.(in_proj_weight|in_proj_bias|out_proj\.weight|out_proj\.bias)"
_LAYER = r"predictor\.transformer\.decoder\.layers\.(\d+)\."

_GWM_NAMES: tuple[tuple[str, str], ...] = (
    *(
        (rf"pixel_decoder\.{theirs}_{level + 1}\.{part}", rf"pixel_decoder.{ours}.{level}.{target}")
        for theirs, ours in (("adapter", "laterals"), ("layer", "outputs"))
        for level in range(3)
        for part, target in (("weight", "convolution.weight"), (r"norm\.(\w+)", r"norm.\1"))
    ),
    (r"pixel_decoder\.layer_4\.weight", r"pixel_decoder.deepest.weight"),
    (r"pixel_decoder\.mask_features\.0\.weight", r"pixel_decoder.before.0.weight"),
    (r"pixel_decoder\.mask_features\.2\.weight", r"pixel_decoder.after.0.weight"),
    (r"pixel_decoder\.mask_features\.3\.weight", r"pixel_decoder.before.1.weight"),
    (r"pixel_decoder\.mask_features\.5\.weight", r"pixel_decoder.after.1.weight"),
    (r"pixel_decoder\.mask_features\.(?:6\.)?(weight|bias)", r"pixel_decoder.mask_features.\1"),
    (r"predictor\.input_proj\.(\w+)", r"query_decoder.input_projection.\1"),
    (r"predictor\.query_embed\.weight", r"query_decoder.queries.weight"),
    (_LAYER + r"self_attn" + _ATTENTION, r"query_decoder.layers.\1.self_attention.\2"),
    (_LAYER + r"multihead_attn" + _ATTENTION, r"query_decoder.layers.\1.cross_attention.\2"),
    (_LAYER + r"linear1\.(\w+)", r"query_decoder.layers.\1.feedforward.0.\2"),
    (_LAYER + r"linear2\.(\w+)", r"query_decoder.layers.\1.feedforward.3.\2"),
    (_LAYER + r"norm1\.(\w+)", r"query_decoder.layers.\1.self_norm.\2"),
    (_LAYER + r"norm2\.(\w+)", r"query_decoder.layers.\1.cross_norm.\2"),
    (_LAYER + r"norm3\.(\w+)", r"query_decoder.layers.\1.feedforward_norm.\2"),
    (r"predictor\.transformer\.decoder\.norm\.(\w+)", r"query_decoder.norm.\1"),
    (r"predictor\.mask_embed\.layers\.0\.(\w+)", r"query_decoder.mask_embedding.0.\1"),
    (r"predictor\.mask_embed\.layers\.1\.(\w+)", r"query_decoder.mask_embedding.2.\1"),
    (r"predictor\.mask_embed\.layers\.2\.(\w+)", r"query_decoder.mask_embedding.4.\1"),
)

FLOW_NETWORK = "decode_head.flownet."
"""Prefix of the names of AMD's motion network; RCF has none."""

_SEGMENTER_NAMES = (
    (r"backbone2\.", "network.backbone.resnet."),
    (r"decode_head2\.", "network.head."),
    (r"decode_head3\.", "residual."),
    (r"decode_head\.flow_feat_before_agg\.0\.", "motion.features.0.0."),
    (r"decode_head\.flow_feat_before_agg\.2\.", "motion.features.1.0."),
    (r"decode_head\.flow_feat_after_agg\.0\.", "motion.head.0.0."),
    (r"decode_head\.flow_feat_after_agg\.2\.", "motion.head.1."),
)
_SEGMENTER_HEAD_NAMES = (
    (r"\.convs\.(\d)\.conv\.", r".\1.0."),
    (r"\.convs\.(\d)\.bn\.", r".\1.1."),
    (r"\.conv_seg\.", ".3."),
)


def convert_released_head(state: Mapping[str, Tensor]) -> dict[str, Tensor]:
    """Return pixel and query decoder of a released GWM checkpoint under the names they have in ``MaskFormer``.

    Names that do not begin with ``sem_seg_head.`` are left out (the released DINO models hold no backbone), and so is
    the stack that is never run. Raises WeightsError when a name of the head is unknown, or when the five norms that are
    one module in the released code differ.
    """
    converted: dict[str, Tensor] = {}
    for name, tensor in state.items():
        if not name.startswith(HEAD_PREFIX) or _UNUSED.match(name, len(HEAD_PREFIX)):
            continue
        ours = _gwm_name(name)
        if ours in converted and not torch.equal(converted[ours], tensor):
            raise WeightsError(
                f"{name} differs from the other norms of the mask branch: expected one norm under five names, as the "
                "released pixel decoder has it; this checkpoint is of another network"
            )
        converted[ours] = tensor
    if not converted:
        raise WeightsError(
            f"no names beginning with {HEAD_PREFIX!r}, but such as {next(iter(state), None)!r}: "
            "expected a released GWM checkpoint"
        )
    return converted


def _gwm_name(name: str) -> str:
    inner = name.removeprefix(HEAD_PREFIX)
    if match := _SHARED_NORM.fullmatch(inner):
        return f"pixel_decoder.shared_norm.{match[1]}"
    for pattern, ours in _GWM_NAMES:
        if match := re.fullmatch(pattern, inner):
            return match.expand(ours)
    raise WeightsError(f"{name} is no part of the released head: expected pixel_decoder.* and predictor.* of GWM")


def convert_released_segmenter(state: Mapping[str, Tensor]) -> dict[str, Tensor]:
    """Rename a checkpoint of rt219/The-Emergence-of-Objectness or TonyLianLong/RCF-UnsupVideoSeg.

    The EMA teacher of RCF's second stage is dropped. Unknown keys are kept.
    """
    plain = {re.sub(r"^(model\.|module\.)+", "", name): tensor for name, tensor in state.items()}
    flow_network = {name.removeprefix(FLOW_NETWORK): t for name, t in plain.items() if name.startswith(FLOW_NETWORK)}
    converted = {f"motion.{name}": tensor for name, tensor in convert_arflow_checkpoint(flow_network).items()}
    for name, tensor in plain.items():
        if not name.startswith((FLOW_NETWORK, "backbone2_ema.", "decode_head2_ema.")):
            one_dimensional = "flow_feat_after_agg" in name and tensor.ndim == 3
            converted[_segmenter_name(name)] = tensor[..., None] if one_dimensional else tensor
    return converted


def _segmenter_name(name: str) -> str:
    for pattern, ours in _SEGMENTER_NAMES:
        if re.match(pattern, name):
            name = re.sub(pattern, ours, name, count=1)
            break
    for pattern, ours in _SEGMENTER_HEAD_NAMES:
        name = re.sub(pattern, ours, name)
    return name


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
