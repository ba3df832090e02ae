"""GWM and IMAS on a frozen ViT: what the backbone returns, how often it runs, and that both learn a moving object."""

from __future__ import annotations

from dataclasses import replace
from typing import Any
from unittest.mock import patch

import pytest
import torch
from timm.models.vision_transformer import VisionTransformer
from torch import Tensor

from model.errors import InputError, WeightsError
from model.foreground.evidence import grouping_masks
from model.methods import build_method
from model.methods.base import Method, MethodConfig
from model.methods.gwm import GwmConfig
from model.methods.on_dino import ImasDinoConfig
from model.networks.dino_segmenter import DinoConfig
from model.networks.frozen_vit import PatchFeatures
from model.refinement import FOREGROUND, Refinement, RefinementConfig
from model.types import FramePair

SIZE = (48, 64)
DINO = DinoConfig(features="tiny", channels=64, blocks=(1, 2), hidden_channels=12)
GWM = GwmConfig(network="dino", dino=DINO, image_size=SIZE, flow_size=SIZE, num_segments=2, motion_model="affine")
CONFIGS = {
    "mixture": GWM,
    "blended": replace(GWM, objective="blended"),
    "imas": ImasDinoConfig(dino=DINO, image_size=SIZE, num_segments=2),
}


def fetch(*_: object) -> dict[str, Tensor]:
    torch.manual_seed(0)
    vit = VisionTransformer(img_size=32, patch_size=8, embed_dim=64, depth=2, num_heads=1, num_classes=0)
    return dict(vit.state_dict())


def attached(config: MethodConfig) -> Method:
    torch.manual_seed(0)
    method = build_method(config)
    method.attach_backbone(fetch)
    return method


def moving_square(top: int, left: int) -> FramePair:
    """A red square that moves right before grey noise."""
    mask = torch.zeros(SIZE, dtype=torch.bool)
    mask[top : top + 20, left : left + 20] = True
    image = torch.randint(100, 140, (3, *SIZE), dtype=torch.uint8)
    image[0, mask] = 250
    return FramePair(gap=1, image=image, flow=torch.stack([4.0 * mask, 0.0 * mask]), mask=mask)


def batch_of(method: Method, *pairs: FramePair) -> dict[str, Tensor]:
    samples = [method.prepare(pair) for pair in pairs]
    return {name: torch.stack([sample[name] for sample in samples]) for name in samples[0]}


def test_the_last_blocks_tokens_are_the_backbones_output() -> None:
    backbone = PatchFeatures.from_state(fetch(), "tiny")
    images = 255 * torch.rand(2, 3, 30, 50)
    tokens = backbone.tokens(images, (3, 5), (1, 2))
    torch.testing.assert_close(tokens[..., 64:].movedim(-1, 1), backbone(images, (3, 5)))
    torch.testing.assert_close(tokens[..., :64], backbone.tokens(images, (3, 5), (1,)))


@pytest.mark.slow
@pytest.mark.parametrize("name", ["blended", "imas"])
def test_flow_alone_teaches_a_square_in_a_new_place(name: str) -> None:
    method = attached(CONFIGS[name])
    batch = batch_of(method, *(moving_square(top, left) for top, left in [(4, 6), (24, 12), (8, 38), (22, 30)]))
    optimiser = torch.optim.Adam(method.parameters(), 0.01)
    for _ in range(40):
        optimiser.zero_grad()
        method(batch).total.backward()
        optimiser.step()
    unseen = moving_square(14, 22)
    masks = grouping_masks(method.eval().segment(unseen.image[None]).probabilities)[0]
    truth = unseen.mask[::2, ::2]
    assert ((masks & truth).sum((1, 2)) / (masks | truth).sum((1, 2))).max() > 0.55  # the square covers 0.13


@pytest.mark.parametrize("config", CONFIGS.values(), ids=CONFIGS.keys())
def test_a_sample_gives_the_masks_of_inference(config: MethodConfig) -> None:
    method = attached(config).eval()
    pair = moving_square(4, 6)
    broken = replace(pair, flow=torch.full_like(pair.flow, torch.inf))
    terms = method(batch_of(method, pair, broken))
    assert terms.total.isfinite()
    torch.testing.assert_close(terms.masks[:1], method.segment(pair.image[None]).probabilities)
    assert not any("vit" in name for name in method.state_dict())


@pytest.mark.parametrize("name", ["blended", "imas"])
def test_the_backbone_runs_once_per_frame_even_in_refinement(name: str) -> None:
    method = attached(CONFIGS[name])
    pair = moving_square(4, 6)
    with patch.object(PatchFeatures, "tokens", autospec=True, side_effect=PatchFeatures.tokens) as backbone:
        batch = batch_of(method, pair, replace(pair, gap=-1, image=pair.image.clone()))
        refinement = Refinement(method, RefinementConfig(constraint="cut"))
        assert refinement({**batch, FOREGROUND: torch.tensor([[0.0, 1.0]] * 2)}).total.isfinite()
    assert backbone.call_count == 1


def test_imas_can_segment_with_more_patches_than_it_trains_on() -> None:
    method = attached(replace(CONFIGS["imas"], inference_size=(96, 128))).eval()
    pair = moving_square(4, 6)
    assert method(batch_of(method, pair)).masks.shape[2:] == (24, 32)
    assert method.segment(pair.image[None]).probabilities.shape[2:] == (48, 64)


def test_a_missing_or_different_backbone_is_named() -> None:
    with pytest.raises(WeightsError, match="tiny are not loaded"):
        build_method(GWM).segment(torch.zeros(1, 3, *SIZE))
    with pytest.raises(WeightsError, match="2 blocks of 64 channels, expected block 12 with 64"):
        attached(replace(GWM, dino=replace(DINO, blocks=(6, 12))))


@pytest.mark.parametrize(
    ("config", "change", "message"),
    [
        (DINO, {"blocks": (12, 6)}, "ascending block numbers"),
        (DINO, {"hidden_channels": 50}, "a multiple of 12"),
        (DINO, {"dropout": 1.0}, "a probability below 1"),
        (DINO, {"num_frames": 0}, "1 or more"),
        (GWM, {"network": "unet"}, "has no effect on network='unet'"),
        (CONFIGS["imas"], {"num_segments": 1}, "2 or more"),
        (CONFIGS["imas"], {"image_size": (8, 64)}, "sides of 16 or more"),
        (CONFIGS["imas"], {"flow_rms_px": 0.0}, "a positive number"),
    ],
)
def test_bad_settings_are_refused(config: Any, change: dict[str, Any], message: str) -> None:
    with pytest.raises(InputError, match=message):
        replace(config, **change)
