from __future__ import annotations

import struct

import cv2
import numpy as np
import pytest
import torch
from hypothesis import example, given, settings
from hypothesis import strategies as st
from hypothesis.extra import numpy as hnp
from numpy.typing import NDArray

from model.optical_flow.dis import DisEstimator
from tasks.base.errors import DatasetError, InputError
from tasks.dataset.flow_codec import MAX_ERROR_PX, MAX_FLOW_PX, decode_flow, encode_flow, num_clamped_components
from tests.shared import DAVIS, shared_or_skip

Flow = NDArray[np.float32]

SIZES = st.tuples(st.just(2), st.integers(1, 40), st.integers(1, 40))
GRID_SIZES = st.tuples(st.just(2), st.integers(2, 20), st.integers(2, 20))


def check_round_trip(flow: Flow) -> None:
    stored = encode_flow(flow)
    decoded = decode_flow(stored)
    expected = np.clip(flow.astype(np.float64), -MAX_FLOW_PX, MAX_FLOW_PX)
    assert decoded.dtype == np.float32
    assert decoded.shape == flow.shape
    assert np.abs(decoded - expected).max() <= MAX_ERROR_PX
    # a component counts as clamped when rounding takes it beyond the range of int16
    num_beyond = np.count_nonzero(np.abs(flow.astype(np.float64)) > MAX_FLOW_PX + MAX_ERROR_PX)
    assert num_clamped_components(stored) == num_beyond


def stride_of(stored: bytes) -> int:
    """Read the stride as the module documents the header: 1 where flow is stored pixel by pixel."""
    return 1 if stored[4] == 1 else int.from_bytes(stored[20:24], "little")


def enlarged(grid: Flow, height: int, width: int) -> Flow:
    """Enlarge a grid [2, h, w] as DIS does."""
    flow = cv2.resize(np.ascontiguousarray(grid.transpose(1, 2, 0)), (width, height), interpolation=cv2.INTER_LINEAR)
    return np.ascontiguousarray(flow.transpose(2, 0, 1))


@pytest.mark.slow
@given(
    hnp.arrays(np.float32, SIZES, elements=st.floats(-600, 600, width=32))
    | hnp.arrays(np.float32, SIZES, elements=st.floats(allow_nan=False, allow_infinity=False, width=32))
)
@example(np.full((2, 1, 1), 5.3e36, np.float32))  # times 64 it is beyond float32
@example(np.pad(np.full((1, 1, 1), -3.4e38, np.float32), ((0, 1), (0, 3), (0, 3)), constant_values=1e31))
@settings(max_examples=120, deadline=None)
def test_any_flow_comes_back_within_half_a_step_and_clamped_components_are_counted(flow: Flow) -> None:
    check_round_trip(flow)


@given(
    hnp.arrays(np.float32, GRID_SIZES, elements=st.floats(-500, 500, width=32)),
    st.sampled_from([2, 4]),
    st.tuples(st.integers(0, 3), st.integers(0, 3)),
)
@settings(max_examples=60, deadline=None)
def test_enlarged_flow_comes_back_within_half_a_step(grid: Flow, stride: int, more: tuple[int, int]) -> None:
    height, width = (nodes * stride + min(odd, stride - 1) for nodes, odd in zip(grid.shape[1:], more, strict=True))
    check_round_trip(enlarged(grid, height, width))


@pytest.mark.parametrize(("preset", "stride"), [("ultrafast", 4), ("fast", 4), ("medium", 2)])
@pytest.mark.parametrize("size", [(480, 854), (240, 427), (101, 135)])
def test_flow_of_dis_is_stored_as_its_grid(preset: str, stride: int, size: tuple[int, int]) -> None:
    noise = np.random.default_rng(0).integers(0, 255, (size[0] + 6, size[1] + 6, 3), dtype=np.uint8)
    texture = torch.from_numpy(cv2.GaussianBlur(noise, (0, 0), 2)).permute(2, 0, 1)
    estimator = DisEstimator(preset)
    first, second = (estimator.encode(crop) for crop in (texture[:, 2:-4, 3:-3], texture[:, 3:-3, 1:-5]))
    flow = estimator.flow([(first, second)])[0].numpy()
    assert stride_of(encode_flow(flow)) == stride
    check_round_trip(flow)


