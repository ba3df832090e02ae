"""Versions of a dataset, also with concurrent writers."""

from __future__ import annotations

import shutil
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path

import pyarrow as pa
import pytest
from deltalake import DeltaTable, write_deltalake

from tasks.base.errors import DatasetError, StorageError
from tasks.dataset.catalog import dataset_exists, list_versions, open_dataset, present_videos
from tasks.dataset.publish import publish, remove_videos
from tasks.dataset.recipe import Recipe
from tasks.dataset.schema import SCHEMA_VERSION
from tasks.dataset.snapshot import StoredVideo, WrittenShard

RECIPE = Recipe(schema_version=SCHEMA_VERSION)
OTHER_RECIPE = RECIPE.model_copy(update={"gaps": (3, -3, 1)})


def shard_of(video: str, *, first_frame: int = 0, num_rows: int = 5, recipe: Recipe = RECIPE) -> WrittenShard:
    """What a transaction states of a shard; it never opens the file."""
    return WrittenShard(
        path=f"{video}-{first_frame:06d}-{recipe.hash()[:8] * 3}.parquet",
        num_bytes=100,
        num_rows=num_rows,
        first_frame=first_frame,
        video_id=video,
        recipe=recipe,
        clip=f"clip_{video}",
        source=f"/footage/{video} 'é\".mp4",
        width=854,
        height=480,
        time_range=(0.0, 1.0),
    )


def video_of(dataset: str, video_id: str) -> StoredVideo:
    (video,) = present_videos(dataset, [video_id])
    return video


def ids(dataset: str, version: int | None = None) -> list[str]:
    return [video.video_id for video in open_dataset(dataset, version).videos]


def test_a_version_describes_its_videos_without_opening_a_shard(tmp_path: Path) -> None:
    dataset = str(tmp_path / "dataset")
    assert not dataset_exists(dataset)
    assert present_videos(dataset) == ()
    second = shard_of("b", first_frame=5, num_rows=3)
    first = shard_of("b", first_frame=0)

    version = publish(dataset, [second, shard_of("a", num_rows=2), first])

    snapshot = open_dataset(dataset)
    assert snapshot.version == version
    assert [video.clip for video in snapshot.videos] == ["clip_a", "clip_b"]
    video = snapshot.videos[1]
    assert [(shard.path, shard.first_frame) for shard in video.shards] == [(first.path, 0), (second.path, 5)]
    assert (video.num_frames, video.num_bytes, video.width, video.height) == (8, 200, 854, 480)
    assert (video.recipe, video.source, video.recipe_hash) == (RECIPE, first.source, RECIPE.hash())
    assert snapshot.gaps == (1, -1, 2, -2)
    assert (snapshot.num_frames, snapshot.num_bytes) == (10, 300)
    assert (snapshot.frames / first.path).uri == str(tmp_path / "dataset" / "frames" / first.path)


@pytest.mark.slow
def test_versions_are_listed_and_stay_open_over_checkpoints_of_the_log(tmp_path: Path) -> None:
    dataset = str(tmp_path)
    long_recipe = RECIPE.model_copy(update={"gaps": (1, -1, 2, -2, *range(3, 150))})  # the log must not cut it short
    assert publish(dataset, [shard_of("long", recipe=long_recipe)]) == 0
    for number in range(1, 45):
        assert publish(dataset, [shard_of(f"{number:02}")]) == number
    assert list((tmp_path / "frames" / "_delta_log").glob("*.checkpoint.parquet"))
    assert [(entry.version, entry.num_videos, entry.num_frames) for entry in list_versions(dataset)] == [
        (number, number + 1, 5 * (number + 1)) for number in range(45)
    ]
    assert open_dataset(dataset).videos[-1].recipe == long_recipe
    assert ids(dataset, 2) == ["01", "02", "long"]
    with pytest.raises(DatasetError, match="no version 77: expected 0 to 44"):
        open_dataset(dataset, 77)


def test_a_changed_recipe_replaces_the_video(tmp_path: Path) -> None:
    dataset = str(tmp_path)
    publish(dataset, [shard_of("a"), shard_of("b")])

    version = publish(dataset, [shard_of("a", num_rows=7, recipe=OTHER_RECIPE)])

    snapshot = open_dataset(dataset, version)
    assert [(video.video_id, video.num_frames) for video in snapshot.videos] == [("a", 7), ("b", 5)]
    assert snapshot.gaps == (1,)  # what every video has
    columns = {field.name for field in DeltaTable(str(tmp_path / "frames")).schema().fields}
    assert {"flow_p3", "flow_m3", "flow_p2"} <= columns
    assert [(entry.operation, entry.num_videos, entry.num_frames) for entry in list_versions(dataset)] == [
        ("CREATE TABLE", 2, 10),
        ("ADD COLUMN", 2, 10),
        ("WRITE", 2, 12),
    ]
    assert open_dataset(dataset, 0).gaps == (1, -1, 2, -2)


