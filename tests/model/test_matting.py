"""Alpha matting against rendered truth."""

from __future__ import annotations

import cv2
import numpy as np
import pytest

from benchmarks.matting import errors, hard_cut_out, render
from model.matting import MattingConfig, VideoMatting, over_colour


def texture(colour: tuple[int, int, int], seed: int) -> np.ndarray:
    return (np.random.default_rng(seed).integers(-25, 26, (45, 80, 3)) + colour).astype(np.uint8)


def test_alpha_colours_and_stability_beat_the_mask() -> None:
    frames = list(render(texture((200, 90, 60), 0), texture((60, 140, 190), 1), (720, 1280), 3))
    hard = errors(frames, hard_cut_out)
    soft = errors(frames, VideoMatting().cut_out)
    assert all(soft[name] < hard[name] / 3 for name in ("alpha", "colour", "flicker")), (hard, soft)


def test_where_colours_do_not_help_earlier_frames_steady_the_edge() -> None:
    frames = list(render(texture((120, 120, 120), 0), texture((120, 120, 120), 1), (360, 640), 6))
    alone = errors(frames, VideoMatting(MattingConfig(history_weight=0.0)).cut_out)
    assert errors(frames, VideoMatting().cut_out)["flicker"] < 0.8 * alone["flicker"]


def test_the_steps_of_an_enlarged_mask_become_a_straight_edge() -> None:
    rows, columns = np.indices((270, 480))
    mask = cv2.resize((columns > 100 + rows / 2).view(np.uint8), (1920, 1080), interpolation=cv2.INTER_NEAREST) > 0
    alpha = VideoMatting().cut_out(np.full((1080, 1920, 3), 128, np.uint8), mask)[..., 3] / 255
    steps = [np.abs(np.diff(each[50:-50].sum(1)) + 0.5).max() for each in (mask, alpha)]
    assert steps[0] == 3.5
    assert steps[1] < 0.3


def test_the_edge_has_no_fringe_of_the_background() -> None:
    alpha = np.tile(np.interp(np.arange(96), (46, 50), (0, 1)), (64, 1))[..., None]
    image = (alpha * (220, 30, 30) + (1 - alpha) * (20, 20, 240)).round().astype(np.uint8)
    composite = over_colour(VideoMatting().cut_out(image, alpha[..., 0] > 0), (0, 255, 0))
    assert np.abs(composite - (alpha * (220, 30, 30) + (1 - alpha) * (0, 255, 0))).max() < 8


def test_alpha_follows_the_mask_of_each_frame_beyond_the_band() -> None:
    """A correction of one frame shows at once, and leaves no trace in the next. A thin line survives."""
    image = cv2.resize(texture((120, 120, 120), 0), (160, 90))
    matting = VideoMatting()
    plain = np.zeros((90, 160), bool)
    plain[20:70, 20:70] = True
    corrected = plain.copy()
    corrected[30:60, 70:110] = corrected[45, 110:150] = True
    for mask in (plain, corrected, plain, np.zeros_like(plain), np.ones_like(plain)):
        rgba = matting.cut_out(image, mask)
        far = cv2.morphologyEx(mask.view(np.uint8), cv2.MORPH_GRADIENT, np.ones((7, 7), np.uint8)) == 0
        assert np.array_equal(rgba[far], hard_cut_out(image, mask)[far])
        assert np.array_equal(rgba[45, 115:150, 3], 255 * mask[45, 115:150])


@pytest.mark.parametrize("size", [(1, 1), (3, 4), (2, 3000)])
def test_tiny_and_narrow_frames(size: tuple[int, int]) -> None:
    mask = np.zeros(size, bool)
    matting = VideoMatting()
    mask[:, : max(1, size[1] // 2)] = True
    for _ in range(2):
        assert np.array_equal(matting.cut_out(np.dstack([mask * np.uint8(200)] * 3), mask)[..., 3] > 127, mask)
