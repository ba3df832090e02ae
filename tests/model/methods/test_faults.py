"""What footage can do to a method: every one gives a finite loss, or says what is wrong."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import pytest
import torch
from torch import Tensor, nn

from model.methods import METHODS, build_method
from model.methods.base import Method
from model.types import FramePair

PAIRED: dict[str, Any] = {"image_size": (64, 96), "crop_size": (64, 96), "width_divisor": 16}
SMALL: dict[str, dict[str, Any]] = {
    "gwm": {"base_channels": 4, "image_size": (32, 48), "flow_size": (32, 48)},
    "amd": {"flow_size": (64, 64), **PAIRED},
    "imas": PAIRED,
    "imas, affine": {"merge_features": False, "affine": True, "compactness_weight": 1.0, **PAIRED},
}


@pytest.fixture(params=SMALL)
def method(request: pytest.FixtureRequest) -> Method:
    torch.manual_seed(0)
    config, _ = METHODS[request.param.partition(",")[0]]
    return build_method(config(**SMALL[request.param]))


def pair_of(height: int = 60, width: int = 90, *, black: bool = False, flow: float = 1.0) -> FramePair:
    frame = torch.zeros(3, height, width) if black else 255 * torch.rand(3, height, width)
    moved = torch.full((2, height, width), flow)
    frames = {"image": frame.to(torch.uint8), "later_image": frame.roll(1, -1).to(torch.uint8)}
    return FramePair(gap=1, flow=moved, flow_back=-moved, **frames)


def batch_of(method: Method, *pairs: FramePair) -> dict[str, Tensor]:
    samples = [method.prepare(pair) for pair in pairs]
    return {name: torch.stack([sample[name] for sample in samples]) for name in samples[0]}


def require_finite(method: Method, batch: Mapping[str, Tensor]) -> None:
    loss = method(batch).total
    loss.backward()
    assert loss.isfinite()
    assert all(parameter.grad is None or parameter.grad.isfinite().all() for parameter in method.parameters())


@pytest.mark.slow
@pytest.mark.parametrize(
    "broken",
    [{"black": True, "flow": 0.0}, {"flow": torch.nan}, {"flow": torch.inf}, {"black": True, "flow": torch.nan}],
    ids=["black", "flow not a number", "flow infinite", "both"],
)
def test_broken_pairs_give_a_finite_loss(method: Method, broken: dict[str, Any]) -> None:
    require_finite(method, batch_of(method, pair_of(**broken), pair_of()))


def test_frames_of_any_size_make_one_batch(method: Method) -> None:
    require_finite(method, batch_of(method, pair_of(), pair_of(90, 60), pair_of(35, 200)))


def test_empty_segments_give_a_finite_loss(method: Method) -> None:
    last = [
        layer
        for layer in method.network.modules()  # type: ignore[operator, union-attr]
        if isinstance(layer, nn.Conv2d) and layer.out_channels == method.num_segments
    ][-1]
    assert last.bias is not None
    with torch.no_grad():
        last.bias[0] = 1e4  # the first segment takes every pixel
    segments = method.eval().segment(pair_of().image[None]).probabilities
    assert segments[:, 1:].max() == 0
    require_finite(method.train(), batch_of(method, pair_of(), pair_of()))


def test_a_single_frame_is_segmented(method: Method) -> None:
    for pair in (pair_of(), pair_of(90, 60), pair_of(black=True)):
        segments = method.eval().segment(pair.image[None]).probabilities
        torch.testing.assert_close(segments.sum(1), torch.ones_like(segments[:, 0]))
