"""The checkerboard that the analysis sees behind transparency does not reach a cut-out."""

from __future__ import annotations

import numpy as np
import pytest
from PIL import Image

from tasks.footage.arrays import MemoryFootage
from tests.tasks.support.moving_square import square_clip
from tests.tasks.support.two_squares import segmented


@pytest.mark.parametrize("kind", ["photo", "folder", "animation", "video"])
def test_a_cut_out_keeps_the_alpha_and_the_colours_of_its_source(tmp_path, kind):
    """The square is translucent from the second frame on, and has a hole."""
    frames = [
        np.dstack([frame, np.where(mask, 230, 255).astype(np.uint8)])
        for frame, mask in zip(*square_clip(3), strict=True)
    ]
    frames[0][..., 3] = 255
    frames[-1][35:37, 22:24, 3] = 0
    images = list(map(Image.fromarray, frames))
    source = tmp_path / "square.png"
    if kind == "video":
        source = MemoryFootage(frames).write(tmp_path)
    elif kind == "folder":
        (source := tmp_path / "square").mkdir()
        for number, image in enumerate([images[0].convert("RGB"), *images[1:]]):
            image.save(source / f"{number}.png")
    elif kind == "animation":
        images[0].save(source, save_all=True, append_images=images[1:], duration=200)
    else:
        images[-1].save(source)
    last = max(segmented([source], tmp_path / "out", "rgba").glob("*/rgba/*.png"))
    cut_out = np.array(Image.open(last))
    assert (cut_out[..., 3] <= frames[-1][..., 3]).all()
    assert np.array_equal(cut_out[29:34, 18:30], frames[-1][29:34, 18:30])
