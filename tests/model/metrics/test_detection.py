"""Matching of boxes, on cases that can be counted by hand."""

import numpy as np

from model.metrics.detection import BoxCounts, match_detections


def counts(true, found, is_ignored=None):
    ignored = np.array(is_ignored or [False] * len(true), bool)
    return match_detections(np.reshape(true, (-1, 4)) * 1.0, ignored, np.reshape(found, (-1, 4)) * 1.0).counts()


def test_each_true_box_matches_once_at_the_thresholds_that_it_reaches():
    found = counts([[0, 0, 10, 10], [20, 0, 30, 10]], [[0, 0, 10, 6], [0, 0, 10, 4], [20, 0, 30, 4]])
    assert found == BoxCounts(2, 3, (2, 1, 0))
    assert (found.f1(), found.precision(), found.recall(), found.num_errors()) == (2 / 5, 1 / 3, 1 / 2, 3)


def test_a_crowd_is_no_miss_and_excuses_what_lies_in_it():
    found = [[1, 1, 5, 5], [10, 10, 14, 14], [60, 0, 70, 10]]
    assert counts([[0, 0, 50, 50]], found, [True]) == BoxCounts(0, 1, (0, 0, 0))


def test_empty_frames():
    assert (counts([], []).f1(), counts([], [0, 0, 5, 5]).f1(), counts([[0, 0, 5, 5]], []).f1()) == (1, 0, 0)
