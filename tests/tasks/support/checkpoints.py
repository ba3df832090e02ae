"""Checkpoints as others publish them, in their names and wrappers, with small random networks inside."""

from __future__ import annotations

import re
from pathlib import Path

import numpy as np
import torch
from timm.models.resnet import Bottleneck, ResNet
from timm.models.swin_transformer import SwinTransformer
from timm.models.vision_transformer import VisionTransformer
from torch import Tensor

from model.networks.backbones import DinoKeys
from model.weights import save_state_dict

State = dict[str, Tensor]


def dino_state(num_blocks: int = 2) -> State:
    """A DINO ViT under its plain names; one head of 64 channels, the smallest that the project takes."""
    vit = DinoKeys(channels=64, num_blocks=num_blocks, num_heads=1).vit
    return {name: torch.randn_like(tensor) for name, tensor in vit.state_dict().items()}


def dino_full(plain: State) -> State:
    """The same as DINO's training stores a network: the backbone beside its projection head."""
    head = {"head.mlp.0.weight": torch.randn(4, 64), "head.last_layer.weight_g": torch.randn(4, 1)}
    return {f"backbone.{name}": tensor for name, tensor in plain.items()} | head


def save_small_vit(path: Path, channels: int = 64) -> str:
    """Save a random ViT with patches of 8x8 under timm's names, and return its path."""
    vit = VisionTransformer(
        img_size=32, patch_size=8, embed_dim=channels, depth=1, num_heads=channels // 64, num_classes=0
    )
    save_state_dict(vit.state_dict(), path)
    return str(path)


def small_swin() -> SwinTransformer:
    return SwinTransformer(
        img_size=32, patch_size=4, window_size=4, embed_dim=8, depths=(2, 2), num_heads=(2, 4), num_classes=3
    )


def microsoft_swin(network: SwinTransformer) -> State:
    """The state of timm's network in the names of Swin's authors, with the buffers that they store."""
    names = {
        name: re.sub(r"^layers\.(\d+)\.downsample", lambda match: f"layers.{int(match[1]) - 1}.downsample", name)
        for name in network.state_dict()
    }
    state = {names[name].replace("head.fc.", "head."): tensor for name, tensor in network.state_dict().items()}
    positions = network.layers[0].blocks[0].attn.relative_position_index
    return state | {
        "layers.0.blocks.0.attn.relative_position_index": positions,
        "layers.0.blocks.1.attn_mask": torch.zeros(4, 16, 16),
    }


def moby(swin: State) -> State:
    """What MoBY trains around a Swin: the momentum encoder, projectors, and queues of negatives."""
    encoder = {name: tensor for name, tensor in swin.items() if not name.startswith("head.")}
    return {
        **{f"encoder.{name}": tensor for name, tensor in encoder.items()},
        **{f"encoder_k.{name}": tensor + 1 for name, tensor in encoder.items()},
        "projector.linear_out.weight": torch.zeros(2, 2),
        "queue1": torch.zeros(2, 4),
        "queue_ptr": torch.zeros(1, dtype=torch.long),
    }


def densecl(resnet: State) -> State:
    """What DenseCL trains around a ResNet: a momentum encoder, a dense projector and queues of negatives."""
    return {
        **{f"{prefix}.{name}": tensor for prefix in ("encoder_q.0", "backbone") for name, tensor in resnet.items()},
        **{f"encoder_k.0.{name}": tensor + 1 for name, tensor in resnet.items()},
        "encoder_q.1.mlp2.0.weight": torch.zeros(2, 2, 1, 1),
        "queue2": torch.zeros(2, 4),
        "queue2_ptr": torch.zeros(1, dtype=torch.long),
    }


def released_head(golden: Path) -> State:
    """The recorded released head, its inputs widened from 48 channels to the 64 of the smallest DINO.

    The added input channels repeat the first ones, so that maps that are zero there give what was recorded.
    """
    with np.load(golden) as recorded:
        names = [name for name in recorded.files if name.startswith("state.")]
        state = {name.removeprefix("state."): torch.from_numpy(recorded[name]) for name in names}
    return {
        name: torch.cat([tensor, tensor[:, :16]], dim=1) if tensor.ndim == 4 and tensor.shape[1] == 48 else tensor
        for name, tensor in state.items()
    }


def released_segmenter(golden: Path, name: str) -> State:
    """A narrow AMD or RCF in the names of their authors, its motion network from the recorded numbers."""
    resnet = ResNet(Bottleneck, (3, 4, 6, 3), num_classes=0, channels=(4, 8, 16, 32))
    state = {f"backbone2.{key}": tensor.clone() for key, tensor in resnet.state_dict().items()}
    heads = {"decode_head2": (128, 3)} if name == "amd" else {"decode_head2": (128 + 16, 3), "decode_head3": (256, 12)}
    for head, (in_channels, out_channels) in heads.items():
        for index, width in enumerate((in_channels, 16)):
            state[f"{head}.convs.{index}.conv.weight"] = torch.randn(16, width, 3, 3)
            for part in ("weight", "bias", "running_mean", "running_var"):
                state[f"{head}.convs.{index}.bn.{part}"] = torch.randn(16)
            state[f"{head}.convs.{index}.bn.num_batches_tracked"] = torch.tensor(7)
        state |= {f"{head}.conv_seg.weight": torch.randn(out_channels, 16, 1, 1)}
        state |= {f"{head}.conv_seg.bias": torch.randn(out_channels)}
    archive, prefix = {"amd": ("amd_segment_flow", "flownet."), "rcf": ("imas_flow_residual", "")}[name]
    with np.load(golden / f"{archive}.npz") as recorded:
        motion = {key.removeprefix("state."): recorded[key] for key in recorded if key.startswith("state.")}
    state |= {f"decode_head.{prefix}{key}": torch.from_numpy(array) for key, array in motion.items()}
    return {f"model.{key}": tensor for key, tensor in state.items()} if name == "rcf" else state