@pytest.mark.parametrize("change", ["one pixel is off the grid", "part of the grid is out of range"])
def test_flow_that_no_grid_explains_is_stored_by_pixel(change: str) -> None:
    grid = np.random.default_rng(0).uniform(-30, 30, (2, 20, 30)).astype(np.float32)
    assert stride_of(encode_flow(enlarged(grid, 40, 60))) == 2
    grid[0, 4:7, 5:8] = 700 if "range" in change else 0
    flow = enlarged(grid, 40, 60)
    flow[1, 33, 44] += 0.1 if "pixel" in change else 0
    assert stride_of(encode_flow(flow)) == 1
    assert (num_clamped_components(encode_flow(flow)) > 0) == ("range" in change)
    check_round_trip(flow)


def test_real_flow_takes_a_thirtieth_of_its_size_and_a_thirteenth_by_pixel() -> None:
    folder = shared_or_skip(DAVIS / "JPEGImages" / "480p" / "blackswan")
    first, second = (cv2.imread(str(path), cv2.IMREAD_GRAYSCALE) for path in sorted(folder.glob("*.jpg"))[:2])
    estimated = cv2.DISOpticalFlow_create(cv2.DISOPTICAL_FLOW_PRESET_MEDIUM).calc(first, second, None)
    flow = np.ascontiguousarray(estimated.transpose(2, 0, 1))
    assert flow.nbytes / len(encode_flow(flow)) > 30  # 3279 kB to 95 kB
    flow[0, 240] += 0.1  # a row that no grid explains
    check_round_trip(flow)
    assert flow.nbytes / len(encode_flow(flow)) > 13  # to 250 kB


@pytest.mark.parametrize(
    ("flow", "message"),
    [
        (np.zeros((2, 4, 4), np.float64), r"expected float32 \[2, H, W\]"),
        (np.zeros((4, 4, 2), np.float32), r"expected float32 \[2, H, W\]"),
        (np.zeros((2, 0, 4), np.float32), r"expected float32 \[2, H, W\]"),
        (np.zeros((2, 4), np.float32), r"expected float32 \[2, H, W\]"),
        (np.full((2, 3, 3), np.nan, np.float32), "contains NaN or infinity"),
        (np.full((2, 3, 3), -np.inf, np.float32), "contains NaN or infinity"),
    ],
)
def test_unusable_flow_is_an_input_error(flow: Flow, message: str) -> None:
    with pytest.raises(InputError, match=message):
        encode_flow(flow)


GOOD = encode_flow(np.random.default_rng(0).normal(0, 9, (2, 4, 5)).astype(np.float32))
GRID = encode_flow(np.ones((2, 20, 30), np.float32))
assert (stride_of(GOOD), stride_of(GRID)) == (1, 4)


@pytest.mark.parametrize(
    ("data", "message"),
    [
        (b"GWMF", "less than its header"),
        (b"PIEH" + GOOD[4:], "starts with b'PIEH'"),
        (GOOD[:4] + struct.pack("<H", 9) + GOOD[6:], "version 9"),
        (GOOD[:8] + struct.pack("<II", 0, 5) + GOOD[16:], "header is damaged"),
        (GOOD[:8] + struct.pack("<II", 1 << 31, 1 << 31) + GOOD[16:], "header is damaged"),
        (GOOD[:20], "damaged"),
        (GOOD[:-4], "damaged"),
        (GOOD[:8] + struct.pack("<II", 9, 5) + GOOD[16:], "holds 80 bytes|damaged"),
        (GRID[:22], "every 0 px: its header is damaged"),
        (GRID[:20] + struct.pack("<I", 0) + GRID[24:], "every 0 px: its header is damaged"),
        (GRID[:20] + struct.pack("<I", 11) + GRID[24:], "every 11 px: its header is damaged"),
        (GRID[:20] + struct.pack("<I", 2) + GRID[24:], "holds 280 bytes|damaged"),
    ],
)
def test_damaged_bytes_are_a_dataset_error(data: bytes, message: str) -> None:
    with pytest.raises(DatasetError, match=message):
        decode_flow(data)
