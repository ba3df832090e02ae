"""Scratch folders and the work for one clip do not grow with the number of clips."""

from __future__ import annotations

import os
from itertools import islice
from pathlib import Path
from unittest.mock import patch

import pytest

from benchmarks.many_clips import segment_dataset, segment_footage, write_dataset, write_footage
from pipelines.masks import progress_position
from tasks.dataset.masks import read_masks
from tasks.segmentation.results.gallery import read_page
from tasks.segmentation.results.result_folder import ResultFolder
from tasks.storage.location import location
from tests.tasks.segmentation.results.test_gallery import write_result

KILLED = "0" * 32


@pytest.mark.slow
def test_many_clips_are_all_segmented_and_listed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("GWM_FEATURES", "none")
    write_footage(tmp_path, 100)
    assert segment_footage(tmp_path, num_nodes=0)[0] == 100
    assert list(read_page(location(tmp_path / "out/index.html"))) == [f"camera_{n:07d}" for n in range(100)]
    write_dataset(dataset := tmp_path / "dataset", 100)
    assert [segment_dataset(dataset, num_nodes=0)[0] for _ in ("first", "repeated")] == [100, 100]
    assert len(read_masks(str(dataset))) == 100


def test_one_look_finds_what_killed_runs_left_of_all_clips(tmp_path: Path) -> None:
    for name in ("a", "b", "c"):
        for ending in ("partial", "old"):
            (tmp_path / f".{name}.{KILLED}.{ending}").mkdir()
    results = ResultFolder(location(tmp_path))
    with patch("os.scandir", wraps=os.scandir) as scandir, patch("os.listdir", wraps=os.listdir) as listdir:
        with results.scratch("a"), results.scratch("b"), results.taken(["c"], "c.mp4"):
            pass
        assert [call.args for call in scandir.mock_calls + listdir.mock_calls].count((tmp_path,)) == 1
    assert list(tmp_path.iterdir()) == []


def test_scratch_of_a_killed_run_for_a_store_is_removed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path))
    store = location(f"memory://{tmp_path.name}")
    with ResultFolder(store).scratch("fox") as in_use:
        (tmp_path / f".gwm_segment.{KILLED}.partial").mkdir()
        with ResultFolder(store).scratch("hare") as other:
            assert set(tmp_path.iterdir()) == {in_use, other, in_use.with_suffix(".lock"), other.with_suffix(".lock")}
    assert list(tmp_path.iterdir()) == []


def test_a_run_ends_while_another_keeps_adding_results(tmp_path: Path) -> None:
    for number, found in enumerate(islice(ResultFolder(location(tmp_path)).listings_for_page(), 100)):
        assert len(found) == number
        write_result(tmp_path / f"fox{number}")
    assert 1 < len(list(tmp_path.iterdir())) < 100


def test_the_time_left_is_by_the_clips_of_this_run(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("GWM_FEATURES", "none")
    write_footage(tmp_path, 6)
    segment_footage(tmp_path, num_nodes=0)
    for record in tmp_path.glob("out/*/result.json"):
        os.utime(record, (1, 1))
    for name in "wxyz":
        (tmp_path / f"videos/{name}.mp4").touch()
    with patch("pipelines.masks.progress_position", wraps=progress_position) as told:
        segment_footage(tmp_path, num_nodes=0)
    assert [progress_position(call.args[0], 50) for call in told.mock_calls[5:7]] == [
        (6, 10, "clips were already done, camera_0000005"),
        (7, 10, "clips, 5.0 frames/s, 0:02:30 left, w"),
    ]
