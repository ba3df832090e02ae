"""Recognises the architecture of a pretrained backbone's state dict and renames its keys to timm's.

DINO and DINOv2 use timm's names behind a prefix; DINOv2 from the transformers library has its own. Swin comes with its
authors' names (also in MoBY) or torchvision's; ResNet names are the same everywhere. Projection heads, momentum
encoders, queues, classifiers and derived buffers are dropped.
"""

from __future__ import annotations

import math
import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass

import torch
from torch import Tensor, nn

from model.errors import WeightsError
from model.networks.frozen_vit import FrozenVit
from model.weights import misfits

State = Mapping[str, Tensor]


@dataclass(frozen=True, kw_only=True, eq=False)
class PretrainedBackbone:
    """A backbone's weights under timm's names, without a classifier.

    Attributes:
        kind: A key of ``CONVERTERS``.
        network: The published network of the same size, or None.
        faults: The keys that do not fit the network that the sizes describe; empty if all do.
    """

    kind: str
    network: str | None
    state: dict[str, Tensor]
    faults: str

    def require_whole(self, source: str) -> None:
        """Raise WeightsError unless the weights match the network exactly.

        Unexpected keys count too: a network without DINOv2's LayerScale, for example, computes something else.
        """
        if self.faults:
            raise WeightsError(
                f"{source} is not a complete {self.kind} network: {self.faults}. "
                "Give the whole checkpoint of a DINO ViT, a Swin transformer or a ResNet-50"
            )


def recognise_backbone(state: State) -> str | None:
    """Return which of ``CONVERTERS`` understands a state dict, None for that of another network."""
    names = _unwrapped(state)
    tables = any(name.endswith("relative_position_bias_table") for name in names)
    if tables and ("patch_embed.proj.weight" in names or "features.0.0.weight" in names):
        return "swin"
    if {"cls_token", "pos_embed", "patch_embed.proj.weight"} <= set(names) or _TRANSFORMERS_PATCHES in names:
        return "dino"
    if {"conv1.weight", "layer1.0.conv1.weight", "layer4.0.conv3.weight"} <= set(names):
        return "resnet"
    return None


def convert_backbone(state: State, source: str) -> PretrainedBackbone:
    """Rename a backbone's weights to timm's names and compare them with the network that their sizes describe.

    Raises WeightsError, which names ``source``, if it is not a DINO ViT, a Swin transformer or a ResNet. Missing names
    and wrong shapes are listed in the result.
    """
    kind = recognise_backbone(state)
    if kind is None:
        raise WeightsError(
            f"{source} is not a known backbone, its keys begin with {', '.join(list(state)[:3])}: "
            "expected a DINO ViT, a Swin transformer (Microsoft, MoBY, timm, torchvision) or a ResNet-50"
        )
    converted = CONVERTERS[kind](_unwrapped(state))
    network, expected = _described_network(kind, converted, source)
    known = {name: converted[name] for name in expected if name in converted}
    return PretrainedBackbone(kind=kind, network=network, state=known, faults=misfits(converted, expected))


def _unwrapped(state: State) -> dict[str, Tensor]:
    """Remove the prefixes that pretraining adds to a backbone's names: DINO's ``backbone.``, MoBY's ``encoder.``."""
    plain = {name.removeprefix("module."): tensor for name, tensor in state.items()}
    if _TRANSFORMERS_PATCHES in plain:  # whose own "encoder." is no wrapper
        return plain
    for prefix in ("backbone.", "encoder."):
        inner = {name.removeprefix(prefix): tensor for name, tensor in plain.items() if name.startswith(prefix)}
        if inner:
            return inner
    return plain


def _convert_dino(state: State) -> dict[str, Tensor]:
    state = _from_transformers(state) if _TRANSFORMERS_PATCHES in state else state
    return {name: tensor for name, tensor in state.items() if not name.startswith("head.") and name != "mask_token"}


_TRANSFORMERS_PATCHES = "embeddings.patch_embeddings.projection.weight"
_TRANSFORMERS_NAMES = {
    "embeddings.cls_token": "cls_token",
    "embeddings.mask_token": "mask_token",
    "embeddings.position_embeddings": "pos_embed",
    "embeddings.register_tokens": "reg_token",
    "embeddings.patch_embeddings.projection": "patch_embed.proj",
    "layernorm": "norm",
    "layer": "blocks",
    "encoder.layer": "blocks",
    "attention.output.dense": "attn.proj",
    "layer_scale1.lambda1": "ls1.gamma",
    "layer_scale2.lambda1": "ls2.gamma",
}
_QUERY, _KEY, _VALUE = (f".attention.attention.{part}." for part in ("query", "key", "value"))


def _from_transformers(state: State) -> dict[str, Tensor]:
    """Rename what transformers calls Dinov2Model, and join query, key and value as timm has them."""
    names = "|".join(re.escape(name) for name in _TRANSFORMERS_NAMES)
    converted = {}
    for name, tensor in state.items():
        if _KEY in name or _VALUE in name:
            continue
        if _QUERY in name:
            tensor = torch.cat([state[name.replace(_QUERY, part)] for part in (_QUERY, _KEY, _VALUE)])
            name = name.replace(_QUERY, ".attn.qkv.")
        renamed = re.sub(rf"(?:(?<=\.)|^)(?:{names})(?=\.|$)", lambda match: _TRANSFORMERS_NAMES[match[0]], name)
        converted[renamed] = tensor
    return converted


