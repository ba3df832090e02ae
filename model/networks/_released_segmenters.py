"""Maps the keys of AMD's and RCF's released checkpoints (mmseg's layout) to those of ``Amd`` and ``Imas``."""

from __future__ import annotations

import re
from collections.abc import Mapping

from torch import Tensor

from model.optical_flow import convert_arflow_checkpoint

FLOW_NETWORK = "decode_head.flownet."
"""Prefix of the names of AMD's motion network; RCF has none."""

_NAMES = (
    (r"backbone2\.", "network.backbone.resnet."),
    (r"decode_head2\.", "network.head."),
    (r"decode_head3\.", "residual."),
    (r"decode_head\.flow_feat_before_agg\.0\.", "motion.features.0.0."),
    (r"decode_head\.flow_feat_before_agg\.2\.", "motion.features.1.0."),
    (r"decode_head\.flow_feat_after_agg\.0\.", "motion.head.0.0."),
    (r"decode_head\.flow_feat_after_agg\.2\.", "motion.head.1."),
)
_HEAD_NAMES = ((r"\.convs\.(\d)\.conv\.", r".\1.0."), (r"\.convs\.(\d)\.bn\.", r".\1.1."), (r"\.conv_seg\.", ".3."))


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
            converted[_our_name(name)] = tensor[..., None] if one_dimensional else tensor
    return converted


def _our_name(name: str) -> str:
    for pattern, ours in _NAMES:
        if re.match(pattern, name):
            name = re.sub(pattern, ours, name, count=1)
            break
    for pattern, ours in _HEAD_NAMES:
        name = re.sub(pattern, ours, name)
    return name
