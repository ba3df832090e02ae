"""Pictures in cases that one can check by hand."""

from __future__ import annotations

import cv2
import numpy as np
import pytest

from tasks.base.errors import InputError
from tasks.visualisation.pictures import (
    FOREGROUND_COLOUR,
    contact_sheet,
    flow_picture,
    flow_wheel,
    mask_picture,
    object_colour,
    objects_overlay,
    overlay,
    resized,
    segments_picture,
)


@pytest.fixture
def frame() -> np.ndarray:
    return np.random.default_rng(3).integers(0, 256, (48, 64, 3), dtype=np.uint8)


def test_flow_is_coloured_by_direction_and_length() -> None:
    flow = np.zeros((2, 1, 6), dtype=np.float32)
    flow[0, 0, 1] = 1
    flow[1, 0, 2] = 1
    flow[0, 0, 3] = -1
    flow[1, 0, 4] = -1
    flow[0, 0, 5] = np.nan
    still, right, down, left, up, unknown = flow_picture(flow)[0].tolist()
    assert still == unknown == [255, 255, 255]
    assert (right, left) == ([255, 0, 0], [0, 255, 255])
    assert np.abs(np.subtract([down, up], [[128, 255, 0], [128, 0, 255]])).max() <= 1
    assert flow_picture(flow, max_px=4)[0, 1].tolist() == [255, 191, 191]
    assert flow_picture(flow, max_px=0.5)[0, 1].tolist() == right
    wheel = flow_wheel(21)
    assert wheel[0, 0].tolist() == wheel[10, 10].tolist() == [255, 255, 255]
    assert wheel[10, 20, 0] == 255  # right is red
    assert wheel[10, 20, 1] < 30


def test_overlay_fills_inside_draws_outline_and_leaves_the_rest(frame: np.ndarray) -> None:
    mask = np.zeros(frame.shape[:2], dtype=bool)
    mask[10:30, 20:50] = True
    picture = overlay(frame, mask, opacity=0.5)
    assert np.array_equal(picture[~mask], frame[~mask])
    assert (picture[10, 20:50] == FOREGROUND_COLOUR).all()
    inner = picture[20, 35].astype(int)
    assert np.abs(inner - (frame[20, 35].astype(int) + FOREGROUND_COLOUR) / 2).max() <= 1
    assert np.array_equal(overlay(frame, mask.astype(np.uint8) * 255, opacity=0.5), picture)
    assert not (overlay(frame, ~np.zeros_like(mask))[0] == FOREGROUND_COLOUR).all()  # none along the picture's border
    assert np.array_equal(overlay(frame, np.zeros_like(mask)), frame)


def test_each_object_has_its_colour_and_its_number(frame: np.ndarray) -> None:
    ids = np.zeros(frame.shape[:2], np.uint8)
    ids[4:44, 2:30] = 1
    ids[4:44, 34:62] = 3
    picture = objects_overlay(frame, ids, numbered=False)
    assert np.array_equal(picture[ids < 2], overlay(frame, ids == 1)[ids < 2])
    assert picture[4, 50].tolist() == list(object_colour(3))
    assert len({object_colour(number) for number in range(1, 21)}) == 20
    written = np.argwhere((objects_overlay(frame, ids, numbered=True) != picture).any(-1))
    assert len(written) > 20
    assert {int(ids[row, column]) for row, column in written} == {1, 3}
    assert np.array_equal(objects_overlay(frame, np.zeros_like(ids), numbered=True), frame)


@pytest.mark.parametrize(("count", "min_distance"), [(12, 40), (20, 30)])
def test_no_two_objects_have_similar_colours(count: int, min_distance: float) -> None:
    colours = np.array([[object_colour(number + 1) for number in range(count)]], np.float32)
    lab = cv2.cvtColor(colours / 255, cv2.COLOR_RGB2Lab)[0]
    assert np.linalg.norm(lab[:, None] - lab, axis=2)[np.triu_indices(count, 1)].min() > min_distance


def test_segments_are_blended_by_probability(frame: np.ndarray) -> None:
    probabilities = np.zeros((3, 2, 2), dtype=np.float32)
    probabilities[0, 0] = probabilities[2, 1] = 1
    probabilities[:, 1, 1] = (0.5, 0.5, 0)
    picture = segments_picture(probabilities, frame=np.zeros((2, 2, 3), np.uint8))
    assert picture[:, 0].tolist() == [[0, 91, 142], [0, 126, 92]]  # 0.8 of (0, 114, 178) and (0, 158, 115)
    assert picture[1, 1].tolist() == [92, 109, 71]  # half way from the first colour to (230, 159, 0)
    assert segments_picture(np.full((12, 12, 16), 1 / 12, np.float32), frame=frame).shape == frame.shape


def test_masks_and_sheets(frame: np.ndarray) -> None:
    assert mask_picture(np.array([[0, 7]]))[0].tolist() == [[0, 0, 0], [255, 255, 255]]
    sheet = contact_sheet([[frame, frame], [frame]], height=24)
    assert sheet.shape == (24 + 4 + 24, 32 + 4 + 32, 3)
    assert np.array_equal(sheet[:24, :32], resized(frame, height=24))
    assert (sheet[:, 32:36] == 255).all()
    assert (sheet[28:, 33:] == 255).all()
    for empty in ([], [[]]):
        with pytest.raises(InputError, match="at least one"):
            contact_sheet(empty, height=24)