def test_a_renamed_video_replaces_itself_once(tmp_path: Path) -> None:
    dataset = str(tmp_path)
    publish(dataset, [shard_of("a"), shard_of("b")])
    before = video_of(dataset, "a")
    renamed = replace(shard_of("a"), path=shard_of("renamed").path, clip="new", source="/new.mp4")
    version = publish(dataset, [renamed], replaced=[before])
    assert publish(dataset, [renamed], replaced=[before]) == version  # as a retry does
    assert (
        publish(dataset, [replace(renamed, path=shard_of("late").path, source="/late.mp4")], replaced=[before])
        == version
    )
    assert [video.source for video in present_videos(dataset)] == [shard_of("b").source, "/new.mp4"]
    assert (list_versions(dataset)[-1].num_videos, list_versions(dataset)[-1].num_frames) == (2, 10)
    publish(dataset, [shard_of("a")], replaced=[video_of(dataset, "a")])  # it gets its first name back
    assert [video.clip for video in present_videos(dataset)] == ["clip_a", "clip_b"]


def test_a_removed_video_stays_in_earlier_versions(tmp_path: Path) -> None:
    dataset = str(tmp_path)
    publish(dataset, [shard_of("a"), shard_of("b"), shard_of("b", first_frame=5)])
    version = remove_videos(dataset, [video_of(dataset, "b")])
    assert (ids(dataset, version), ids(dataset, version - 1)) == (["a"], ["a", "b"])
    assert (list_versions(dataset)[-1].num_videos, list_versions(dataset)[-1].num_frames) == (1, 5)
    last = video_of(dataset, "a")
    with pytest.raises(DatasetError, match="would leave nothing"):
        remove_videos(dataset, [last])
    shutil.rmtree(tmp_path / "frames")
    with pytest.raises(DatasetError, match="no dataset at"):
        remove_videos(dataset, [last])
    assert not dataset_exists(dataset)


def test_a_video_that_another_writer_changed_meanwhile_stays(tmp_path: Path) -> None:
    dataset = str(tmp_path)
    publish(dataset, [shard_of("a"), shard_of("b")])
    stale = video_of(dataset, "a")
    version = publish(dataset, [shard_of("a", recipe=RECIPE.model_copy(update={"fps": 12.0}))])
    assert remove_videos(dataset, [stale]) == version
    publish(dataset, [shard_of("new")], replaced=[stale])
    assert ids(dataset) == ["a", "b", "new"]


@pytest.mark.slow
@pytest.mark.parametrize(("place", "num_commits"), [("tmp_path", 8), ("s3_root", 2)])
def test_concurrent_writers_lose_nothing_and_add_nothing_twice(
    place: str, num_commits: int, request: pytest.FixtureRequest
) -> None:
    dataset = f"{request.getfixturevalue(place)}/dataset"
    num_writers = 3

    def write(writer: int) -> None:
        for number in range(num_commits):
            publish(dataset, [shard_of(f"own_{writer}_{number}"), shard_of(f"shared_{number}")])

    with ThreadPoolExecutor(num_writers) as pool:
        list(pool.map(write, range(num_writers)))

    videos = present_videos(dataset)
    own = [f"own_{writer}_{number}" for writer in range(num_writers) for number in range(num_commits)]
    assert [video.video_id for video in videos] == [*own, *(f"shared_{number}" for number in range(num_commits))]
    assert all(len(video.shards) == 1 for video in videos)
    history = list_versions(dataset)
    assert [entry.version for entry in history] == list(range(num_writers * num_commits))  # one writer made each
    assert history[-1].num_videos == len(videos)


@pytest.mark.parametrize("missing", ["nothing_here", "a_file"])
def test_a_place_without_a_dataset_is_an_error(tmp_path: Path, missing: str) -> None:
    (tmp_path / "a_file").write_text("not a folder")
    with pytest.raises((DatasetError, StorageError), match=missing):
        open_dataset(str(tmp_path / missing))


def test_a_table_of_another_program_is_an_error(tmp_path: Path) -> None:
    write_deltalake(str(tmp_path / "frames"), pa.table({"x": [1]}))
    with pytest.raises(DatasetError, match="by another program"):
        open_dataset(str(tmp_path))
    with pytest.raises(DatasetError, match="by another program"):
        publish(str(tmp_path), [shard_of("a")])


def test_missing_frames_are_an_error(tmp_path: Path) -> None:
    publish(str(tmp_path), [shard_of("a", first_frame=0), shard_of("a", first_frame=6)])
    with pytest.raises(DatasetError, match="expected only whole shards"):
        open_dataset(str(tmp_path))


def test_an_unknown_recipe_is_an_error(tmp_path: Path) -> None:
    publish(str(tmp_path), [shard_of("a")])
    log = tmp_path / "frames" / "_delta_log" / "00000000000000000000.json"
    log.write_text(log.read_text().replace("jpeg_quality", "webp_quality"))
    with pytest.raises(DatasetError, match="recipe that this version of the project does not know"):
        open_dataset(str(tmp_path))


def test_an_outage_is_told_in_one_line(monkeypatch: pytest.MonkeyPatch) -> None:
    arrow = " \x1b[31m\u21b3\x1b[0m "
    told = f"Generic S3 error\n{arrow}HTTP error\n {arrow}Connection refused (os error 111)\n"

    def fail(*_: object, **__: object) -> None:
        raise OSError(told)

    monkeypatch.setattr("tasks.dataset.tables.DeltaTable", fail)
    with pytest.raises(StorageError) as caught:
        open_dataset("/dataset")
    assert "frames: Generic S3 error: Connection refused (os error 111); check the address" in str(caught.value)
    assert "\n" not in str(caught.value)
