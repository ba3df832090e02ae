"""Features of patches from a file of weights."""

from __future__ import annotations

from pathlib import Path

import pytest
import torch
from timm.models.vision_transformer import VisionTransformer

from model.errors import WeightsError
from model.images import IMAGENET_MEAN, IMAGENET_STD
from model.networks.frozen_vit import PatchFeatures
from model.weights import load_state_dict, save_state_dict
from tasks.weights.features import fetch_backbone
from tests.tasks.support.checkpoints import save_small_vit, small_swin


def build_patch_features(reference: str) -> PatchFeatures:
    return PatchFeatures.from_state(fetch_backbone(reference, None, ()), reference)


def test_features_are_the_tokens_of_the_file_that_is_named(tmp_path: Path) -> None:
    path = tmp_path / "vit.safetensors"
    features = build_patch_features(save_small_vit(path))
    vit = VisionTransformer(img_size=32, patch_size=8, embed_dim=64, depth=1, num_heads=1, num_classes=0).eval()
    vit.load_state_dict(load_state_dict(path))
    image = torch.randint(0, 255, (1, 3, 32, 32), dtype=torch.uint8)
    mean, std = (torch.tensor(values).view(3, 1, 1) for values in (IMAGENET_MEAN, IMAGENET_STD))
    with torch.no_grad():
        tokens = vit.forward_features((image - mean) / std)[0, 1:]
    torch.testing.assert_close(features(image, (4, 4))[0, :, 1, 2], tokens[4 + 2])


@pytest.mark.parametrize(
    "variant", [{}, {"init_values": 1.0}, {"reg_tokens": 2}, {"reg_tokens": 2, "no_embed_class": True}]
)
def test_tokens_of_any_grid_equal_those_of_timm(variant):
    torch.manual_seed(0)
    sizes = {"img_size": 32, "patch_size": 8, "embed_dim": 128, "depth": 3, "num_heads": 2, "num_classes": 0}
    vit = VisionTransformer(**sizes, dynamic_img_size=True, **variant).eval()
    images = torch.randn(2, 3, 24, 56)
    vit.load_state_dict({name: 0.2 * torch.randn_like(each) for name, each in vit.state_dict().items()})
    expected = vit.forward_intermediates(images, [0, 2], norm=True, intermediates_only=True)
    torch.testing.assert_close(PatchFeatures(vit).vit(images, (1, 3)), torch.cat(expected, 1).movedim(1, -1))


def test_loading_draws_no_random_numbers(tmp_path):
    reference = save_small_vit(tmp_path / "vit.safetensors")
    before = torch.get_rng_state()
    build_patch_features(reference)
    assert torch.equal(torch.get_rng_state(), before)


def test_what_is_no_vision_transformer_is_an_error(tmp_path: Path) -> None:
    path = tmp_path / "swin.safetensors"
    save_state_dict(small_swin().state_dict(), path)
    with pytest.raises(WeightsError, match=r"swin\.safetensors is not a vision transformer: expected one such as DINO"):
        build_patch_features(str(path))


@pytest.mark.slow
def test_dinov2_is_downloaded_and_computes_what_it_does_elsewhere(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Recorded from transformers 5.27: the patch tokens of Dinov2Model's last_hidden_state for the same pixels.

    At 518x518 no position is interpolated, which the two do differently.
    """
    monkeypatch.setenv("GWM_WEIGHTS_DIR", str(tmp_path))
    rows, columns = torch.meshgrid(torch.arange(518), torch.arange(518), indexing="ij")
    image = torch.stack([(3 * rows) % 256, (2 * columns) % 256, (rows + columns) // 5 % 256])[None]
    found = build_patch_features("dinov2-vit-s14")(image, (37, 37))[0]
    recorded = {
        (0, 0, 0): 1.78759,
        (7, 5, 30): -2.33537,
        (100, 18, 18): -0.55996,
        (383, 36, 36): -6.77019,
    }
    for (channel, row, column), value in recorded.items():
        assert found[channel, row, column].item() == pytest.approx(value, abs=0.01)
