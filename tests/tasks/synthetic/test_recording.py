"""Rendered frames as an ordinary video keeps them."""

from __future__ import annotations

import cv2
import numpy as np
import pytest

from tasks.base.errors import InputError
from tasks.synthetic.random_scenes import random_scene, recorded


def test_frames_lose_detail_and_gain_noise_but_show_the_same() -> None:
    scene = random_scene(3, (128, 224), num_frames=3, draft=True)
    frames = [scene.frame(time) for time in range(3)]
    widths = set()
    for seed in range(6):
        kept = recorded(frames, seed)
        assert [frame.shape for frame in kept] == [kept[0].shape] * 3
        widths.add(kept[0].shape[1])
        original = cv2.resize(frames[1], kept[1].shape[1::-1], interpolation=cv2.INTER_AREA)
        errors = np.abs(cv2.blur(kept[1], (9, 9)).astype(int) - cv2.blur(original, (9, 9)))
        assert 0 < errors.mean() < 8  # of 255
    assert min(widths) >= 144
    assert max(widths) <= 224
    assert len(widths) > 2
    assert np.array_equal(recorded(frames, 1), recorded(frames, 1))


def test_no_frames_are_an_error() -> None:
    with pytest.raises(InputError, match="no frames"):
        recorded([], 0)
