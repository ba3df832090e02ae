"""Each region takes the mask of background subtraction, unless it is smoke, a close-up or fidgeting."""

from __future__ import annotations

import numpy as np
import pytest

from model.video.cues._region_fusion import CellMaps, RegionFusion

SHAPE = (20, 40, 80)


def box(top: int, left: int, side: int, shifts=(0,) * SHAPE[0]) -> np.ndarray:
    mask = np.zeros(SHAPE, bool)
    for frame, shift in zip(mask, shifts, strict=True):
        frame[top : top + side, left + shift : left + shift + side] = True
    return mask


SUBJECT, WALKER = box(20, 10, 14), box(2, 40, 3, range(SHAPE[0]))


def fused(change, prior, *, edges: int = 10, hidden=None) -> tuple[np.ndarray, float]:
    maps = CellMaps(
        change=255 * change.view(np.uint8),
        prior=255 * prior.view(np.uint8),
        edges=np.full(SHAPE, edges, np.uint8),
        plate_edges=np.full(SHAPE[1:], 10, np.uint8),
        hidden=np.zeros(SHAPE[1:], bool) if hidden is None else hidden,
    )
    takes_prior, close_up = RegionFusion().select(maps)
    return np.where(takes_prior, prior, change), close_up


@pytest.mark.parametrize(("edges", "is_smoke"), [(10, True), (30, False)])
def test_smoke_is_removed_and_a_small_object_beside_it_stays(edges: int, is_smoke: bool) -> None:
    cloud = box(15, 5, 24)
    masks, _ = fused(cloud | WALKER, SUBJECT, edges=edges)
    assert np.array_equal(masks, (SUBJECT if is_smoke else cloud) | WALKER)


def test_a_close_up_keeps_its_mask_and_a_small_object_beside_it_stays() -> None:
    masks, close_up = fused(box(20, 10, 4) | WALKER, SUBJECT, hidden=SUBJECT[0])
    assert np.array_equal(masks, SUBJECT | WALKER)
    assert close_up == pytest.approx(1)


def test_fidgeting_is_removed_only_beside_a_subject() -> None:
    arm = box(30, 60, 3, [0, 1] * 10)
    assert np.array_equal(fused(SUBJECT | WALKER | arm, SUBJECT)[0], SUBJECT | WALKER)
    assert np.array_equal(fused(WALKER | arm, WALKER)[0], WALKER | arm)


def test_without_a_prior_a_region_must_travel_or_add_edges() -> None:
    ripple, nothing = box(30, 60, 3), np.zeros(SHAPE, bool)
    assert np.array_equal(fused(WALKER | ripple, nothing)[0], WALKER)
    assert np.array_equal(fused(WALKER | ripple, nothing, edges=30)[0], WALKER | ripple)


def test_an_empty_chunk_stays_empty() -> None:
    masks, close_up = fused(*np.zeros((2, *SHAPE), bool))
    assert not masks.any()
    assert close_up == 0
