"""Writing a clip in several threads: an error in any of them is raised unchanged, and no thread is left behind."""

from __future__ import annotations

import threading
from collections.abc import Iterator
from pathlib import Path

import numpy as np
import pytest

from model.video.spool import ProbabilitySpool
from tasks.base.errors import FootageError
from tasks.footage.discovery import discover
from tasks.footage.frames import DecodeOptions
from tasks.footage.search import FootageItem
from tasks.prediction.clips import footage_clip, predict_clip
from tasks.segmentation.results.write import MASK_FOLDER, draw_frames, write_clip
from tests.model.video.support import predictor_of
from tests.tasks.segmentation.runs.test_segment import write_frames
from tests.tasks.support.moving_square import square_clip

NUM_FRAMES = 9


@pytest.fixture
def out(tmp_path: Path) -> Path:
    (tmp_path / "out" / MASK_FOLDER).mkdir(parents=True)
    return tmp_path / "out"


@pytest.fixture
def item(tmp_path: Path) -> FootageItem:
    return discover([str(write_frames(tmp_path / "fox", NUM_FRAMES))]).items[0]


def segmented(item: FootageItem):
    return draw_frames(predict_clip(predictor_of(), footage_clip(item)))


@pytest.fixture(autouse=True)
def _no_thread_stays() -> Iterator[None]:
    yield
    assert [thread.name for thread in threading.enumerate() if thread.name == "prefetch"] == []


def test_frames_are_written_in_order_and_counted(item: FootageItem, out: Path) -> None:
    counts: list[int] = []
    expected = [mask.mean() for mask in square_clip(NUM_FRAMES)[1]]
    summary = write_clip(item, segmented(item), out, DecodeOptions(), on_frame=counts.append)
    assert counts == list(range(1, NUM_FRAMES + 1))
    assert [row.frame for row in summary.rows] == sorted({row.frame for row in summary.rows})
    np.testing.assert_allclose(summary.shares, expected, rtol=1e-12)


def test_footage_that_breaks_in_the_second_pass(item: FootageItem, tmp_path: Path, out: Path) -> None:
    (tmp_path / "fox/00005.png").write_bytes(b"")
    with pytest.raises(FootageError, match="00005"):
        write_clip(item, segmented(item), out, DecodeOptions())
    assert len(list((out / MASK_FOLDER).iterdir())) <= 5


def test_errors_of_reading_masks_writing_files_and_observers(
    item: FootageItem, out: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def interrupt(done: int) -> None:
        if done == 3:
            raise KeyboardInterrupt  # as Ctrl-C does, between two frames

    with pytest.raises(KeyboardInterrupt):
        write_clip(item, segmented(item), out, DecodeOptions(), on_frame=interrupt)
    assert len(list((out / MASK_FOLDER).iterdir())) == 3
    with pytest.raises(FileNotFoundError, match="nowhere"):
        write_clip(item, segmented(item), out / "nowhere", DecodeOptions())

    def broken(self: ProbabilitySpool, frame: int) -> None:
        raise OSError(f"no room to read frame {frame}")

    monkeypatch.setattr(ProbabilitySpool, "__getitem__", broken)
    with pytest.raises(OSError, match="no room to read frame 0"):
        write_clip(item, segmented(item), out, DecodeOptions())
