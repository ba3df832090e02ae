"""The shortcuts of the predictor, each against the plain computation."""

from __future__ import annotations

import pickle

import cv2
import numpy as np
import pytest
import torch
from torch.nn import functional as F

from model.images import resize_flow
from model.masks.ids import label_mask, upsample_ids
from model.masks.resize import resize_fast
from model.masks.run_length import RunLengthIds
from model.networks.mask_refiner import _upsampled
from model.threads import mapped
from model.video.spool import ProbabilitySpool


def test_serial_threads_leave_the_threads_of_others_alone() -> None:
    before = torch.get_num_threads()
    torch.set_num_threads(2)
    try:
        assert list(mapped(lambda _: torch.get_num_threads(), range(3), 2, serial_torch=True)) == [1, 1, 1]
        assert list(mapped(lambda _: torch.get_num_threads(), range(1), 1)) == [torch.get_num_threads()] == [2]
    finally:
        torch.set_num_threads(before)


def test_a_single_mask_is_spooled_as_two_segments() -> None:
    masks = torch.rand(3, 5, 7, generator=torch.Generator().manual_seed(0))
    spool = pickle.loads(pickle.dumps(ProbabilitySpool(masks)))
    assert spool.frame_shape == (2, 5, 7)
    assert torch.allclose(spool[1], torch.stack([1 - masks[1], masks[1]]), atol=1e-5)
    assert all(torch.equal(spool.group(2, (segment,)), spool[2][segment]) for segment in (0, 1))


def test_a_repeated_mask_is_stored_once_and_survives_pickling() -> None:
    masks = torch.rand(2, 5, 7, generator=torch.Generator().manual_seed(0))[[0, 0, 1, 1]]
    spool = ProbabilitySpool(masks[:3])
    spool.repeat()
    for each in (spool, pickle.loads(pickle.dumps(spool))):
        assert torch.allclose(torch.stack(list(each.groups())), masks, atol=1e-5)
        assert each._file.tell() == masks[1:3].half().nbytes


def test_run_length_ids_behave_like_the_array() -> None:
    ids = np.random.default_rng(0).integers(0, 3, (4, 5, 6)).astype(np.uint16)
    runs = RunLengthIds(ids)
    numbers = np.array([0, 700, 1], np.uint16)
    assert np.array_equal(list(runs.areas()), [np.bincount(frame.ravel()) for frame in ids])
    runs.renumber(numbers)
    assert np.array_equal(list(runs), numbers[ids])


def test_upsampled_ids_are_those_of_the_nearest_object() -> None:
    ids = np.zeros((20, 30), np.uint16)
    cv2.circle(ids, (7, 8), 5, 300, -1)
    cv2.circle(ids, (22, 12), 6, 2, -1)
    mask = cv2.resize((ids > 0).astype(np.float32), (77, 51)) > 0.5
    assert np.array_equal(upsample_ids(mask, ids), label_mask(mask, ids))
    mask[-1, 0] = True  # far from any id
    assert upsample_ids(mask, ids)[-1, 0] == 300


def test_fast_resizing_averages_noise_away_like_area_averaging() -> None:
    ramp = np.linspace(80, 170, 854) + np.linspace(-20, 20, 480)[:, None]
    image = (ramp + np.random.default_rng(0).normal(0, 15, ramp.shape)).clip(0, 255).round().astype(np.uint8)
    area = cv2.resize(image, (100, 56), interpolation=cv2.INTER_AREA)
    assert (
        cv2.absdiff(resize_fast(image, (56, 100)), area).mean()
        < 1.5
        < cv2.absdiff(cv2.resize(image, (100, 56)), area).mean()
    )


@pytest.mark.parametrize("size", [(9, 16), (13, 22), (1, 1), (50, 7)])
def test_flow_is_averaged_like_area_interpolation(size: tuple[int, int]) -> None:
    flow = torch.randn(2, 36, 64, generator=torch.Generator().manual_seed(0))
    scale = torch.tensor([size[1] / 64, size[0] / 36])[:, None, None]
    torch.testing.assert_close(resize_flow(flow, size, "area"), scale * F.interpolate(flow[None], size, mode="area")[0])


def test_the_refiner_upsamples_like_bilinear_interpolation() -> None:
    cells = torch.randn(2, 3, 4, 6, generator=torch.Generator().manual_seed(0))
    torch.testing.assert_close(_upsampled(cells), F.interpolate(cells, scale_factor=8, mode="bilinear"))
