"""The motion network's view of optical flow, against flow whose camera is known in closed form."""

from __future__ import annotations

import pytest
import torch
from torch import Tensor

from model.errors import InputError
from model.methods.motion import Motion, MotionConfig, describe_motion, distance_from_parallax
from model.types import FramePair

ROWS, COLUMNS = 96, 160


def seen_by_a_travelling_camera(direction: tuple[float, float, float], *, seed: int = 0) -> Tensor:
    """Return flow [1, 2, h, w] of a still scene in which things stand at five depths, in patches of 16 pixels."""
    generator = torch.Generator().manual_seed(seed)
    nearness = torch.randint(5, (ROWS // 16, COLUMNS // 16), generator=generator).float() / 4
    nearness = nearness.repeat_interleave(16, 0).repeat_interleave(16, 1)
    y = ((torch.arange(ROWS) + 0.5 - ROWS / 2) / (COLUMNS / 2))[:, None]
    x = ((torch.arange(COLUMNS) + 0.5 - COLUMNS / 2) / (COLUMNS / 2))[None]
    sideways, down, ahead = direction
    return torch.stack([nearness * (x * ahead - sideways), nearness * (y * ahead - down)])[None]


@pytest.mark.parametrize("direction", [(3.0, 0.0, 0.0), (1.0, -2.0, 0.0), (0.0, 0.0, 4.0), (1.0, 0.5, 3.0)])
def test_parallax_is_told_from_motion(direction: tuple[float, float, float]) -> None:
    flow = seen_by_a_travelling_camera(direction)
    assert distance_from_parallax(flow).max() < 0.02
    moving = flow.clone()
    across = torch.tensor([-direction[1], direction[0]]) if direction[2] == 0 else torch.tensor([2.0, -2.0])
    patch = (slice(None), slice(None), slice(40, 60), slice(100, 130))
    moving[patch] += (2 * across / across.norm())[None, :, None, None]
    distance = distance_from_parallax(moving)
    assert distance[:, 40:60, 100:130].median() > 0.5
    distance[:, 40:60, 100:130] = 0
    assert distance.max() < 0.2


def test_noise_does_not_outvote_the_parallax_of_one_thing() -> None:
    residual = 0.02 * torch.randn(1, 2, ROWS, COLUMNS, generator=torch.Generator().manual_seed(0))
    residual[:, 1] *= 3  # as optical flow errs along stripes
    residual[:, 0, 30:50, 60:90] += 1
    assert distance_from_parallax(residual, votes=1.0)[:, 32:48, 62:88].median() < 0.25
    assert distance_from_parallax(residual)[:, 32:48, 62:88].median() > 0.5


def test_what_may_stand_near_a_travelling_camera_is_no_proof_of_motion(monkeypatch: pytest.MonkeyPatch) -> None:
    method = Motion(MotionConfig(base_channels=4, image_size=(ROWS, COLUMNS))).eval()
    monkeypatch.setattr(method, "_logits", lambda motion: 20 * (motion[:, 2] - 0.5))  # sure of all that stands out
    near, followed = (torch.zeros(1, 2, ROWS, COLUMNS) for _ in range(2))
    for flow, speed in ((near, -9.0), (followed, -1.0)):  # while the scene passes at 4 pixels a frame
        flow[:, 0] = -4
        flow[:, 0, 40:60, 70:100] = speed
    patches = [
        method.segment(torch.zeros(1, 3, ROWS, COLUMNS), flow).probabilities[0, 1, 45:55, 75:95]
        for flow in (near, followed)
    ]
    assert 0.5 < patches[0].min() <= patches[0].max() < 0.86
    assert patches[1].min() > 0.9


def test_a_camera_that_turns_and_noise_look_like_nothing() -> None:
    y, x = torch.meshgrid(torch.linspace(-1, 1, ROWS), torch.linspace(-1, 1, COLUMNS), indexing="ij")
    turning = torch.stack([2 + 0.5 * x * x - y, 1 + 0.5 * x * y + x])[None]
    noise = 0.01 * torch.randn(1, 2, ROWS, COLUMNS, generator=torch.Generator().manual_seed(0))
    for flow in (turning, noise, torch.zeros_like(noise)):
        seen = describe_motion(flow)
        assert seen.shape == (1, 8, ROWS, COLUMNS)
        assert seen[:, :4].abs().max() < 1.1  # noise is not stretched to full scale


def test_flow_that_is_not_finite_spoils_nothing() -> None:
    flow = seen_by_a_travelling_camera((1.0, 0.0, 0.0))
    flow[0, 0, 3, 5] = torch.nan
    flow[0, 1, 7, 9] = torch.inf
    assert describe_motion(flow).isfinite().all()


@pytest.mark.slow
def test_it_learns_what_moves_and_sees_frames_of_any_shape() -> None:
    torch.manual_seed(0)
    method = Motion(MotionConfig(base_channels=4, image_size=(32, 64)))
    flow = torch.zeros(2, 64, 128)
    mask = torch.zeros(64, 128, dtype=torch.bool)
    flow[0, 20:44, 40:80] = 6.0
    mask[20:44, 40:80] = True
    sample = method.prepare(FramePair(gap=1, flow=flow, mask=mask))
    assert {name: tuple(value.shape) for name, value in sample.items()} == {"flow": (2, 32, 64), "mask": (32, 64)}
    assert float(sample["flow"].max()) == 3  # vectors shrink with the grid
    batch = {name: value[None].repeat(2, *[1] * value.ndim) for name, value in sample.items()}
    optimiser = torch.optim.Adam(method.parameters(), lr=0.01)
    for _ in range(80):
        optimiser.zero_grad()
        method.training_loss(batch).total.backward()
        optimiser.step()
    method.eval()
    found = method.segment(torch.zeros(1, 3, 128, 256), flow[None]).probabilities[:, 1] > 0.5
    truth = sample["mask"][None] > 0.5
    assert (found & truth).sum() / (found | truth).sum() > 0.7
    assert method.segment(torch.zeros(1, 3, 300, 100)).probabilities[:, 1].max() == 0  # no flow, no motion
    with pytest.raises(InputError, match="background and foreground"):
        MotionConfig(num_segments=4)
