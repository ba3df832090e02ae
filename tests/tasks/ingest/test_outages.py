"""Footage that can not be read for a while is in the dataset afterwards: nothing that passes loses any."""

from __future__ import annotations

import threading
from collections import Counter
from pathlib import Path

import pytest

from tasks.base.errors import Rejection
from tasks.dataset.catalog import dataset_exists, open_dataset
from tasks.dataset.rejections import read_rejected, record_rejected
from tasks.ingest.ingest import prepare_ingest, run_ingest
from tasks.ingest.outcome import IngestSummary, VideoOutcome
from tasks.storage.location import location
from tests.s3_server import S3Server
from tests.tasks.support.small_footage import IN_THIS_PROCESS, RECIPE, write_clip

CLIPS = ("a", "b", "c")


@pytest.fixture
def footage(tmp_path: Path) -> Path:
    """Three folders of frames."""
    for seed, name in enumerate(CLIPS):
        write_clip(tmp_path / "disk" / "footage" / name, 3, seed)
    return tmp_path / "disk" / "footage"


def set_pauses(monkeypatch: pytest.MonkeyPatch, *seconds: float) -> None:
    monkeypatch.setattr("tasks.storage.retries.PAUSES_SECONDS", seconds)


def clips_of(dataset: str) -> dict[str, int]:
    return {video.clip: video.num_frames for video in open_dataset(dataset).videos}


def ingest_while_it_goes_away(footage: Path, dataset: str) -> IngestSummary:
    """Rename the parent of the folders as soon as the first is ingested."""

    def rename(outcome: VideoOutcome) -> None:
        if outcome.status == "ingested" and footage.parent.exists():
            footage.parent.rename(footage.parent.with_name("away"))

    return run_ingest(prepare_ingest([str(footage)], dataset, RECIPE), dataset, IN_THIS_PROCESS, on_video=rename)


def test_folders_that_were_away_are_ingested_by_the_next_run(
    footage: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    set_pauses(monkeypatch)
    dataset = str(tmp_path / "dataset")
    summary = ingest_while_it_goes_away(footage, dataset)
    assert Counter(video.reason for video in summary.videos) == {"new": 1, "unavailable": 2}
    told = [video.explanation for video in summary.videos if video.status == "rejected"]
    assert all(text.startswith("unavailable, tried again by the next ingest: can not list") for text in told)

    (tmp_path / "away").rename(footage.parent)
    again = run_ingest(prepare_ingest([str(footage)], dataset, RECIPE), dataset, IN_THIS_PROCESS)
    assert again.num("ingested") == 2
    assert clips_of(dataset) == dict.fromkeys(CLIPS, 3)
    assert read_rejected(dataset) == ()


def test_folders_that_come_back_are_ingested_by_the_same_run(
    footage: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    set_pauses(monkeypatch, 0, 0)
    monkeypatch.setattr("tasks.storage.retries.time.sleep", lambda _: (tmp_path / "away").rename(footage.parent))
    summary = ingest_while_it_goes_away(footage, str(tmp_path / "dataset"))
    assert summary.num("ingested") == len(summary.videos) == 3
    assert clips_of(str(tmp_path / "dataset")) == dict.fromkeys(CLIPS, 3)


def test_a_file_that_can_not_be_read_for_now_is_hashed_after_the_others(
    footage: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    set_pauses(monkeypatch, 0)
    (frame,) = footage.glob("b/00001.png")
    content = frame.read_bytes()
    frame.unlink()
    frame.symlink_to("/proc/self/mem")  # can be opened, but not read: EIO, like a disk that is pulled out
    monkeypatch.setenv("GWM_DECODE_FOLLOW_LINKS", "true")

    def mend(_: float) -> None:
        frame.unlink()
        frame.write_bytes(content)

    monkeypatch.setattr("tasks.storage.retries.time.sleep", mend)
    plan = prepare_ingest([str(footage)], str(tmp_path / "dataset"), RECIPE)
    assert ([video.clip for video in plan.to_ingest], plan.rejections) == (list(CLIPS), ())


def test_places_that_could_not_be_read_are_forgotten_once_they_are(footage: Path, tmp_path: Path) -> None:
    dataset = str(tmp_path / "dataset")
    away = [Rejection(source=str(place), reason="unavailable", detail="") for place in (footage, footage / "a", "/b")]
    damaged = Rejection(source=str(footage / "a"), reason="corrupt", detail="", stage="ingest", video_id="older bytes")
    for _ in range(2):  # new footage, then footage that the dataset has
        record_rejected(dataset, [*away, damaged])
        run_ingest(prepare_ingest([str(footage / "b"), str(footage / "c")], dataset, RECIPE), dataset, IN_THIS_PROCESS)
        assert {(entry.source, entry.reason) for entry in read_rejected(dataset)} == {
            (str(footage / "a"), "unavailable"),
            (str(footage / "a"), "corrupt"),
            ("/b", "unavailable"),
        }
    run_ingest(prepare_ingest([str(footage)], dataset, RECIPE), dataset, IN_THIS_PROCESS)
    assert [entry.source for entry in read_rejected(dataset)] == ["/b"]


def test_rejections_of_earlier_releases_are_tried_again(footage: Path, tmp_path: Path) -> None:
    """They took whatever could not be opened for ``not_found``, and that for final."""
    dataset = str(tmp_path / "dataset")
    plan = prepare_ingest([str(footage)], dataset, RECIPE)
    old = [
        Rejection(
            source=video.source,
            stage="ingest",
            reason="not_found",
            detail=f"can not list {video.source}: [Errno 2] No such file or directory",
            video_id=video.wanted.video_id,
            recipe_hash=RECIPE.hash(),
        )
        for video in plan.to_ingest
    ]
    for _ in range(9):
        record_rejected(dataset, old)
    plan = prepare_ingest([str(footage)], dataset, RECIPE)
    assert {video.explanation for video in plan.to_ingest} == {"tried again after not_found, 9 attempts"}
    run_ingest(plan, dataset, IN_THIS_PROCESS)
    assert clips_of(dataset) == dict.fromkeys(CLIPS, 3)
    assert read_rejected(dataset) == ()


@pytest.mark.slow
def test_an_ingest_survives_an_object_store_that_restarts(
    s3_store: S3Server, s3_root: str, footage: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Footage and dataset lie there. Its clients ask once or twice here, so that the outage can be short."""
    set_pauses(monkeypatch, 1, 4, 8)
    monkeypatch.setattr("tasks.storage.filesystems._ATTEMPTS", 2)
    for file in footage.rglob("*.png"):
        (location(s3_root) / str(file.relative_to(footage.parent))).upload(file)
    dataset = f"{s3_root}/dataset"
    back = threading.Timer(5, s3_store.start)

    def leave(outcome: VideoOutcome) -> None:
        if not back.ident:
            s3_store.kill()
            back.start()

    plan = prepare_ingest([f"{s3_root}/footage"], dataset, RECIPE)
    try:
        summary = run_ingest(plan, dataset, IN_THIS_PROCESS, on_video=leave)
    finally:
        back.join()
    assert summary.num("ingested") == len(summary.videos) == 3
    assert dataset_exists(dataset)
    assert clips_of(dataset) == dict.fromkeys(CLIPS, 3)
    assert read_rejected(dataset) == ()
