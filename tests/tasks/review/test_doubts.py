"""Doubtful frames: masks whose faults are known."""

from __future__ import annotations

from pathlib import Path

import numpy as np
import pytest

from tasks.review.desk._doubts import Doubt, find_doubts
from tasks.review.desk._open_clip import OpenClip
from tasks.segmentation.measures import measure, small
from tests.tasks.support.two_squares import segmented, write_video


def track(num_frames: int = 60) -> list[np.ndarray]:
    """An object of id 3 that moves by a pixel a frame."""
    frames = []
    for number in range(num_frames):
        ids = np.zeros((80, 160), np.uint8)
        ids[30:50, 20 + number : 45 + number] = 3
        frames.append(ids)
    return frames


def doubts(frames: list[np.ndarray], **known: list[int]) -> list[Doubt]:
    return find_doubts([measure(ids, frames[at - 1] if at else None) for at, ids in enumerate(frames)], **known)


def test_masks_that_move_as_things_do_are_not_doubted() -> None:
    assert doubts(track()) == []


def test_a_mask_that_is_missing_for_a_while() -> None:
    frames = track()
    for ids in frames[20:40]:
        ids[:] = 0
    first, second = doubts(frames)
    assert {(first.frame, first.why), (second.frame, second.why)} == {(20, "vanishes"), (39, "is not there yet")}
    assert doubts(frames, cuts=[20, 40]) == []  # another shot has other things
    assert [each.frame for each in doubts(frames, confirmed=[20])] == [39]


def test_a_mask_that_jumps_and_one_that_falls_apart() -> None:
    frames = track()
    frames[15] = np.roll(frames[15], 20, axis=1)
    frames[45][:, 75:80] = 0
    found = {each.frame: each.why for each in doubts(frames)}
    assert found == {15: "jumps", 45: "falls apart"}


def test_what_leaves_the_picture_may() -> None:
    frames = track(110)
    for at, ids in enumerate(frames):
        ids[:] = np.roll(ids, 2 * at, axis=1) if at < 45 else 0
        ids[:, : 20 + at] = 0
    assert doubts(frames) == []


def test_large_pictures_are_measured_small() -> None:
    ids = np.zeros((1080, 1920), np.uint8)
    ids[270:810, 480:960] = 1
    assert max(small(ids).shape) <= 256
    assert measure(small(ids), None)[1].share == pytest.approx((small(ids) == 1).mean(), abs=1e-5)
    assert abs((small(ids) == 1).mean() - 1 / 8) < 0.01


def test_doubts_are_known_as_soon_as_a_clip_was_segmented(tmp_path: Path) -> None:
    out = segmented([write_video(tmp_path / "fox.mp4", 6)], tmp_path / "out")
    known = OpenClip(out / "fox")
    assert known.watch.overview.share == 1
    assert known.watch.overview.spans == {1: ((0, 5),)}
    assert known.correct({"do": "confirm", "frame": 2})
    assert OpenClip(out / "fox").watch.overview.share == 1  # which changes no mask
    assert known.correct({"do": "stroke", "frame": 2, "points": [(9, 9)], "radius": 3})
    assert OpenClip(out / "fox").watch.overview.share == pytest.approx(4 / 6)  # as the next frame is compared with it
    assert known.clip.undo()
    assert known.clip.undo()
    (out / "fox/.frames.jsonl").unlink()  # as an earlier release left it
    measured = OpenClip(out / "fox")
    assert measured.watch.overview.share == 0
    assert measured.watch.update(4)
    assert measured.watch.update(4)
    assert not measured.watch.update(4)
    assert measured.watch.overview == known.watch.overview
    assert measured.times == pytest.approx(known.times, abs=0.0012)