def _convert_swin(state: State) -> dict[str, Tensor]:
    rename: Callable[[str], str] = str
    if "features.0.0.weight" in state:
        rename = _from_torchvision_swin
    elif "layers.0.downsample.reduction.weight" in state:  # the authors downsample after a stage, timm before the next
        rename = _from_microsoft_swin
    return {
        rename(name): tensor
        for name, tensor in state.items()
        if not name.startswith("head.") and not name.endswith(("relative_position_index", "attn_mask"))
    }


def _from_microsoft_swin(name: str) -> str:
    return re.sub(r"^layers\.(\d+)\.downsample\.", lambda match: f"layers.{int(match[1]) + 1}.downsample.", name)


def _from_torchvision_swin(name: str) -> str:
    """torchvision numbers its modules consecutively: embedding, stage, merging, stage, ..."""
    match = re.match(r"^features\.(\d+)\.(.+)$", name)
    if match is None:
        return name
    part = int(match[1])
    rest = match[2]
    if part == 0:
        return "patch_embed." + re.sub(r"^[02]\.", lambda index: {"0.": "proj.", "2.": "norm."}[index[0]], rest)
    if part % 2 == 0:
        return f"layers.{part // 2}.downsample.{rest}"
    rest = rest.replace(".mlp.0.", ".mlp.fc1.").replace(".mlp.3.", ".mlp.fc2.")
    return f"layers.{part // 2}.blocks.{rest}"


def _convert_resnet(state: State) -> dict[str, Tensor]:
    converted = {name: tensor for name, tensor in state.items() if not name.startswith("fc.")}
    for name in state:  # files from before torch counted batches lack the counter, which nothing reads at inference
        if name.endswith(".running_mean"):
            converted.setdefault(name.replace("running_mean", "num_batches_tracked"), torch.tensor(0))
    return converted


CONVERTERS: dict[str, Callable[[State], dict[str, Tensor]]] = {
    "dino": _convert_dino,
    "swin": _convert_swin,
    "resnet": _convert_resnet,
}
"""From unwrapped names to timm's, by kind of network."""


def _described_network(kind: str, state: State, source: str) -> tuple[str | None, State]:
    """Return the published network of these sizes, if it is one, and its state dict, which has only shapes."""
    try:
        network, module = {"dino": _vit, "swin": _swin, "resnet": _resnet}[kind](state)
        return network, module.state_dict()
    except (AssertionError, ArithmeticError, LookupError, RuntimeError, TypeError, ValueError) as error:
        raise WeightsError(f"{source} describes no {kind} network ({type(error).__name__}: {error})") from error


def _vit(state: State) -> tuple[str | None, nn.Module]:
    with torch.device("meta"):  # shapes only
        module = FrozenVit(state)
    return _VITS.get((module.channels, len(module.blocks), module.patch_size)), module


_VITS = {
    (384, 12, 8): "dino-vit-s8",  # DINO, table 1
    (768, 12, 8): "dino-vit-b8",
    (384, 12, 14): "dinov2-vit-s14",  # DINOv2, table 17
    (768, 12, 14): "dinov2-vit-b14",
}


def _swin(state: State) -> tuple[str | None, nn.Module]:
    import timm  # takes seconds

    from model.networks.backbones import SWIN_CHANNELS, SWIN_DEPTHS, SWIN_HEADS, SWIN_WINDOW

    channels, _, patch_size, _ = state["patch_embed.proj.weight"].shape
    positions, num_heads = state["layers.0.blocks.0.attn.relative_position_bias_table"].shape
    window = (math.isqrt(positions) + 1) // 2  # (2 * window - 1)^2 relative positions
    stages = range(_count(state, r"^layers\.(\d+)\."))
    depths = tuple(_count(state, rf"^layers\.{stage}\.blocks\.(\d+)\.") for stage in stages)
    with torch.device("meta"):
        module = timm.models.SwinTransformer(
            img_size=window * patch_size * 2 ** stages[-1],  # one whole window in the last stage
            patch_size=patch_size,
            window_size=window,
            embed_dim=channels,
            depths=depths,
            num_heads=tuple(num_heads * 2**stage for stage in stages),  # heads double with the channels (paper, 3.3)
            num_classes=0,
        )
    is_tiny = (channels, depths, num_heads, window) == (SWIN_CHANNELS, SWIN_DEPTHS, SWIN_HEADS[0], SWIN_WINDOW)
    return "swin-tiny" if is_tiny else None, module


def _resnet(state: State) -> tuple[str | None, nn.Module]:
    import timm

    from model.networks.backbones import RESNET50_BLOCKS

    layers = tuple(_count(state, rf"^layer{stage}\.(\d+)\.") for stage in range(1, 5))
    with torch.device("meta"):
        module = timm.models.ResNet(timm.models.Bottleneck, layers, num_classes=0)
    return "resnet50" if layers == RESNET50_BLOCKS else None, module


def _count(state: State, pattern: str) -> int:
    return 1 + max(int(match[1]) for name in state if (match := re.match(pattern, name)))
