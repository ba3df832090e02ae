"""Noise has no mask, and what moves keeps it."""

from __future__ import annotations

import pytest
import torch
from torch import Tensor

from model.video._flow import ChunkFlow
from model.video.stages.motion_segmentation import MotionSegmentation, interpolate_frames

NUM_FRAMES, SIZE = 6, (64, 112)
NOISE, THING = (slice(8, 28), slice(10, 40)), (slice(36, 56), slice(60, 100))


def flows(*, scene: float = 0.0, copies: bool = False, stride: int = 1) -> ChunkFlow:
    """Return optical flow in which one patch trembles and the other moves on.

    copies: every frame is there twice. stride: of the frames that were looked at.
    """
    made, generator = ChunkFlow(), torch.Generator().manual_seed(0)
    shifts = 0.5 * torch.randn(NUM_FRAMES, generator=generator)

    def flow(time: int, gap: int) -> Tensor | None:
        if not 0 <= time + gap < NUM_FRAMES:
            return None
        if copies and time // 2 == (time + gap) // 2:
            return torch.zeros(2, *SIZE)
        field = torch.full((2, *SIZE), gap * scene)
        field[0][NOISE] += shifts[time + gap] - shifts[time]
        field[0][THING] += 2.0 * gap
        return field

    made.extend([{} if time % stride else {gap: flow(time, gap) for gap in (1, -1)} for time in range(NUM_FRAMES)])
    return made


@pytest.mark.parametrize(
    ("made", "noise_stays"),
    [(flows(), False), (flows(stride=2), False), (flows(scene=3.0), True), (flows(copies=True), True)],
)
def test_with_a_static_camera_noise_is_not_foreground(made: ChunkFlow, noise_stays: bool) -> None:
    mask = torch.zeros(SIZE)
    mask[NOISE] = mask[THING] = 0.95
    masks = torch.stack(list(MotionSegmentation().remove_noise([mask] * NUM_FRAMES, made))) > 0.5
    assert masks[:, *THING].float().mean() > 0.9
    assert masks[:, *NOISE].float().mean() == pytest.approx(float(noise_stays), abs=0.05)


def test_skipped_frames_get_the_flow_of_their_neighbours() -> None:
    every, second = flows(), flows(stride=2)
    mask = torch.zeros(SIZE)
    mask[THING] = 1.0
    for time in range(1, NUM_FRAMES - 1):
        for gap in (1, -1):
            assert torch.equal(every.propagate(mask, time, gap), second.propagate(mask, time, gap))
    for time, (seen, known) in enumerate(zip(*map(MotionSegmentation()._consistency, (every, second)), strict=True)):
        assert torch.allclose(known, seen * (time % 2 == 0))


@pytest.mark.parametrize(
    ("there", "back", "rests", "stays"), [(0.3, 0.3, True, True), (8.0, 8.0, False, True), (8.0, 4.0, False, False)]
)
def test_a_camera_is_static_shakes_or_travels(there: float, back: float, rests: bool, stays: bool) -> None:
    made = ChunkFlow(static_camera_speed=0.004)
    for time in range(4):
        made.extend([{1: torch.full((2, *SIZE), -back if time % 2 else there), -1: None}])
    assert (made.camera_is_static, made.camera_stays_in_place) == (rests, stays)


def test_masks_of_skipped_frames_are_interpolated() -> None:
    known = torch.tensor([0.0, 1.0, 0.4])[:, None, None].expand(3, 4, 5)
    masks = [float(mask[0, 0]) for mask in interpolate_frames(known.__getitem__, 3, num_frames=8, stride=3)]
    assert masks == pytest.approx([0, 1 / 3, 2 / 3, 1, 0.8, 0.6, 0.4, 0.4])
