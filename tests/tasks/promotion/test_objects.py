"""Object F1 on discs whose truth is known: what a model gains and loses against its teacher."""

import cv2
import numpy as np
import pytest

from model.video.footage import Footage
from tasks.promotion.objects import ObjectScoring
from tasks.training.detector.motion import WindowMotion

SIZE = (144, 256)
FRAMES = range(20)
UPPER, LOWER, LARGE, SMALL, PARKED, STONE = range(1, 7)
DISCS = {  # column, row, radius, and speed in columns per frame
    UPPER: (30, 25, 12, 3),
    LOWER: (48, 45, 12, 1),  # it is overtaken
    LARGE: (60, 110, 18, 2),
    SMALL: (170, 20, 5, 2),
    PARKED: (125, 105, 9, 0),
    STONE: (230, 120, 8, 0),
}


def truth_at(frame):
    ids = np.zeros(SIZE, np.uint16)
    for number, (column, row, radius, speed) in DISCS.items():
        cv2.circle(ids, (column + speed * frame, row), radius, (number,), -1)
    return ids


def model(*objects):
    """Return ids in which each argument is one object, given as the discs that it covers."""
    table = np.zeros(len(DISCS) + 1, np.uint16)
    for number, discs in enumerate(objects, 1):
        table[np.ravel(discs)] = number
    return {frame: table[truth_at(frame)] for frame in FRAMES[1::2]}


TEACHER = model((UPPER, LOWER), LARGE)


@pytest.fixture(scope="module")
def scoring():
    yard = cv2.resize(np.random.default_rng(0).integers(40, 110, (18, 32, 3), np.uint8), SIZE[::-1])
    images = [np.where(truth_at(frame)[..., None] > 0, np.uint8([240, 80, 40]), yard) for frame in FRAMES]
    return ObjectScoring(WindowMotion(Footage(images, 10.0, SIZE[0] * SIZE[1]), [15, 17, 19]), TEACHER)


def halved(ids):
    return {
        frame: each + (each == 2) * (np.arange(SIZE[0])[:, None] > 110) * np.uint16(9) for frame, each in ids.items()
    }


def f1(true, objects, boxes):
    """For these counts in each of the three scored frames."""
    return (2 * 3 * true + 8) / (3 * (objects + boxes) + 8)


@pytest.mark.parametrize(
    ("challenger", "own", "teachers"),
    [
        (TEACHER, 1, 1),
        (model(UPPER, LOWER, LARGE), 1, f1(2, 3, 2)),
        (model((UPPER, LOWER), LARGE, SMALL), 1, f1(2, 3, 2)),
        (model((UPPER, LOWER), LARGE, PARKED), f1(2, 2, 2.5), 1),
        (model((UPPER, LOWER), LARGE, STONE), f1(2, 2, 3), 1),
        (halved(TEACHER), f1(2, 2, 3), 1),
        (model(LARGE), f1(1, 2, 1), 1),
    ],
    ids=["same", "parts a group", "finds a small one", "one at rest nearby", "clutter", "splits one", "misses one"],
)
def test_object_f1_of_a_challenger_and_of_its_teacher(scoring, challenger, own, teachers):
    assert [each.f1 for each in scoring.scores(challenger, TEACHER)] == pytest.approx([own, teachers])
    assert [each.f1 for each in scoring.scores(TEACHER, challenger)] == pytest.approx([teachers, own])


def test_clutter_lowers_the_precision_and_a_miss_the_recall(scoring):
    cluttered, blind = scoring.scores(model((UPPER, LOWER), LARGE, STONE), model(LARGE))
    assert (cluttered.precision, cluttered.recall, cluttered.num_clutter) == pytest.approx((2 / 3, 1, 3))
    assert (blind.precision, blind.recall, blind.num_clutter) == pytest.approx((1, 1 / 2, 0))


def test_a_split_object_is_no_clutter(scoring):
    split, whole = scoring.scores(halved(TEACHER), TEACHER)
    assert (split.num_split, split.num_clutter, whole.num_split) == (3, 0, 0)


def test_an_object_in_many_pieces_counts_as_one_false_box(scoring):
    bands = np.arange(SIZE[0], dtype=np.uint16)[:, None] // 16
    sliced = {frame: each + (each == 2) * bands for frame, each in TEACHER.items()}
    own, _ = scoring.scores(sliced, TEACHER)
    assert own.num_boxes >= 3 * 4
    assert own.precision == pytest.approx(2 / 3)


@pytest.mark.parametrize(("width_px", "num_split"), [(40, 0), (20, 3)], ids=["two of a kind", "halves"])
def test_parts_as_large_as_their_neighbours_may_be_a_group(scoring, width_px, num_split):
    teacher = np.zeros(SIZE, np.uint16)
    for number in range(3):
        teacher[72:82, 130 + 25 * number :][:, :20] = number + 1
    teacher[72:82, 210 : 210 + width_px] = 4
    parted = teacher + (teacher == 4) * (np.arange(SIZE[1]) >= 210 + width_px // 2).astype(np.uint16)
    teacher, parted = (dict.fromkeys(TEACHER, each) for each in (teacher, parted))
    own, teachers = ObjectScoring(scoring._motion, teacher).scores(parted, teacher)
    assert (own.num_split, own.num_clutter, teachers.f1) == (num_split, 0, 1)


def test_the_change_around_a_tiny_object_decides_its_size_and_not_the_teacher(scoring):
    full = model(SMALL)
    tight = {frame: cv2.erode(ids, np.ones((5, 5), np.uint8)) for frame, ids in full.items()}
    own, teachers = ObjectScoring(scoring._motion, tight).scores(full, tight)
    assert own.recall == 1
    assert 0 < teachers.recall < 0.7
