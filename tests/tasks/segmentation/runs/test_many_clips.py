"""Neither memory nor scratch folders nor the work for one clip grow with the number of clips."""

from __future__ import annotations

import gc
import os
import sys
import tracemalloc
from itertools import islice
from pathlib import Path
from unittest.mock import patch

import pytest

from benchmarks.many_clips import segment_dataset, segment_footage, write_dataset, write_footage
from pipelines.masks import position_of
from tasks.dataset.masks import read_masks
from tasks.segmentation import ResultFolder
from tasks.segmentation.results._gallery import read_page
from tasks.storage import Location, location
from tests.tasks.segmentation.results.test_gallery import write_result

KILLED = "0" * 32


def test_the_command_holds_nothing_for_each_clip(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("GWM_FEATURES", "none")
    monkeypatch.setattr("tasks.storage._spool.MOST_IN_MEMORY", 10)
    blocks, upload = list[int](), Location.upload

    def count_and_upload(page: Location, file: Path) -> None:
        """Count Python's objects when the page is written, which is when every list of the run is there."""
        gc.collect()
        blocks.append(sys.getallocatedblocks())
        upload(page, file)

    monkeypatch.setattr(Location, "upload", count_and_upload)
    for num_clips in (300, 500, 3500):
        write_footage(folder := tmp_path / str(num_clips), num_clips)
        assert segment_footage(folder, num_nodes=0)[0] == num_clips
        assert list(read_page(location(folder / "out/index.html"))) == [f"camera_{n:07d}" for n in range(num_clips)]
        assert len(list((folder / "out").iterdir())) == num_clips + 1
    assert blocks[-1] - blocks[1] < 1500  # half an object for each further clip


def test_neither_does_that_for_a_dataset(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("GWM_FEATURES", "none")
    for name, small in {"MOST_IN_MEMORY": 50, "_BLOCK": 8, "_MERGED_AT_ONCE": 4}.items():
        monkeypatch.setattr(f"tasks.storage._spool.{name}", small)
    monkeypatch.setattr("tasks.dataset._log._ROWS_AT_ONCE", 50)
    monkeypatch.setattr("tasks.dataset._log.COMMITS_PER_CHECKPOINT", 2)
    monkeypatch.setattr("benchmarks.many_clips.CLIPS_A_COMMIT", 100)
    monkeypatch.setattr("sys.intern", str)  # of pathlib: Python's table of such names is renewed now and then
    peaks = []
    for num_clips in (100, 300, 1300):
        write_dataset(folder := tmp_path / str(num_clips), num_clips)
        tracemalloc.start()
        with patch("tasks.dataset._tables.DeltaTable", None):  # holds all entries, where Python does not count them
            told = [segment_dataset(folder, num_nodes=0)[0] for _ in ("first", "repeated")]
        peaks.append(tracemalloc.get_traced_memory()[1])
        tracemalloc.stop()
        assert [*told, len(read_masks(str(folder)))] == [num_clips] * 3
    assert peaks[2] - peaks[1] < 300_000  # a thousand clips in memory take four times as much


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
            assert set(tmp_path.iterdir()) == {in_use, other}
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
    with patch("pipelines.masks.position_of", wraps=position_of) as told:
        segment_footage(tmp_path, num_nodes=0)
    assert [position_of(call.args[0], 50) for call in told.mock_calls[5:7]] == [
        (6, 10, "clips were done before, camera_0000005"),
        (7, 10, "clips, 5.0 frames/s, 0:02:30 left, w"),
    ]
