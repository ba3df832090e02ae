"""IMAS' reconstruction of optical flow: known motions, numbers worked out from the formulas, and edge cases."""

from __future__ import annotations

import pytest
import torch
from torch import Tensor

from model.losses.residual_flow import (
    affine_flow,
    compactness_loss,
    entropy_loss,
    explain_flow,
    flow_error,
    residual_flow,
)
from model.networks.segment_flow import LearnedMotion


def halves(height: int = 6, width: int = 8) -> Tensor:
    masks = torch.zeros(1, 2, height, width, dtype=torch.float64)
    masks[:, 0, :, : width // 2] = 1
    masks[:, 1, :, width // 2 :] = 1
    return masks


def test_affine_flow_explains_turning_and_growing_but_no_shift() -> None:
    rows, columns = torch.meshgrid(torch.arange(6.0).double(), torch.arange(8.0).double(), indexing="ij")
    left = torch.stack([0.3 * columns - 0.2 * rows, 0.1 * rows]) + 5
    flow = torch.where(columns < 4, left, torch.tensor(-2.0, dtype=torch.float64))[None]
    explained = affine_flow(flow, halves())[0]
    expected = left[..., :4] - left[..., :4].mean((1, 2), keepdim=True)
    torch.testing.assert_close(explained[..., :4], expected, atol=1e-6, rtol=1e-6)
    assert explained[..., 4:].abs().max() < 1e-6


def test_the_residual_is_bounded_and_scaling_follows_the_segment() -> None:
    masks = halves().float()
    logits = torch.full((1, 4, 3, 4), 1e4)
    assert residual_flow(logits, masks).unique().tolist() == [10]
    motions = torch.tensor([[[3.0, -1.0], [0.0, 2.0]]])
    flow = torch.zeros(1, 2, 6, 8)
    twice = explain_flow(flow, masks, motions, logits, scaling=True)
    torch.testing.assert_close(twice, 2 * explain_flow(flow, masks, motions, None))


def test_regularisers_have_their_published_values() -> None:
    """Worked out from the formulas on a grid of 6 x 8 with three segments."""
    i = torch.arange(6.0, dtype=torch.float64)[:, None]
    j = torch.arange(8.0, dtype=torch.float64)
    logits = torch.stack([torch.sin(0.7 * i + 0.3 * j), torch.cos(0.5 * i - 0.4 * j), 0.2 * i - 0.1 * j])
    masks = logits[None].softmax(1)
    assert compactness_loss(masks[:, 0]).item() == pytest.approx(0.04658553, abs=1e-8)
    assert entropy_loss(masks).item() == pytest.approx(1.03326819, abs=1e-8)


def test_the_robust_error_lets_an_outlier_count_for_less() -> None:
    flow = torch.zeros(1, 2, 4, 4)
    explained = torch.zeros(1, 2, 4, 4)
    explained[0, 0, 0, 0] = 32.0
    assert flow_error(flow, explained).item() == pytest.approx(1)
    assert flow_error(flow, explained, robust=True).item() == pytest.approx((32.01**0.4 + 31 * 0.01**0.4) / 32)


def test_an_empty_segment_gives_finite_numbers_and_gradients() -> None:
    torch.manual_seed(0)
    masks = torch.cat([halves().float(), torch.zeros(1, 1, 6, 8)], dim=1).requires_grad_()
    flow = torch.randn(1, 2, 6, 8)
    explained = explain_flow(flow, masks, LearnedMotion()(flow, masks), torch.randn(1, 6, 3, 4), affine=True)
    (flow_error(flow, explained) + compactness_loss(masks[:, 2])).backward()
    assert explained.isfinite().all()
    assert masks.grad is not None
    assert masks.grad.isfinite().all()
