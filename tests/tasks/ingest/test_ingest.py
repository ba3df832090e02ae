from __future__ import annotations

import shutil
from pathlib import Path
from typing import Any

import cv2
import pytest

from model.errors import WeightsError
from tasks.base.errors import DatasetError, InputError, StorageError
from tasks.base.options import IngestPolicy
from tasks.base.settings import Settings
from tasks.compute.scheduler import PoolResult
from tasks.dataset.catalog import dataset_exists, list_versions, open_dataset, present_videos
from tasks.dataset.clips import read_clips
from tasks.dataset.recipe import Recipe
from tasks.dataset.rejections import read_rejected
from tasks.ingest.ingest import prepare_ingest, run_ingest
from tasks.ingest.outcome import DEFAULT_PERCENT, MIN_VIDEOS_FOR_BUDGET, IngestSummary, VideoOutcome, over_budget
from tasks.ingest.plan import GONE_AND_KEPT, IngestPlan
from tasks.ingest.publisher import Publisher
from tasks.ingest.worker import IngestJob, IngestWorker
from tests.tasks.support.small_footage import IN_THIS_PROCESS, RECIPE, WIDTH, ingest_here, shard_files, write_clip


def _recipe(**changes: object) -> Recipe:
    return Recipe.model_validate({**RECIPE.model_dump(), **changes})


def _ingest(source: Path, dataset: str, recipe: Recipe = RECIPE, **policy: Any) -> IngestSummary:
    plan = prepare_ingest([str(source)], dataset, recipe, policy=IngestPolicy(**policy))
    return run_ingest(plan, dataset, IN_THIS_PROCESS)


def test_an_ingest_does_only_new_work_and_explains_every_video(ray_cluster: None, tmp_path: Path) -> None:
    footage = tmp_path / "footage"
    dataset = tmp_path / "dataset"
    write_clip(footage / "a", 5, 1)
    write_clip(footage / "b", 4, 2)
    (footage / "text.mp4").write_text("this is no video")
    sources = [str(footage / name) for name in ("a", "b", "text.mp4", "gone.mp4")]
    settings = Settings(ingest_actors=1)
    told: list[VideoOutcome] = []

    plan = prepare_ingest(sources, str(dataset), RECIPE, policy=IngestPolicy(batch_videos=2))
    summary = run_ingest(plan, str(dataset), settings, on_video=told.append)

    assert (summary.num("ingested"), summary.num("skipped"), summary.num("rejected")) == (2, 0, 2)
    assert [(outcome.clip, outcome.num_frames) for outcome in told] == [("a", 5), ("b", 4), ("text", 0)]
    snapshot = open_dataset(str(dataset))
    assert [(video.clip, video.num_frames) for video in snapshot.videos] == [("a", 5), ("b", 4)]
    assert {rejection.reason for rejection in read_rejected(str(dataset))} == {"not_video", "not_found"}
    assert {shard.path for video in snapshot.videos for shard in video.shards} == shard_files(dataset)

    again = run_ingest(prepare_ingest(sources, str(dataset), RECIPE), str(dataset), settings)
    assert (again.num("ingested"), again.version) == (0, summary.version)
    explained = {Path(video.source).name: video.explanation for video in again.videos}
    assert explained["a"] == explained["b"] == "unchanged"
    assert explained["text.mp4"] == "rejected before: not_video, 1 attempt"


def test_a_dataset_of_nothing_but_rejections_is_an_error(tmp_path: Path) -> None:
    (tmp_path / "text.mp4").write_text("this is no video")
    dataset = str(tmp_path / "dataset")
    for expected in ("not_video", "rejected before: not_video, 1 attempt"):
        with pytest.raises(DatasetError, match=f"nothing was ingested.*{expected}"):
            _ingest(tmp_path / "text.mp4", dataset)
        assert not dataset_exists(dataset)
    with pytest.raises(InputError, match="no footage found"):
        prepare_ingest([str(tmp_path / "gone.mp4")], dataset, RECIPE)


