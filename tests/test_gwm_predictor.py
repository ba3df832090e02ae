"""``gwm.Predictor``: arrays in and out, with the masks that ``gwm.segment`` writes."""

from __future__ import annotations

import pickle

import numpy as np
import pytest

import gwm
from tests.model.video.test_stills import animal_at, iou

FRAMES, TRUTH = animal_at([(40 + 50 * step, 70) for step in range(4)])


@pytest.mark.slow
def test_predictions_lie_on_the_object_and_equal_the_files(tmp_path, monkeypatch):
    predictor = pickle.loads(pickle.dumps(gwm.Predictor.from_pretrained("quick")))
    monkeypatch.setattr("tasks.prediction.spec.PredictorSpec.load", None)  # loading again would fail
    monkeypatch.chdir(tmp_path)
    buffer = np.empty_like(FRAMES[0])
    reused = (np.copyto(buffer, frame) or buffer for frame in FRAMES)  # as cv2.VideoCapture.read can
    found = list(predictor.predict(reused, fps=2))
    assert not list(tmp_path.iterdir())
    assert [each.index for each in found] == [0, 1, 2, 3]
    assert iou(np.stack([each.mask for each in found]), TRUTH).min() > 0.75
    for step, each in enumerate(found):
        assert list(each.boxes.values()) == [pytest.approx((24 + 50 * step, 59, 33, 23), abs=4)]
        assert each.confidence.keys() == each.boxes.keys() == set(np.unique(each.ids)[1:])
    clip = predictor.segment(FRAMES, fps=2)
    assert np.array_equal(clip.masks, [each.mask for each in found])
    assert {each.id: each.box(each.frames[0]) for each in clip.objects}.items() <= {
        item for each in found for item in each.boxes.items()
    }


@pytest.mark.slow
def test_what_a_limit_removes_is_logged(caplog):
    found = list(gwm.Predictor.from_pretrained(quick=True).predict(FRAMES, min_size=0.5))
    assert not any(each.mask.any() or each.boxes for each in found)
    assert "--min-size 0.5 removed" in caplog.text


@pytest.mark.parametrize(
    ("call", "message"),
    [
        (lambda: gwm.Predictor.from_pretrained(None), "name=None: expected default, quick, realtime, models:/"),
        (lambda: gwm.Predictor.from_pretrained(resting="no"), "resting='no': expected True or False"),
        (lambda: gwm.Predictor.from_pretrained().predict("a.mp4"), "pass a path to segment instead"),
        (lambda: gwm.Predictor.from_pretrained().predict(FRAMES, fps=0), "expected frames per second"),
    ],
)
def test_bad_arguments_are_refused_at_the_call(call, message):
    with pytest.raises(gwm.InputError, match=message):
        call()
