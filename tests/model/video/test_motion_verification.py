"""The time lapse finds slow motion with a static camera, and rejects parallax."""

from __future__ import annotations

import cv2
import numpy as np
import pytest
import torch
from numpy.typing import NDArray

from model.video.stages.motion_verification import MotionVerification
from tasks.footage.rendering import random_scene
from tests.model.video.support import chunk_of, motion_masks

SIZE, NUM_FRAMES, SPEED = (120, 212), 25, 0.1  # pixels a frame
GROUND, THING = (random_scene(seed, SIZE, num_objects=0, draft=True).frame(0) for seed in (3, 5))


def frame_and_mask(time: int, moved_px: float) -> tuple[NDArray[np.uint8], NDArray[np.bool_]]:
    """Draw a disc of another material before the ground, and grain that changes with each frame."""
    shift = np.array([[1, 0, moved_px], [0, 1, 0]], np.float32)
    disc = cv2.circle(np.zeros(SIZE, np.float32), (90, 60), 28, 1.0, -1)
    moved, mask = (cv2.warpAffine(picture, shift, SIZE[::-1]) for picture in (THING, disc))
    grain = np.random.default_rng(time).normal(0, 3, (*SIZE, 3))
    picture = GROUND + mask[..., None] * (moved.astype(np.float32) - GROUND) + grain
    return picture.clip(0, 255).astype(np.uint8), mask > 0.5


def test_slow_motion_is_found() -> None:
    clip = [frame_and_mask(time, SPEED * time) for time in range(NUM_FRAMES)]
    masks, truth = motion_masks([frame for frame, _ in clip]), np.stack([mask for _, mask in clip])
    assert (masks & truth).sum() / (masks | truth).sum() > 0.6


def test_parallax_near_a_slow_camera_is_not_foreground() -> None:
    """From one frame to the next, 0.5 % of the image seems to move independently; over four frames nothing does."""
    scene = random_scene(9050, (144, 256), num_frames=24, num_objects=0)
    assert not motion_masks([scene.frame(time) for time in range(24)]).any()


@pytest.mark.parametrize(
    ("num_pixels", "in_time_lapse", "camera_stays", "expected"),
    [
        (40, 0.0, False, 40),  # strong evidence needs no confirmation
        (25, 0.95, False, 25),  # weak evidence is confirmed
        (25, 0.85, False, 0),  # or not
        (0, 0.7, True, 100),  # slow motion
        (0, 0.55, True, 0),
        (0, 0.7, False, 0),  # could be parallax
    ],
)
def test_decisions_with_a_moving_camera(num_pixels, in_time_lapse, camera_stays, expected, monkeypatch) -> None:
    masks, slow = torch.zeros(8, 64, 112), torch.zeros(2, 64, 112)
    masks[:, 0, :num_pixels], slow[:, 1, :100] = 0.95, in_time_lapse
    monkeypatch.setattr(MotionVerification, "_segment_time_lapse", lambda *_: (slow, camera_stays))
    chunk = chunk_of(masks)
    MotionVerification().run(chunk)
    assert (chunk.foreground(3) > 0.5).sum() == expected
    assert (chunk.weak_motion is None) == bool(expected)
