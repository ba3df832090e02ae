import numpy as np
import pytest

from model.masks.shapes import iou
from tasks.review.local_edits import LabelFreeClicks
from tasks.review.propagation import propagate_edit
from tasks.review.session.worker import FrameStore

NUM_FRAMES = 6
SIDE = 24


def place(frame):
    """Rows and columns of a square that moves to the right."""
    return np.s_[36 : 36 + SIDE, 20 + 4 * frame : 20 + 4 * frame + SIDE]


@pytest.fixture(scope="module")
def frames():
    random = np.random.default_rng(0)
    ground = np.repeat(np.repeat(random.integers(60, 120, (24, 40, 3)), 4, 0), 4, 1).astype(np.uint8)
    own = np.repeat(np.repeat(random.integers(214, 220, (6, 6, 3)), 4, 0), 4, 1).astype(np.uint8)
    pictures = []
    for frame in range(NUM_FRAMES):
        pictures.append(ground.copy())
        pictures[-1][place(frame)] = own
    return pictures


def test_a_click_changes_what_lies_under_it_and_nothing_of_other_objects(frames):
    marked = np.zeros(frames[0].shape[:2], np.uint8)
    marked[place(2)] = 3
    assert not LabelFreeClicks().region(frames[2], marked, (40, 48), 3).any()  # it is object 3 already
    taken = LabelFreeClicks().region(frames[2], marked, (40, 48), 0)
    assert taken[48, 40]
    assert not taken[marked == 0].any()
    given = LabelFreeClicks().region(frames[2], marked, (70, 48), 1)
    assert given[48, 70]
    assert not given[marked == 3].any()


def test_a_change_reaches_the_other_frames_but_not_those_that_are_confirmed(frames):
    ids = [np.zeros(frame.shape[:2], np.uint8) for frame in frames]
    square = np.zeros(ids[0].shape, bool)
    square[place(2)] = True
    store = FrameStore()
    for frame in frames:
        store.append(frame)
    found = dict(propagate_edit(store.read, len(store), 2, square, 1, ids.__getitem__))
    assert sorted(found) == [0, 1, 3, 4, 5]
    for frame, mask in found.items():
        truth = np.zeros_like(square)
        truth[place(frame)] = True
        assert iou(mask, truth) > 0.7
    assert sorted(dict(propagate_edit(store.read, len(store), 2, square, 1, ids.__getitem__, locked=[4]))) == [0, 1, 3]
