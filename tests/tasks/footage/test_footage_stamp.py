"""Footage that changes between hashing and decoding is not stored under its old id, on a disk or remote."""

from __future__ import annotations

import os
import shutil
from collections.abc import Callable
from pathlib import Path

import pytest

from tasks.base.errors import DatasetError, FootageError, Rejection
from tasks.dataset.catalog import present_videos
from tasks.dataset.rejections import read_rejected
from tasks.footage.identity import require_unchanged, stamp_of, video_id
from tasks.footage.search import FootageItem
from tasks.ingest.ingest import prepare_ingest, run_ingest
from tasks.ingest.plan import PlannedVideo
from tasks.ingest.worker import IngestJob, IngestWorker
from tasks.storage.location import location
from tests.tasks.support.small_footage import IN_THIS_PROCESS, RECIPE, write_clip


def planned(source: Path, dataset: str) -> PlannedVideo:
    (video,) = prepare_ingest([str(source)], dataset, RECIPE).to_ingest
    return video


def rejection_of(video: PlannedVideo, dataset: str) -> Rejection | None:
    return IngestWorker(IngestJob(dataset_uri=dataset, recipe=RECIPE)).run(video).rejection


def overwrite(clip: Path) -> None:
    (clip / "00001.png").write_bytes((clip / "00000.png").read_bytes())


def add_a_frame(clip: Path) -> None:
    shutil.copy(clip / "00002.png", clip / "00003.png")


def cut_off(clip: Path) -> None:
    os.truncate(clip / "00001.png", 100)


@pytest.mark.parametrize("change", [overwrite, add_a_frame, cut_off])
def test_changed_footage_is_rejected_and_gets_a_new_id(tmp_path: Path, change: Callable[[Path], None]) -> None:
    clip = write_clip(tmp_path / "clip", 3, 0)
    dataset = str(tmp_path / "dataset")
    plan = prepare_ingest([str(clip)], dataset, RECIPE)
    (video,) = plan.to_ingest
    change(clip)
    with pytest.raises(DatasetError, match="nothing was ingested"):
        run_ingest(plan, dataset, IN_THIS_PROCESS)
    (rejection,) = read_rejected(dataset)
    assert (rejection.reason, rejection.video_id) == ("changed", video.wanted.video_id)
    assert present_videos(dataset) == ()
    again = planned(clip, dataset)
    assert again.wanted.video_id == video_id(again.wanted.item) != video.wanted.video_id


def test_footage_that_changed_back_is_tried_again(tmp_path: Path) -> None:
    clip = write_clip(tmp_path / "clip", 3, 0)
    dataset = str(tmp_path / "dataset")
    plan = prepare_ingest([str(clip)], dataset, RECIPE)
    before = (clip / "00001.png").read_bytes()
    overwrite(clip)
    with pytest.raises(DatasetError, match="nothing was ingested"):
        run_ingest(plan, dataset, IN_THIS_PROCESS)
    (clip / "00001.png").write_bytes(before)
    assert planned(clip, dataset).explanation == "tried again after changed, 1 attempt"


def test_footage_that_was_only_touched_or_linked_is_ingested(tmp_path: Path) -> None:
    clip = write_clip(tmp_path / "clip", 3, 0)
    dataset = str(tmp_path / "dataset")
    video = planned(clip, dataset)
    (clip / "00001.png").touch()
    os.link(clip / "00002.png", tmp_path / "link")
    assert video.wanted.stamp not in (None, stamp_of(video.wanted.item))
    assert rejection_of(video, dataset) is None


def test_footage_that_was_damaged_before_hashing_is_corrupt(tmp_path: Path) -> None:
    clip = write_clip(tmp_path / "clip", 3, 0)
    dataset = str(tmp_path / "dataset")
    cut_off(clip)
    rejection = rejection_of(planned(clip, dataset), dataset)
    assert rejection is not None
    assert rejection.reason == "corrupt"


@pytest.mark.parametrize("has_marks", [True, False])
def test_remote_files(has_marks: bool, s3_root: str) -> None:
    """S3 has ETags; of files in memory nothing is known, so they are hashed again."""
    place = f"{s3_root}/clip.mp4" if has_marks else "memory://stamps/clip.mp4"
    filesystem, path = location(place).fsspec()
    filesystem.pipe_file(path, b"first")
    item = FootageItem(uri=place, clip="clip", kind="video")
    stamp = stamp_of(item)
    identity = video_id(item)
    assert (stamp is not None) == has_marks
    require_unchanged(item, identity, stamp)
    filesystem.pipe_file(path, b"other")  # of the same length
    with pytest.raises(FootageError, match=rf"changed: {place} changed since this ingest hashed it"):
        require_unchanged(item, identity, stamp)
    filesystem.rm(path)
    with pytest.raises(FootageError, match="not_found"):
        require_unchanged(item, identity, stamp)
