"""Label-free clicks on real images, with the default features (88 MB, downloaded once)."""

import cv2
import numpy as np
import pytest

from benchmarks.clicks import deepest
from model.masks.shapes import iou
from tasks.review.local_edits import LabelFreeClicks
from tests.shared import SHARED, shared_or_skip
from tests.tasks.support.two_squares import pictures

pytestmark = [pytest.mark.shared, pytest.mark.slow]


@pytest.fixture
def bear(pretrained_weights):
    picture, mask = (
        cv2.imread(str(shared_or_skip(SHARED / f"data/davis16_train/{kind}/480p/bear/00010.{ending}")))
        for kind, ending in (("JPEGImages", "jpg"), ("Annotations", "png"))
    )
    return picture[..., ::-1], mask[..., 0] > 127


def test_a_click_marks_a_whole_thing_that_was_missing(bear):
    picture, truth = bear
    found = LabelFreeClicks().region(picture, np.zeros(truth.shape, np.uint8), deepest(truth), 1)
    assert iou(found, truth) > 0.6


def test_a_click_marks_the_whole_of_a_flat_coloured_shape(pretrained_weights):
    (picture,), (red,), (blue,) = pictures(1)
    found = LabelFreeClicks().region(picture, red.astype(np.uint8), deepest(blue), 2)
    assert iou(found, blue) > 0.85


def test_a_click_takes_away_what_is_too_much_and_leaves_the_rest(bear):
    picture, truth = bear
    marked = truth.astype(np.uint8)
    stone = np.zeros_like(truth)
    stone[20:120, 40:200] = True
    marked[stone] = 1
    taken = LabelFreeClicks().region(picture, marked, deepest(stone), 0)
    assert np.array_equal(taken, stone)
    wide = cv2.dilate(truth.astype(np.uint8), np.ones((41, 41), np.uint8))
    beside = deepest((wide > 0) & ~truth)
    taken = LabelFreeClicks().region(picture, wide, beside, 0)
    assert taken[beside[::-1]]
    assert (taken & truth).sum() < 0.1 * truth.sum()
