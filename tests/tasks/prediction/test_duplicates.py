"""Duplicate frames are recognised by their cadence, and a static scene has none."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import accumulate
from pathlib import Path

import numpy as np
import pytest
from numpy.typing import NDArray

from tasks.prediction.clips import memory_clip
from tasks.prediction.duplicates import DuplicateScan, find_duplicates, frame_changes
from tasks.segmentation.results.result_folder import RESULT_FILE
from tests.shared import SHARED, shared_or_skip
from tests.tasks.segmentation.runs.test_without_model import read_masks, run


def changes(lengths: Sequence[int], *, motion: float = 120, noise: float = 6) -> NDArray[np.float32]:
    """Return how much frames change where each picture is shown for so many of them."""
    random = np.random.default_rng(0)
    new = np.zeros(sum(lengths), bool)
    new[[0, *accumulate(lengths[:-1])]] = True
    found = np.where(new, motion * random.uniform(0.5, 1.5, len(new)), noise * random.uniform(0, 2, len(new)))
    found[0] = 0
    return found.astype(np.float32)


@pytest.mark.parametrize(
    "lengths",
    [[3] * 16, [2, 3] * 8, [1, 1, 1, 1, 2] * 5, [6] * 8, [25] * 6, [1] * 30],
    ids=["10 as 30", "24 as 60", "25 as 30", "5 as 30", "1 as 25", "none"],
)
def test_every_picture_is_kept_once(lengths: list[int]) -> None:
    first = {0, *accumulate(lengths[:-1])}
    assert find_duplicates(changes(lengths)) == frozenset(range(sum(lengths))) - first


def test_a_scene_that_rests_keeps_as_many_frames_as_there_are_pictures() -> None:
    assert not find_duplicates(changes([60]))  # nothing moves at all
    assert not find_duplicates(changes([1] * 12 + [20] + [1] * 12))  # something pauses
    assert find_duplicates(changes([3] * 8 + [30] + [3] * 8)) == frozenset(range(78)) - frozenset(range(0, 78, 3))
    keyframes = changes([12] * 8, motion=10, noise=0.5)
    assert not find_duplicates(keyframes)  # which look a little different from the frames before them


def test_faint_motion_around_the_threshold_is_no_cadence() -> None:
    rng = np.random.default_rng(0)
    for mean in (12, 13, 14, 15, 16, 17):
        assert not any(find_duplicates(rng.normal(mean, 1.5, 40).astype(np.float32)) for _ in range(20))


def test_changes_are_counted_where_they_are_strongest() -> None:
    frames = np.full((3, 60, 100, 3), 100, np.uint8)
    frames[2, 10:14, 20:24] = 180  # one pixel in 375
    assert list(frame_changes(frames)) == [0, 0, 80]


def scanned(pictures: Sequence[int]) -> tuple[DuplicateScan, list[int], list[int]]:
    """Show these noise pictures in turn; return the scan, the frames that it keeps, and how far it had read ahead."""
    noise = np.random.default_rng(0).integers(0, 255, (7, 12, 16, 3), np.uint8)
    scan = DuplicateScan()
    frames = memory_clip([noise[number % 7] for number in pictures], 30).read(None)
    kept, ahead = zip(*((each.index, scan.num_frames - each.index - 1) for each in scan.distinct(frames)), strict=True)
    return scan, list(kept), list(ahead)


def test_frames_wait_only_until_it_is_clear_that_a_video_has_no_duplicates() -> None:
    _, kept, ahead = scanned(range(1000))
    assert kept == list(range(1000))
    assert (ahead[0], max(ahead[50:])) == (49, 0)


@pytest.mark.slow
def test_a_long_video_loses_its_duplicates_with_a_bounded_look_ahead() -> None:
    scan, kept, ahead = scanned([number // 3 for number in range(6999)])  # longer than the history
    assert (kept, max(ahead)) == (list(range(0, 6999, 3)), 250)
    assert scan.distinct_fraction == pytest.approx(1 / 3, abs=0.001)
    scan, kept, _ = scanned([max(0, number - 150) // 2 for number in range(1000)])  # rests first
    assert [index for index in kept if index > 150] == list(range(152, 1000, 2))
    assert len(kept) == pytest.approx(500, abs=1)
    scan, kept, _ = scanned([max(0, number - 600) // 2 for number in range(1000)])  # for longer than the look-ahead
    assert [index for index in kept if index > 600] == list(range(602, 1000, 2))
    assert scan.distinct_fraction == pytest.approx(1 / 2, abs=0.01)


@pytest.mark.slow
def test_masks_do_not_depend_on_duplicates(tmp_path: Path) -> None:
    names = ("01_every_frame_three_times", "01_same_without_copies")
    videos = [shared_or_skip(SHARED / f"cases/{name}.mp4") for name in names]
    run(videos, tmp_path, quick=True)
    copied, alone = (read_masks(tmp_path / name) for name in names)
    expected = alone.repeat(3, 0)
    assert (copied & expected).sum() / (copied | expected).sum() > 0.9  # the two files are encoded separately
    assert (tmp_path / names[0] / RESULT_FILE).exists()


@pytest.mark.parametrize("method", ["distinct", "counted"])
def test_a_slow_change_is_measured_against_the_first_frame(method: str) -> None:
    scan = DuplicateScan()
    frames = memory_clip([np.full((20, 30, 3), level, np.uint8) for level in range(62)], 25.0).read(None)
    assert len(list(getattr(scan, method)(frames))) == scan.num_frames == 62
    assert scan.median_change <= 1
    assert scan.drift == 61
