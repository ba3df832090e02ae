"""Warnings, on masks with known errors."""

from __future__ import annotations

from pathlib import Path

import numpy as np
import pytest

from tasks.review.session.monitor import MaskWarning, find_warnings
from tasks.review.session.open_clip import OpenClip
from tasks.segmentation.objects import measure, small
from tests.tasks.support.two_squares import segmented, write_video


def track(num_frames: int = 60) -> list[np.ndarray]:
    """An object of id 3 that moves by a pixel a frame."""
    frames = []
    for number in range(num_frames):
        ids = np.zeros((80, 160), np.uint8)
        ids[30:50, 20 + number : 45 + number] = 3
        frames.append(ids)
    return frames


def warnings(frames: list[np.ndarray], **known: list[int]) -> list[MaskWarning]:
    return find_warnings([measure(ids, frames[at - 1] if at else None) for at, ids in enumerate(frames)], **known)


def test_smooth_motion_has_no_warnings() -> None:
    assert warnings(track()) == []


def test_a_mask_that_is_missing_for_a_while() -> None:
    frames = track()
    for ids in frames[20:40]:
        ids[:] = 0
    first, second = warnings(frames)
    assert {(first.frame, first.why), (second.frame, second.why)} == {
        (20, "disappears"),
        (39, "appears in the next frame"),
    }
    assert warnings(frames, cuts=[20, 40]) == []  # another shot has other things
    assert [each.frame for each in warnings(frames, locked=[20])] == [39]


def test_a_mask_that_jumps_and_one_that_falls_apart() -> None:
    frames = track()
    frames[15] = np.roll(frames[15], 20, axis=1)
    frames[45][:, 75:80] = 0
    found = {each.frame: each.why for each in warnings(frames)}
    assert found == {15: "jumps", 45: "breaks into pieces"}


def test_leaving_the_frame_is_no_warning() -> None:
    frames = track(110)
    for at, ids in enumerate(frames):
        ids[:] = np.roll(ids, 2 * at, axis=1) if at < 45 else 0
        ids[:, : 20 + at] = 0
    assert warnings(frames) == []


def test_large_pictures_are_measured_small() -> None:
    ids = np.zeros((1080, 1920), np.uint8)
    ids[270:810, 480:960] = 1
    assert max(small(ids).shape) <= 256
    assert measure(small(ids), None)[1].share == pytest.approx((small(ids) == 1).mean(), abs=1e-5)
    assert abs((small(ids) == 1).mean() - 1 / 8) < 0.01


def test_warnings_are_known_as_soon_as_a_clip_was_segmented(tmp_path: Path) -> None:
    out = segmented([write_video(tmp_path / "fox.mp4", 6)], tmp_path / "out")
    known = OpenClip(out / "fox")
    assert known.monitor.overview.progress == 1
    assert known.monitor.overview.spans == {1: ((0, 5),)}
    assert known.correct({"do": "confirm", "frame": 2})
    assert OpenClip(out / "fox").monitor.overview.progress == 1  # which changes no mask
    assert known.correct({"do": "stroke", "frame": 2, "points": [(9, 9)], "radius": 3})
    assert OpenClip(out / "fox").monitor.overview.progress == pytest.approx(
        4 / 6
    )  # as the next frame is compared with it
    assert known.clip.undo()
    assert known.clip.undo()
    (out / "fox/.frames.jsonl").unlink()  # as an earlier release left it
    measured = OpenClip(out / "fox")
    assert measured.monitor.overview.progress == 0
    assert measured.monitor.update(4)
    assert measured.monitor.update(4)
    assert not measured.monitor.update(4)
    assert known.monitor.update(6)
    assert measured.monitor.overview == known.monitor.overview
    assert measured.times == pytest.approx(known.times, abs=0.0012)


def test_a_warning_goes_as_soon_as_a_correction_may_have_resolved_it(tmp_path: Path) -> None:
    opened = OpenClip(segmented([write_video(tmp_path / "fox.mp4", 6)], tmp_path / "out") / "fox")
    opened.correct({"do": "part", "object": 1, "frame": 3})
    opened.monitor.update(6)
    assert opened.monitor.overview.warnings
    opened.undo()
    for _ in range(2):  # before the monitor has noticed, and while it measures
        assert opened.monitor.overview.warnings == ()
        assert opened.monitor.overview.progress < 1
        opened.monitor.update(1)
