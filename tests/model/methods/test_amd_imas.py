"""AMD and IMAS on a moving pattern: they learn, and bad frames do them no harm."""

from __future__ import annotations

from typing import Any

import pytest
import torch
from torch import Tensor
from torch.nn import functional as F

from model.errors import InputError
from model.methods import build_method
from model.methods.amd import AmdConfig
from model.methods.base import MethodConfig
from model.methods.imas import ImasConfig
from model.segments import segment_averages
from model.types import FramePair

SMALL: dict[str, Any] = {"image_size": (64, 96), "crop_size": (64, 96), "width_divisor": 16}
METHODS = {
    "amd": AmdConfig(flow_size=(64, 64), **SMALL),
    "amd, paper's loss": AmdConfig(flow_size=(64, 64), loss="paper", **SMALL),
    "imas": ImasConfig(**SMALL),
    "imas on SegTrackv2": ImasConfig(merge_features=False, affine=True, compactness_weight=1.0, **SMALL),
    "imas, scaling": ImasConfig(residual="scaling", **SMALL),
    "imas, robust loss": ImasConfig(residual="none", robust_loss=True, **SMALL),
}


def moving_texture() -> FramePair:
    """A smooth pattern that moves right by two columns, and its optical flow."""
    rows, columns = torch.meshgrid(torch.arange(60.0), torch.arange(90.0), indexing="ij")
    frames = [
        torch.stack([127 + 60 * ((columns - shift) / width).sin() + 40 * (rows / 5).cos() for width in (3, 4, 5)])
        for shift in (0, 2)
    ]
    first, later = (frame.clamp(0, 255).to(torch.uint8) for frame in frames)
    flow = torch.tensor([2.0, 0.0])[:, None, None].expand(2, 60, 90)
    return FramePair(gap=1, image=first, later_image=later, flow=flow, flow_back=-flow)


def batch_of(config: MethodConfig, *pairs: FramePair) -> dict[str, Tensor]:
    samples = [build_method(config).prepare(pair) for pair in pairs]
    return {name: torch.stack([sample[name] for sample in samples]) for name in samples[0]}


@pytest.mark.slow
@pytest.mark.parametrize("config", METHODS.values(), ids=METHODS.keys())
def test_a_few_steps_lower_the_loss_and_reach_every_weight(config: MethodConfig) -> None:
    torch.manual_seed(0)
    method = build_method(config)
    batch = batch_of(config, moving_texture(), moving_texture())
    optimiser = torch.optim.Adam(method.parameters(), lr=1e-3)
    losses = []
    for _ in range(16):
        optimiser.zero_grad()
        loss = method(batch).total
        loss.backward()
        optimiser.step()
        losses.append(loss.item())
        if len(losses) >= 6 and sum(losses[-3:]) < 0.95 * sum(losses[:3]):
            break
    assert sum(losses[-3:]) < 0.95 * sum(losses[:3])
    assert all(parameter.grad is not None for parameter in method.parameters())


@pytest.mark.slow
@pytest.mark.parametrize("config", [METHODS["amd"], METHODS["imas"]], ids=["amd", "imas"])
def test_bfloat16_changes_the_loss_little(config: MethodConfig) -> None:
    method = build_method(config).eval()
    batch = batch_of(config, moving_texture())
    losses = []
    for enabled in (False, True):
        torch.manual_seed(0)  # the same crop
        with torch.autocast("cpu", dtype=torch.bfloat16, enabled=enabled):
            losses.append(method(batch).total)
    assert losses[1].dtype == torch.float32
    torch.testing.assert_close(losses[1], losses[0], rtol=0.03, atol=0)


@pytest.mark.parametrize(("config", "stride"), [(METHODS["amd"], 8), (METHODS["imas"], 4)])
def test_segments_sum_to_one_at_the_masks_resolution(config: MethodConfig, stride: int) -> None:
    segmentation = build_method(config).eval().segment(moving_texture().image[None])
    assert segmentation.probabilities.shape == (1, config.num_segments, 64 // stride, 96 // stride)
    torch.testing.assert_close(segmentation.probabilities.sum(1), torch.ones(1, 64 // stride, 96 // stride))


def test_a_new_motion_network_rests_and_tells_places_apart() -> None:
    """With torch's own start the features vary by a fifth of their size, and hundreds of steps teach no motion."""
    torch.manual_seed(0)
    motion = build_method(METHODS["amd"]).motion
    pair = moving_texture()
    frames = torch.stack([pair.image, pair.later_image]).float() / 255
    frames = F.interpolate(frames, (128, 128), mode="bilinear")
    for features in motion.matcher.pyramid(frames):
        assert features.std((2, 3)).mean() > 0.35 * features.abs().mean()
    assert all(not flow.any() for flow in motion(frames, torch.full((2, 5, 8, 8), 0.2)))


@pytest.mark.parametrize(
    ("name", "parts"),
    [
        ("amd", {"flow of the segments": 1.0}),
        ("imas", {"flow of the segments": 1.0, "residual flow": 0.0, "reconstructed flow": 1.0}),
    ],
)
def test_explained_flow_is_in_pixels_of_its_own_grid(
    name: str, parts: dict[str, float], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Where the motion of each segment is found exactly, it is that of the pattern: 2 of 90 columns."""
    config = METHODS[name]
    pair = moving_texture()
    method = build_method(config).eval()

    def found(images_or_flow: Tensor, masks: Tensor) -> Any:
        if name == "amd":
            return [torch.tensor([2 / 90 * 64, 0.0])[:, None, None].expand(len(masks), 2, 64, 64)]
        assert images_or_flow[:, 0].mean() == pytest.approx(2 / 90 * 854, abs=1e-3)
        return segment_averages(images_or_flow, masks)

    monkeypatch.setattr(method.motion, "forward", found)
    if name == "imas":
        monkeypatch.setattr(method.residual, "forward", lambda both: torch.zeros(len(both), 16, 8, 12))
    explained = method.explained_flow(pair.image[None], pair.later_image[None], pair.flow[None])
    assert explained.keys() == parts.keys()
    for title, share in parts.items():
        flow = explained[title][0]
        torch.testing.assert_close(
            flow[0], torch.full_like(flow[0], share * 2 / 90 * flow.shape[-1]), atol=1e-4, rtol=0
        )
        torch.testing.assert_close(flow[1], torch.zeros_like(flow[1]), atol=1e-4, rtol=0)


@pytest.mark.parametrize(
    ("config", "wrong"),
    [
        (AmdConfig, {"num_segments": 1}),
        (AmdConfig, {"flow_size": (384, 600)}),
        (ImasConfig, {"image_size": (16, 697)}),
    ],
)
def test_unusable_settings_are_refused(config: type[MethodConfig], wrong: dict[str, Any]) -> None:
    with pytest.raises(InputError, match=next(iter(wrong))):
        config(**wrong)
