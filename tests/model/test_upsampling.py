"""Objects that are scaled box by box equal those of a whole resized frame."""

from __future__ import annotations

import cv2
import numpy as np
import pytest

from model.masks.regions import regions_in
from model.masks.upsampling import paint_regions, upsample_regions


@pytest.mark.parametrize("size", [(97, 203), (40, 64), (270, 480), (27, 43)])
def test_the_objects_tile_the_resized_mask(size: tuple[int, int]) -> None:
    noise = cv2.GaussianBlur(np.random.default_rng(0).normal(0, 25, (40, 64)), (0, 0), 3)
    probability = (1 / (1 + np.exp(-noise))).astype(np.float32)
    coarse = ((probability > 0.5) * (1 + np.arange(64) // 16)).astype(np.uint8)  # four touching objects
    found = upsample_regions(regions_in(coarse), probability, size)
    mask = paint_regions(found, ids := np.zeros(size, np.int32))

    soft = cv2.resize(probability, size[::-1])
    is_clear = np.abs(soft - 0.5) > 0.02  # OpenCV 4 rounds the coordinates of a warp
    assert np.array_equal(mask[is_clear], (soft > 0.5)[is_clear])
    assert sum(region.area for region in found.values()) == mask.sum()
    nearest = coarse[
        np.ix_(*(((np.arange(new) + 0.5) * old / new).astype(int) for old, new in zip((40, 64), size, strict=True)))
    ]
    assert np.array_equal(ids[mask & (nearest > 0)], nearest[mask & (nearest > 0)])
    assert {n: region.xywh for n, region in found.items()} == {
        n: cv2.boundingRect(np.uint8(ids == n)) for n in range(1, 5)
    }
