"""Which tracks become labels, and which threshold is chosen, on boxes whose motion is known."""

from __future__ import annotations

import numpy as np
import pytest

from model.video.detection import BoxTrack
from tasks.training.detector import calibration, tracks

COUNT = 20
SIZE = (100, 300)
STILL = [np.zeros(2)] * COUNT


def path(left, top=40, side=10, speed=0.0, sway=0.0):
    lefts = left + speed * np.arange(COUNT) + sway * np.sin(np.arange(COUNT))
    return {frame: np.array([x, top, x + side, top + side], float) for frame, x in enumerate(lefts)}


def ids_of(*paths):
    ids = np.zeros((COUNT, *SIZE), np.uint16)
    for number, boxes in enumerate(paths, 1):
        for frame, box in boxes.items():
            ids[frame][tracks.window_of(box)] = number
    return list(ids)


def test_travel_is_measured_against_the_scene_and_excludes_growth():
    assert tracks.travel_px(path(10, speed=2), STILL) == pytest.approx(2 * 16.5)
    assert tracks.travel_px(path(10, speed=2), [np.array([2.0, 0])] * COUNT) == 0
    assert tracks.travel_px({frame: np.array([10.0, 10, 20 + frame, 20]) for frame in range(COUNT)}, STILL) == 0


def verified(*paths):
    ids = ids_of(*paths)
    return [len(tracks.verified_frames(track, ids, STILL)) for track in tracks.tracks_in(ids)]


def test_a_track_of_the_teacher_must_last_and_among_others_travel():
    assert verified(path(10), dict(list(path(50, speed=2).items())[:5])) == [COUNT, 0]
    assert verified(path(10, speed=0.3), path(20, speed=0.3)) == [0, 0]
    assert verified(path(10, speed=1), path(20, speed=1)) == [COUNT, COUNT]


def test_frames_around_a_merge_are_no_labels():
    merging = path(10, side=20, speed=1)
    for frame in range(10, COUNT):
        merging[frame][2] += 40
    ids = ids_of(merging)
    frames = tracks.verified_frames(tracks.tracks_in(ids)[0], ids, STILL)
    assert {0, COUNT - 1} <= frames
    assert not {9, 10} & frames


@pytest.mark.parametrize(
    ("boxes", "score", "changes", "kind"),
    [
        pytest.param(path(11, speed=1), 0.3, True, "known", id="the teacher's"),
        pytest.param(path(200, speed=2), 0.6, True, "object", id="missed by the teacher"),
        pytest.param(path(200, speed=2), 0.35, True, "unknown", id="unsure"),
        pytest.param(path(200, speed=2), 0.6, False, "clutter", id="parallax"),
        pytest.param(path(200, sway=3), 0.9, True, "clutter", id="plant"),
        pytest.param(path(200, side=3, speed=2), 0.9, True, "clutter", id="speck"),
        pytest.param(path(20, top=55), 0.9, False, "unknown", id="at rest beside an object"),
    ],
)
def test_motion_judges_a_track_of_the_detector(boxes, score, changes, kind):
    teacher = tracks.tracks_in(ids_of(path(10, speed=1)))
    found = BoxTrack(boxes, score)
    is_near = tracks.near_objects(teacher, [found], SIZE, COUNT)
    facts = {"shifts": STILL, "is_near": is_near, "changes": lambda _: changes, "min_size_px": 5.0}
    assert tracks.kind_of(found, teacher=list(map(tracks.box_path, teacher)), **facts) == kind


def test_a_queue_extends_the_place_where_objects_may_rest():
    teacher = tracks.tracks_in(ids_of(path(10, speed=1)))
    queue = [BoxTrack(path(left), 0.5) for left in range(45, 150, 15)]
    assert tracks.near_objects(teacher, queue, SIZE, COUNT)[45, 140]
    assert not tracks.near_objects(teacher, queue[:2] + queue[4:], SIZE, COUNT)[45, 140]


@pytest.mark.parametrize(
    ("object_score", "clutter_score", "threshold"), [(0.8, 0.2, 0.425), (0.8, 0.51, 0.55), (0.31, 0.2, 0.275)]
)
def test_the_threshold_parts_objects_from_clutter(object_score, clutter_score, threshold):
    judged = [(BoxTrack(path(10), object_score), "known"), (BoxTrack(path(90), clutter_score), "clutter")]
    scores = calibration.window_scores(judged, [path(10)], range(15, COUNT))
    assert calibration.choose_threshold([scores]) == pytest.approx(threshold)


def test_a_detector_holds_on_new_cameras_only_if_several_of_them_show_it():
    known = (BoxTrack(path(10), 0.8), "known")
    further, clutter = ((BoxTrack(path(90), 0.8), kind) for kind in ("object", "clutter"))
    same, better, blind = (
        calibration.window_scores(each, [path(10)], range(COUNT)) for each in ([known], [known, further], [])
    )
    clean, marked = (calibration.window_scores(each, [], range(COUNT)) for each in ([], [clutter]))
    assert calibration.matches_teacher([same] * 5, 0.4)
    assert calibration.matches_teacher([better] * 4 + [same, clean], 0.4)
    assert not calibration.matches_teacher([better] * 4 + [clean] * 9, 0.4)
    assert not calibration.matches_teacher([better] * 4 + [blind], 0.4)
    assert not calibration.matches_teacher([better] * 5 + [marked], 0.4)
