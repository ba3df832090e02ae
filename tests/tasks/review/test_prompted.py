"""Clicks as SAM 2 prompts: how they apply, their keyframes, and real footage with ground truth."""

import json
import shutil
from unittest.mock import patch

import cv2
import numpy as np
import pytest
from PIL import Image

from benchmarks.clicks import deepest
from model.masks.propagation import Keyframe, interpolate_mask, update_keyframe
from model.masks.regions import PackedRegion
from model.sam2.embedding import Embedding
from tasks.review.corrections import (
    Confirm,
    Effect,
    Prompt,
    Stroke,
    apply_corrections,
    corrections_json,
    edits_to_propagate,
    new_id,
    read_corrections,
)
from tasks.review.propagation import choose_keyframes, shot_around
from tasks.review.session.open_clip import OpenClip
from tasks.weights.features import load_sam2
from tests.shared import SHARED, shared_or_skip
from tests.tasks.review.test_session import wait
from tests.tasks.support.moving_square import overlap
from tests.tasks.support.two_squares import pictures, segmented


def prompt(frame, x=0, number=1, *, merges=False):
    return Prompt(id=new_id(), frame=frame, x=x, y=0, object=number, adds=True, merges=merges)


def write_ids(folder, frames):
    """Replace the predicted id maps of a result."""
    for frame, ids in enumerate(frames):
        picture = Image.fromarray(ids.astype(np.uint8))
        picture.putpalette(list(range(256)) * 3)
        picture.save(folder / f"objects/{frame:05d}.png")


def after(found, *steps):
    """The only row of frame 0 after corrections, each with its pixels there."""
    ids = np.array([list(map(int, found))], np.uint8)
    effects = {
        done.id: Effect(regions={0: PackedRegion.of(np.array([list(row)]) == "x")}, predicted_ids=ids)
        for done, row in steps
    }
    return "".join(map(str, apply_corrections(ids, 0, [done for done, _ in steps], effects)[0]))


def test_a_prompt_replaces_a_mask_but_not_strokes_or_locked_frames():
    assert after("111022", (prompt(3), ".xxx..")) == "011122"
    assert after("111022", (Confirm(id=new_id(), frame=0), "."), (prompt(3), ".xxx..")) == "111022"
    erased = Stroke(id=new_id(), frame=0, points=[(2, 0)], radius=1, object=0), "..x..."
    assert after("111022", erased, (prompt(3), ".xxx..")) == "010122"
    assert after("111022", erased, (prompt(0, x=3), ".xxx..")) == "010122"
    assert after("111022", erased, (prompt(0, x=2), ".xxx..")) == "011122"


def test_a_merging_click_removes_nothing():
    for frame in (0, 3):
        assert after("110022", (prompt(frame, merges=True), ".xxx..")) == "111122"


def test_only_the_last_of_consecutive_prompts_is_propagated():
    clicks = [prompt(1), prompt(1), prompt(1, number=2), prompt(4, number=2)]
    assert edits_to_propagate(clicks) == clicks[1:]
    clicks = [prompt(1), prompt(1, merges=True)]  # merging cannot propagate what the first click removed
    assert edits_to_propagate(clicks) == clicks


def test_a_file_has_the_newer_format_only_where_it_needs_it():
    for done, number in ((Confirm(id=new_id(), frame=0), 1), (prompt(2), 2), (prompt(2, merges=True), 3)):
        data = corrections_json([done], "masks")
        assert json.loads(data)["format"] == number
        assert (b"merges" in data) == (number == 3)
        assert read_corrections(data, "file") == ((done,), "masks")


def test_keyframes_lie_between_those_of_earlier_clicks():
    assert choose_keyframes(0, 16, 4, (), ()) == [4, 8, 12, 16]
    assert choose_keyframes(0, 16, 4, (0, 4, 8, 12, 16), ()) == [2, 6, 10, 16]
    assert choose_keyframes(16, 0, 4, (), (7, 30)) == [12, 7, 4, 0]
    assert choose_keyframes(3, 0, 1, (), ()) == [2, 1, 0]
    assert choose_keyframes(5, 5, 1, (), ()) == []


def test_a_shot_ends_at_cuts_but_not_where_a_long_one_was_divided():
    def picture(frame):
        return np.full((36, 64, 3), frame + 100 * (10 <= frame < 30), np.uint8)

    assert [shot_around(frame, 40, (10, 20, 30), picture) for frame in (9, 10, 25, 30)] == [
        range(10),
        range(10, 30),
        range(10, 30),
        range(30, 40),
    ]


def test_interpolation_follows_the_object():
    frames, _, blue = pictures(13)
    nothing = np.zeros_like(blue[0])
    keys = [Keyframe(at, frames[at], blue[at], nothing) for at in (0, 12)]
    assert overlap(blue[0], blue[6]) < 0.7
    assert overlap(interpolate_mask(keys, 6, frames[6], nothing, 0.1), blue[6]) > 0.9


def test_an_earlier_keyframe_keeps_its_mask_and_gains_the_changes():
    frames, red, blue = pictures(7)
    keys = [Keyframe(at, frames[at], blue[at], np.zeros_like(blue[0])) for at in (0, 6)]
    assert overlap(update_keyframe(keys, 3, frames[3], red[3]), red[3] | blue[3]) > 0.9


def test_sam2_is_not_downloaded_when_disabled(monkeypatch):
    monkeypatch.setattr("tasks.weights.features.fetch_weights", lambda *_, **__: pytest.fail("downloaded"))
    monkeypatch.setenv("GWM_FEATURES", "auto")
    monkeypatch.setenv("GWM_CLICKS", "label-free")
    assert load_sam2() is None


