"""Crops and colours of frame pairs: inside the image, the same for both frames, and as Python's colorsys has them."""

from __future__ import annotations

import colorsys

import pytest
import torch

from model.methods.frame_pairs import _turn_hue, crop, random_windows, vary_colours


@pytest.mark.slow
def test_windows_lie_inside_the_image_and_zoom_a_little() -> None:
    torch.manual_seed(0)
    windows = random_windows(200, (392, 697), (384, 384))
    assert torch.equal(windows[:200], windows[200:])
    position = torch.stack(torch.meshgrid(torch.arange(392.0), torch.arange(697.0), indexing="ij"))
    corners = crop(position.expand(200, 2, -1, -1), windows[:200], (384, 384))[:, :, [0, -1], [0, -1]]  # (n, 2, 2)
    extent = corners[..., 1] - corners[..., 0]  # rows and columns from the first to the last centre
    assert corners.min() >= 0
    assert (corners[:, 0] <= 391).all()
    assert extent.min() >= 383 * 392 / 400 - 0.01
    assert extent.max() <= 383 * 392 / 384 + 0.01
    assert corners[:, 1, 0].max() > 250  # anywhere along the rows


def test_both_frames_of_a_pair_get_the_same_colours() -> None:
    torch.manual_seed(0)
    frames = 255 * torch.rand(8, 3, 5, 7)
    varied = vary_colours(torch.cat([frames, frames]))
    assert torch.equal(varied[:8], varied[8:])
    assert varied.min() >= 0
    assert varied.max() <= 255
    changes = (varied[:8] - frames).abs().amax((1, 2, 3))
    assert (changes > 1).any()


@pytest.mark.parametrize(("saturation", "turn"), [(1.0, 0.0), (1.4, 0.5), (0.6, -0.6)])
def test_hue_and_saturation_are_those_of_hsv(saturation: float, turn: float) -> None:
    images = 255 * torch.rand(1, 3, 4, 4, generator=torch.Generator().manual_seed(0))
    # black and white have no hue
    images[0, :, 0, 0] = 0
    images[0, :, 0, 1] = 255
    turned = _turn_hue(images, torch.full((1, 1, 1, 1), saturation), torch.full((1, 1, 1, 1), turn))
    for before, after in zip(images[0].flatten(1).T.tolist(), turned[0].flatten(1).T.tolist(), strict=True):
        hue, saturated, value = colorsys.rgb_to_hsv(*(level / 255 for level in before))
        expected = colorsys.hsv_to_rgb((hue + turn / 6) % 1, min(1, saturation * saturated), value)
        assert after == pytest.approx([255 * level for level in expected], abs=1e-3)
