"""The photometric loss: against SSIM written out, under exact flow, and where nothing can be compared."""

from __future__ import annotations

import pytest
import torch
from torch import Tensor

from model.losses.photometric import photometric_loss, ssim_distance


def moving_texture(columns: int = 4) -> tuple[Tensor, list[Tensor]]:
    """A pair of frames whose content moves right, and the exact flow both ways at five scales."""
    wide = torch.rand(1, 3, 12, 24, generator=torch.Generator().manual_seed(0))
    wide = torch.nn.functional.interpolate(wide, (96, 192), mode="bilinear")
    images = torch.cat([wide[..., 16:144], wide[..., 16 - columns : 144 - columns]])
    flow = torch.zeros(2, 2, 96, 128)
    flow[:, 0] = torch.tensor([columns, -columns])[:, None, None]
    return images, [flow[..., :: 2**level, :: 2**level] / 2**level for level in range(5)]


def test_ssim_is_that_of_its_definition() -> None:
    first, second = torch.rand(2, 1, 1, 3, 3, dtype=torch.float64)
    means = (first.mean(), second.mean())
    variances = (first.var(correction=0), second.var(correction=0))
    covariance = (first * second).mean() - means[0] * means[1]
    ssim = (2 * means[0] * means[1] + 1e-4) * (2 * covariance + 9e-4)
    ssim = ssim / ((means[0] ** 2 + means[1] ** 2 + 1e-4) * (sum(variances) + 9e-4))
    assert ssim_distance(first, second).item() == pytest.approx((1 - ssim.item()) / 2)
    assert ssim_distance(first, first).item() == pytest.approx(0, abs=1e-12)


@pytest.mark.parametrize("form", ["released", "paper"])
def test_the_true_flow_is_far_better_than_none(form: str) -> None:
    images, flows = moving_texture()
    still = [torch.zeros_like(flow) for flow in flows]
    assert photometric_loss(images, flows, form) < 0.2 * photometric_loss(images, still, form)


def test_the_papers_form_sums_both_directions_of_the_finest_scale() -> None:
    images, flows = moving_texture()
    still = torch.zeros_like(flows[0])
    expected = 2 * ssim_distance(images[:1], images[1:]).mean()
    torch.testing.assert_close(photometric_loss(images, [still], "paper"), expected)


def test_a_flow_out_of_the_image_is_no_way_out() -> None:
    images, flows = moving_texture()
    away = [torch.full_like(flow, 1000.0).requires_grad_() for flow in flows]
    loss = photometric_loss(images, away)
    loss.backward()
    assert loss > photometric_loss(images, flows)
    assert all(flow.grad is None or flow.grad.isfinite().all() for flow in away)


def test_black_frames_are_alike() -> None:
    _, flows = moving_texture()
    assert photometric_loss(torch.zeros(2, 3, 96, 128), flows).item() == pytest.approx(0, abs=1e-6)