def test_a_repeated_run_does_nothing_twice(tmp_path: Path) -> None:
    dataset = str(tmp_path / "dataset")
    (tmp_path / "text.mp4").write_text("this is no video")
    sources = [str(write_clip(tmp_path / "clip", 3, 0)), str(tmp_path / "text.mp4")]
    plan = prepare_ingest(sources, dataset, RECIPE)
    first = run_ingest(plan, dataset, IN_THIS_PROCESS)
    repeated = run_ingest(plan, dataset, Settings())  # starts no Ray: nothing is to do
    assert (repeated.version, repeated.num("ingested"), repeated.num("rejected")) == (first.version, 1, 1)
    assert repeated.videos[0].explanation == "published by an earlier attempt"
    assert [rejection.attempts for rejection in read_rejected(dataset)] == [1]


@pytest.mark.slow
def test_a_batch_is_published_when_it_is_full_or_old(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for index in range(4):
        write_clip(tmp_path / "footage" / str(index), 2, index)
    _ingest(tmp_path / "footage", str(tmp_path / "full"), batch_videos=3)
    assert [version.num_videos for version in list_versions(str(tmp_path / "full"))] == [3, 4]
    monkeypatch.setattr("tasks.ingest.publisher.PUBLISH_SECONDS", 0)
    _ingest(tmp_path / "footage", str(tmp_path / "old"))
    assert [version.num_videos for version in list_versions(str(tmp_path / "old"))] == [1, 2, 3, 4]


def _planned(tmp_path: Path) -> tuple[IngestPlan, str]:
    """One clip, and what its actor wrote."""
    dataset = str(tmp_path / "dataset")
    return prepare_ingest([str(write_clip(tmp_path / "clip", 3, 0))], dataset, RECIPE), dataset


def test_shards_that_vanished_before_publishing_are_an_error(tmp_path: Path) -> None:
    plan, dataset = _planned(tmp_path)
    publisher = Publisher(plan, dataset)
    (video,) = plan.to_ingest
    work = IngestWorker(IngestJob(dataset_uri=dataset, recipe=RECIPE)).run(video)
    publisher.take(PoolResult(item=video, status="done", value=work))
    (shard,) = shard_files(tmp_path / "dataset")
    (tmp_path / "dataset" / "frames" / shard).unlink()
    with pytest.raises(StorageError, match="has None bytes"):
        publisher.publish()
    assert not dataset_exists(dataset)


def test_failures_of_processes_become_rejections_until_they_succeed(tmp_path: Path) -> None:
    plan, dataset = _planned(tmp_path)
    publisher = Publisher(plan, dataset)
    (video,) = plan.to_ingest
    publisher.take(PoolResult(item=video, status="died", attempts=2, error=RuntimeError("gone")))
    publisher.publish()
    publisher.take(PoolResult(item=video, status="raised", error=RuntimeError("a fault")))
    publisher.publish()
    (rejection,) = read_rejected(dataset)
    assert (rejection.reason, rejection.attempts, rejection.detail) == ("internal", 2, "RuntimeError: a fault")
    assert [outcome.reason for outcome in publisher.outcomes] == ["crashed", "internal"]

    (again,) = prepare_ingest([str(tmp_path / "clip")], dataset, RECIPE).videos
    assert again.explanation == "tried again after internal, 2 attempts"
    _ingest(tmp_path / "clip", dataset)
    assert read_rejected(dataset) == ()
    assert len(present_videos(dataset)) == 1


def test_a_video_without_memory_is_left_for_later(tmp_path: Path) -> None:
    plan, dataset = _planned(tmp_path)
    publisher = Publisher(plan, dataset)
    (video,) = plan.to_ingest
    publisher.take(PoolResult(item=video, status="raised", error=MemoryError("20 GB")))
    assert (publisher.pending, publisher.outcomes) == ([video], [])
    publisher.give_up()
    publisher.publish()
    assert publisher.pending == []
    (rejection,) = read_rejected(dataset)
    assert (rejection.reason, rejection.detail) == ("unavailable", "MemoryError: 20 GB")


@pytest.mark.parametrize("error", [StorageError("disk full"), WeightsError("altered")])
def test_errors_that_concern_every_video_are_raised(tmp_path: Path, error: Exception) -> None:
    plan, dataset = _planned(tmp_path)
    with pytest.raises(type(error), match=str(error)):
        Publisher(plan, dataset).take(PoolResult(item=plan.videos[0], status="raised", error=error))


def test_frames_too_small_for_the_estimator_are_rejected(tmp_path: Path) -> None:
    recipe = _recipe(max_side=32)
    dataset = str(tmp_path / "dataset")
    with pytest.raises(DatasetError, match=r"too_small.*24x32"):
        _ingest(write_clip(tmp_path / "clip", 3, 0), dataset, recipe)
    assert [(rejection.reason, rejection.stage) for rejection in read_rejected(dataset)] == [("too_small", "ingest")]


def test_changed_bytes_and_a_changed_recipe_replace_the_video(tmp_path: Path) -> None:
    clip = write_clip(tmp_path / "clip", 5, 0)
    dataset = str(tmp_path / "dataset")
    first = _ingest(clip, dataset)
    second = _ingest(clip, dataset, _recipe(max_side=48, gaps=(1, 3)))
    assert second.videos[0].explanation == "recipe changed: max_side, gaps"
    (video,) = open_dataset(dataset).videos
    assert (video.width, video.height, video.recipe.gaps) == (48, 36, (1, 3))
    (before,) = open_dataset(dataset, first.version).videos
    assert (before.width, before.recipe) == (WIDTH, RECIPE)

    cv2.imwrite(str(clip / "00002.png"), 255 - cv2.imread(str(clip / "00002.png")))
    third = _ingest(clip, dataset, video.recipe)
    assert third.videos[0].explanation == "bytes changed: the same recording goes on"
    (changed,) = open_dataset(dataset).videos
    assert changed.video_id != video.video_id


def test_a_renamed_video_gets_its_new_name_and_a_gone_one_stays_until_pruned(tmp_path: Path) -> None:
    footage = tmp_path / "footage"
    dataset = str(tmp_path / "dataset")
    for index, name in enumerate(("kept", "moved", "gone")):
        write_clip(footage / name, 3, index)
    ingest_here(footage, dataset)
    (footage / "moved").rename(footage / "renamed")
    (footage / "gone").rename(tmp_path / "elsewhere")

    summary = _ingest(footage, dataset)
    assert (summary.num("renamed"), summary.num("ingested"), summary.num("removed")) == (1, 0, 0)
    explained = {video.clip: video.explanation for video in summary.videos}
    assert explained == {
        "kept": "unchanged",
        "renamed": f"renamed: was {footage / 'moved'}",
        "gone": GONE_AND_KEPT,
    }
    names = {video.clip: video.source for video in present_videos(dataset)}
    assert names == {name: str(footage / name) for name in ("gone", "kept", "renamed")}
    assert len(read_clips(dataset)) == 3  # what the clips are like was known

    assert _ingest(footage, dataset, prune=True).num("removed") == 1
    assert [video.clip for video in present_videos(dataset)] == ["kept", "renamed"]


def test_an_empty_mount_point_removes_nothing(tmp_path: Path) -> None:
    dataset = str(tmp_path / "dataset")
    write_clip(tmp_path / "disk" / "clip", 3, 0)
    write_clip(tmp_path / "other" / "clip2", 3, 1)
    sources = [str(tmp_path / "disk"), str(tmp_path / "other")]
    run_ingest(prepare_ingest(sources, dataset, RECIPE), dataset, IN_THIS_PROCESS)
    shutil.rmtree(tmp_path / "disk" / "clip")
    plan = prepare_ingest(sources, dataset, RECIPE, policy=IngestPolicy(prune=True))
    assert (plan.gone, [rejection.reason for rejection in plan.rejections]) == ((), ["not_found"])


@pytest.mark.parametrize(
    ("ingested", "rejected", "percent", "over"),
    [
        (0, 0, 0.0, False),  # nothing was tried
        (99, 1, 1.0, False),
        (98, 2, 1.0, True),
        (0, 1, 50.0, True),  # asked for, so judged whatever the number
        (0, MIN_VIDEOS_FOR_BUDGET - 1, None, False),
        (5, 5, None, False),
        (4, 6, None, True),
    ],
)
def test_a_run_is_over_its_budget_above_the_percentage(
    ingested: int, rejected: int, percent: float | None, over: bool
) -> None:
    told = over_budget(ingested, rejected, percent)
    assert (told is not None) is over
    if told and percent is None:
        assert told.startswith(f"6 of 10 sources rejected, 60.0 %, more than the {DEFAULT_PERCENT:g} %")