@pytest.mark.slow
@pytest.mark.shared
class TestBear:
    NUM_FRAMES = 7

    @pytest.fixture(autouse=True)
    def _bear(self, tmp_path, sam2_weights, monkeypatch):
        monkeypatch.setattr("tasks.review.propagation._NUM_KEYFRAMES", 2)
        frames, masks = (
            sorted(shared_or_skip(SHARED / f"data/davis16_train/{kind}/480p/bear").iterdir())[: self.NUM_FRAMES]
            for kind in ("JPEGImages", "Annotations")
        )
        (tmp_path / "bear").mkdir()
        self.files = [shutil.copy(file, tmp_path / "bear") for file in frames]
        self.truth = np.stack([cv2.imread(str(file), cv2.IMREAD_GRAYSCALE) > 127 for file in masks])
        self.folder = segmented([tmp_path / "bear"], tmp_path / "out") / "bear"

    def opened(self, found):
        write_ids(self.folder, found)
        return OpenClip(self.folder)

    def clicked(self, opened, region, target=None):
        opened.click(3, deepest(region), target, cv2.imread(self.files[3], cv2.IMREAD_COLOR_RGB))
        wait(lambda: not opened.worker.is_busy)
        opened.worker.close_when_idle()
        assert opened.worker.error == ""
        again = OpenClip(self.folder).clip
        return np.stack([again.ids(frame) for frame in range(self.NUM_FRAMES)])

    def test_a_missing_thing_is_marked_in_all_frames_and_a_click_on_it_takes_it_away(self):
        opened = self.opened(np.zeros_like(self.truth))
        assert overlap(self.clicked(opened, self.truth[3]) > 0, self.truth) > 0.9
        assert self.clicked(opened, self.truth[3]).astype(bool).sum() < 0.01 * self.truth.sum()

    @pytest.mark.minutes
    def test_a_shadow_goes_but_other_objects_and_confirmed_frames_stay(self, monkeypatch):
        monkeypatch.setattr("tasks.review.session.worker._MAX_SIDE", 500)  # smaller than the masks, as for 1080p
        found = (self.truth | np.roll(self.truth, 40, axis=1)).astype(np.uint8)
        found[:, 200:230, 250:280] = 7
        opened = self.opened(found)
        opened.correct({"do": "confirm", "frame": 6})
        ids = self.clicked(opened, (found[3] == 1) & ~self.truth[3])
        assert overlap(found > 0, self.truth) < 0.82
        assert overlap(ids[:4] > 0, self.truth[:4]) > 0.92
        assert np.array_equal(ids[6], found[6])
        assert np.array_equal(ids == 7, found == 7)
        assert opened.clip.undo()
        assert np.array_equal(opened.clip.ids(1), found[1])

    def test_prefetching_computes_one_embedding_per_call_and_changes_nothing(self):
        found = self.truth.copy()
        found[:, 300:] = False
        opened = self.opened(found)
        picture = cv2.imread(self.files[3], cv2.IMREAD_COLOR_RGB)
        rows, columns = np.nonzero(self.truth[3, 350:])
        point = (int(columns[20]), 350 + int(rows[20]))
        views = []
        with patch.object(Embedding, "of", wraps=Embedding.of) as looked:
            for _ in range(4):
                views.append((opened.prefetch_click(3, point, None, picture), looked.call_count))
        opened.worker.stop()
        assert views[0] == (False, 1)
        assert views[-1] == views[-2] == (True, looked.call_count)
        assert opened.clip.corrections == ()

    @pytest.mark.minutes
    def test_missing_legs_become_part_of_the_object(self):
        found = self.truth.copy()
        found[:, 330:] = False
        found[2:, 150:160, 120:200] = True  # a part that SAM 2 would not include, far from the click
        ids = self.clicked(self.opened(found), self.truth[3] & ~found[3])
        assert (ids[found] == 1).all()
        assert set(np.unique(ids)) == {0, 1}
        assert overlap(ids[:, 330:] > 0, self.truth[:, 330:]) > 0.7


@pytest.mark.minutes(cpu=2)
@pytest.mark.shared
def test_a_ball_near_two_kittens_becomes_an_object_and_a_tail_joins_them(tmp_path, sam2_weights, monkeypatch):
    monkeypatch.setattr("tasks.review.propagation._NUM_KEYFRAMES", 1)
    video = cv2.VideoCapture(str(shared_or_skip(SHARED / "data/footage/two_kittens_box_over_ball.mp4")))
    frames = [video.read()[1] for _ in range(2)]
    (tmp_path / "kittens").mkdir()
    folder = tmp_path / "out/kittens"
    kittens = np.zeros(frames[0].shape[:2], np.uint8)
    left = [(114, 185), (112, 130), (160, 90), (175, 52), (222, 44), (228, 100), (205, 140), (220, 185)]
    right = [(282, 85), (300, 38), (360, 85), (420, 120), (440, 150), (330, 165), (300, 130)]
    cv2.fillPoly(kittens, [np.array(left), np.array(right)], 1)
    for index, frame in enumerate(frames):
        cv2.imwrite(str(tmp_path / f"kittens/{index}.png"), frame)
    segmented([tmp_path / "kittens"], folder.parent)
    write_ids(folder, [kittens] * 2)

    opened = OpenClip(folder)
    image = frames[0][..., ::-1].copy()
    ball = (314, 239)
    tail = (85, 184)
    new = opened.clip.new_object()
    assert [opened.click(0, point, None, image).object for point in (ball, tail)] == [new, 1]
    wait(lambda: not opened.worker.is_busy)
    opened.worker.stop()
    for ids in map(opened.clip.ids, range(2)):
        assert (ids[kittens == 1] == 1).all()
        assert (ids[ball[::-1]], ids[tail[::-1]]) == (new, 1)
