"""Noise has no mask, and what moves keeps it."""

from __future__ import annotations

import numpy as np
import pytest
import torch
from torch import Tensor

from model.video.cues.motion import MotionSegmentation, interpolate_frames
from model.video.flow import ChunkFlow
from tasks.synthetic.random_scenes import random_scene
from tests.model.video.support import frame_and_mask, motion_masks

NUM_FRAMES = 6
SIZE = (64, 112)
NOISE = (slice(8, 28), slice(10, 40))
THING = (slice(36, 56), slice(60, 100))


def flows(*, scene: float = 0.0, copies: bool = False, stride: int = 1) -> ChunkFlow:
    """Return optical flow in which one patch trembles and the other moves on.

    copies: every frame is there twice. stride: of the frames that were looked at.
    """
    made = ChunkFlow()
    generator = torch.Generator().manual_seed(0)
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
    [(flows(), False), (flows(stride=2), False), (flows(scene=3.0), False), (flows(copies=True), True)],
)
def test_inconsistent_flow_is_not_foreground(made: ChunkFlow, noise_stays: bool) -> None:
    mask = torch.zeros(SIZE)
    mask[NOISE] = mask[THING] = 0.95
    masks = MotionSegmentation().remove_noise(mask.expand(NUM_FRAMES, -1, -1), made, 24) > 0.5
    assert masks[:, *THING].float().mean() > 0.9
    assert masks[:, *NOISE].float().mean() == pytest.approx(float(noise_stays), abs=0.05)


def test_skipped_frames_get_the_flow_of_their_neighbours() -> None:
    every = flows()
    second = flows(stride=2)
    mask = torch.zeros(SIZE)
    mask[THING] = 1.0
    for time in range(2, NUM_FRAMES - 1, 2):
        for gap in (1, -1):
            assert torch.equal(second.propagate(mask, time, gap) > 0.5, mask.roll(2 * gap, 1) > 0.5)
    both = (MotionSegmentation()._consistency(flow, NUM_FRAMES) for flow in (every, second))
    for time, (seen, known) in enumerate(zip(*both, strict=True)):
        assert torch.allclose(known, seen * (time % 2 == 0))


@pytest.mark.slow
def test_slow_motion_is_found() -> None:
    clip = [frame_and_mask(time, 0.1 * time) for time in range(25)]
    masks = motion_masks([frame for frame, _ in clip])
    truth = np.stack([mask for _, mask in clip])
    assert (masks & truth).sum() / (masks | truth).sum() > 0.6


@pytest.mark.slow
@pytest.mark.parametrize("seed", [9001, 9002])
def test_a_scene_in_which_only_the_camera_moves_has_no_foreground(seed: int) -> None:
    scene = random_scene(seed, (144, 256), num_frames=24, num_objects=0)
    assert not motion_masks([scene.frame(time) for time in range(24)]).any()


def test_masks_of_skipped_frames_are_interpolated() -> None:
    known = torch.tensor([0.0, 1.0, 0.4])[:, None, None].expand(3, 4, 5)
    masks = [float(mask[0, 0]) for mask in interpolate_frames(list(known), num_frames=8, stride=3)]
    assert masks == pytest.approx([0, 1 / 3, 2 / 3, 1, 0.8, 0.6, 0.4, 0.4])
