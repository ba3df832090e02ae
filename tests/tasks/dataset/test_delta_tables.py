"""The tables under other Delta writers, unusual table properties, damaged logs, and logs of earlier releases."""

from __future__ import annotations

import json
import re
import shutil
from collections.abc import Callable
from pathlib import Path

import pyarrow as pa
import pyarrow.compute as pc
import pytest
from deltalake import DeltaTable, write_deltalake

from tasks.base.errors import DatasetError, StorageError
from tasks.dataset.catalog import list_versions, open_dataset, present_videos
from tasks.dataset.masks import MaskMethod, complete_masks, read_masks, read_objects, with_masks
from tasks.dataset.publish import publish, remove_videos
from tasks.dataset.vacuum import vacuum
from tests.tasks.dataset.test_catalog import ids, shard_of
from tests.tasks.dataset.test_masks import THINGS, numbers, segment
from tests.tasks.support.training_data import write_clip

RIGHT = {"clip_0": 1, "clip_1": 2, "clip_2": 3}
TABLES = ["frames", "masks"]


@pytest.fixture
def uri(tmp_path: Path) -> str:
    """Three clips with different masks. Both tables are at version 2."""
    for clip in range(3):
        add_clip(str(tmp_path), clip)
    return str(tmp_path)


def add_clip(uri: str, clip: int) -> None:
    publish(uri, write_clip(Path(uri), clip, 3, (1,)))
    segment(open_dataset(uri), THINGS, clip, number=clip + 1)


def rows_of(table: DeltaTable) -> pa.Table:
    return table.to_pyarrow_dataset().to_table()


def files_of(uri: str) -> set[Path]:
    return set(Path(uri).rglob("*"))


def merge(table: DeltaTable) -> None:
    same = "a.video_id = b.video_id and a.frame_index = b.frame_index"
    table.merge(rows_of(table)[:1], same, source_alias="a", target_alias="b").when_matched_update_all().execute()


REWRITES: dict[str, Callable[[DeltaTable], object]] = {
    "compact": lambda table: table.optimize.compact(),
    "z_order": lambda table: table.optimize.z_order(["frame_index"]),
    "delete": lambda table: table.delete("frame_index = 1"),
    "update": lambda table: table.update({"shot": "7"}, predicate="frame_index = 2"),
    "merge": merge,
    "overwrite": lambda table: write_deltalake(table, rows_of(table), mode="overwrite"),
    "append": lambda table: write_deltalake(table, rows_of(table)[:3], mode="append"),
    "new_schema": lambda table: write_deltalake(table, pa.table({"x": [1]}), mode="overwrite", schema_mode="overwrite"),
}


@pytest.mark.slow
@pytest.mark.parametrize("rewrite", REWRITES)
@pytest.mark.parametrize("name", TABLES)
def test_a_rewritten_table_is_refused_until_it_is_restored(uri: str, name: str, rewrite: str) -> None:
    snapshot = open_dataset(uri)
    table = DeltaTable(f"{uri}/{name}")
    REWRITES[rewrite](table)
    DeltaTable(f"{uri}/{name}").alter.set_table_description("a later commit, which is no better")
    before = files_of(uri)
    calls = [lambda: numbers(uri), lambda: vacuum(uri, older_than_hours=0)]
    if name == "frames":
        calls += [lambda: present_videos(uri), lambda: publish(uri, [shard_of("a")]), lambda: list_versions(uri)]
    else:
        calls += [lambda: complete_masks(uri, snapshot.clips), lambda: segment(snapshot, THINGS, 0, number=1)]
    for call in calls:
        with pytest.raises(DatasetError, match=r"by another program.*DeltaTable\.restore\(2\)") as caught:
            call()
    assert files_of(uri) == before

    exec(re.findall(r'python -c "(.*)"', str(caught.value))[0])  # the command in the message
    vacuum(uri, older_than_hours=0)
    add_clip(uri, 3)
    assert numbers(uri) == RIGHT | {"clip_3": 4}
    assert len(rows_of(DeltaTable(f"{uri}/{name}"))) == 12
    if name == "frames":
        assert [(each.version, each.num_frames) for each in list_versions(uri)[2:]] == [(2, 9), (5, 9), (6, 12)]
        with pytest.raises(DatasetError, match="Use version 2 instead"):  # restoring it now would lose a clip
            open_dataset(uri, 3)


def test_a_version_whose_files_are_gone_is_not_recommended(uri: str) -> None:
    table = DeltaTable(f"{uri}/masks")
    table.optimize.compact()
    table.vacuum(0, dry_run=False, enforce_retention_duration=False)
    with pytest.raises(DatasetError, match=r"No earlier version is complete.*gwm segment-dataset"):
        read_masks(uri)


def test_rows_hidden_by_a_deletion_vector_are_refused(uri: str) -> None:
    DeltaTable(f"{uri}/masks").alter.set_table_properties({"delta.enableDeletionVectors": "true"})
    assert numbers(uri) == RIGHT
    log = Path(uri, "masks/_delta_log")
    (add,) = (
        each["add"] for each in map(json.loads, (log / f"{1:020d}.json").read_text().splitlines()) if "add" in each
    )
    # An inline deletion vector in Z85: a Roaring bitmap that contains the row 1.
    vector = {"storageType": "i", "pathOrInlineDv": "^Bg9^0rr910000000000iXQKl0rr91000005c8Xg0rr91", "sizeInBytes": 34}
    removed = {"path": add["path"], "dataChange": True, "deletionTimestamp": 1}
    actions = [{"remove": removed}, {"add": add | {"deletionVector": vector | {"cardinality": 1}}}]
    (log / f"{4:020d}.json").write_text("\n".join(map(json.dumps, actions)))
    assert len(pa.table(DeltaTable(f"{uri}/masks").scan().read_all())) == 8
    with pytest.raises(DatasetError, match=r"DeltaTable\.restore\(3\)"):
        read_masks(uri)


def test_deleting_whole_clips_leaves_the_right_rows(uri: str) -> None:
    first, second, _ = open_dataset(uri).videos
    DeltaTable(f"{uri}/frames").delete(f"video_id = '{first.video_id}'")
    DeltaTable(f"{uri}/masks").delete(f"video_id = '{second.video_id}'")
    assert numbers(uri) == {"clip_1": 0, "clip_2": 3}
    DeltaTable(f"{uri}/frames").delete()
    assert [version.num_frames for version in list_versions(uri)] == [3, 6, 9, 6, 0]


def test_a_clip_that_lost_a_mask_shard_never_gets_shifted_masks(uri: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("tasks.dataset.masks._FRAMES_PER_FILE", 1)
    snapshot = open_dataset(uri)
    segment(snapshot, THINGS, 0, 1, 2, number=9)
    DeltaTable(f"{uri}/masks").delete("frame_index = 2")
    assert (set(numbers(uri).values()), complete_masks(uri, snapshot.clips)) == ({0}, [])
    DeltaTable(f"{uri}/masks").delete("frame_index = 0")
    with pytest.raises(DatasetError, match=r"DeltaTable\.restore\(4\)"):
        read_masks(uri)


def require_filters_to_find_all_rows(table: DeltaTable) -> None:
    rows = rows_of(table)
    for field in rows.schema:
        if not (pa.types.is_binary(field.type) or pa.types.is_list(field.type)):
            for value in rows[field.name].unique():
                equal = pc.field(field.name) == value
                assert table.to_pyarrow_dataset().count_rows(equal) == len(rows.filter(equal)), field.name


@pytest.mark.parametrize("name", TABLES)
def test_every_scalar_column_can_be_filtered(uri: str, name: str) -> None:
    require_filters_to_find_all_rows(DeltaTable(f"{uri}/{name}"))


@pytest.mark.slow
def test_a_log_that_release_0_2_wrote_without_deltalake_opens_and_is_continued(tmp_path: Path) -> None:
    """Commit n gave clip ``n % 3`` masks filled with n. Checkpoint 1 was pruned, and replaced masks were vacuumed."""
    uri = str(shutil.copytree(Path(__file__).parents[2] / "resources/dataset_own_log", tmp_path / "dataset"))

    def values() -> list[list[int]]:
        snapshot = with_masks(open_dataset(uri))
        return [[int(mask[20, 20]) for mask in read_objects(snapshot, clip)] for clip in snapshot.clips]

    assert values() == [[9, 9], [7, 7], [8, 8]]
    assert [len(DeltaTable(f"{uri}/masks", version).file_uris()) for version in range(9)] == [1, 2, *[3] * 7]
    add_clip(uri, 3)
    segment(open_dataset(uri), THINGS, 0, number=5)
    add_clip(uri, 4)
    assert [version.num_clips for version in list_versions(uri)] == [3, 3, 4, 5]  # one version sets a table property
    for name in TABLES:
        DeltaTable(f"{uri}/{name}").create_checkpoint()
        require_filters_to_find_all_rows(DeltaTable(f"{uri}/{name}"))
    assert len(vacuum(uri, older_than_hours=0)) == 1
    assert values() == [[5, 5], [7, 7], [8, 8], [4, 4, 4], [5, 5, 5]]


@pytest.mark.parametrize("missing", [0, 1])
@pytest.mark.parametrize("name", TABLES)
def test_a_log_with_a_missing_commit_is_refused(uri: str, name: str, missing: int) -> None:
    Path(uri, name, f"_delta_log/{missing:020d}.json").unlink()
    before = set(Path(uri, name).glob("_delta_log/*"))
    for call in (lambda: numbers(uri), lambda: vacuum(uri, older_than_hours=0), lambda: add_clip(uri, 3)):
        with pytest.raises(StorageError, match="_delta_log are missing or damaged, copy them again"):
            call()
    assert set(Path(uri, name).glob("_delta_log/*")) == before


def test_a_commit_missing_right_after_a_checkpoint_is_refused(uri: str) -> None:
    DeltaTable(f"{uri}/frames", version=0).create_checkpoint()
    Path(uri, f"frames/_delta_log/{1:020d}.json").unlink()
    with pytest.raises(StorageError, match="_delta_log are missing or damaged"):
        publish(uri, [shard_of("a")])


@pytest.mark.slow
@pytest.mark.parametrize(
    "properties",
    [
        {"delta.checkpoint.writeStatsAsJson": "false"},
        {"delta.checkpoint.writeStatsAsJson": "false", "delta.checkpoint.writeStatsAsStruct": "true"},
        {"delta.dataSkippingNumIndexedCols": "1"},
        {"delta.enableChangeDataFeed": "true"},
    ],
    ids=["no_statistics", "struct_statistics", "one_indexed_column", "change_data_feed"],
)
def test_tables_open_after_other_checkpoints_and_log_cleanup(uri: str, properties: dict[str, str]) -> None:
    videos = present_videos(uri)
    for name in TABLES:
        DeltaTable(f"{uri}/{name}").alter.set_table_properties(properties)
        DeltaTable(f"{uri}/{name}").create_checkpoint()
        for expired in ("_last_checkpoint", *(f"{version:020d}.json" for version in range(3))):
            Path(uri, name, "_delta_log", expired).unlink()
    assert (present_videos(uri), numbers(uri), vacuum(uri, older_than_hours=0)) == (videos, RIGHT, {})
    add_clip(uri, 3)
    assert (numbers(uri), list_versions(uri)[-1].num_frames) == (RIGHT | {"clip_3": 4}, 12)
    with pytest.raises(DatasetError, match="no version 1: its log can not be read"):
        open_dataset(uri, 1)


def test_append_only_tables_are_only_appended_to(uri: str) -> None:
    for name in TABLES:
        DeltaTable(f"{uri}/{name}").alter.set_table_properties({"delta.appendOnly": "true"})
    add_clip(uri, 3)
    with pytest.raises(DatasetError, match=r"turn off delta\.appendOnly"):
        segment(open_dataset(uri), MaskMethod(name="things", version="9"), 0, number=9)
    with pytest.raises(DatasetError, match=r"turn off delta\.appendOnly"):
        remove_videos(uri, present_videos(uri)[:1])
    assert numbers(uri) == RIGHT | {"clip_3": 4}


@pytest.mark.parametrize(("has_all_commits", "num_kept"), [(True, 3), (False, 5)])
def test_old_checkpoints_are_deleted_if_commits_can_replace_them(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, has_all_commits: bool, num_kept: int
) -> None:
    monkeypatch.setattr("tasks.dataset.tables._COMMITS_PER_CHECKPOINT", 2)
    monkeypatch.setattr("tasks.dataset.entries.TABLE_PROPERTIES", {"delta.checkpointInterval": "2"})
    for version in range(10):
        publish(str(tmp_path), [shard_of(str(version))])
        if version == 2 and not has_all_commits:
            (tmp_path / f"frames/_delta_log/{0:020d}.json").unlink()
    assert len(list(tmp_path.glob("frames/_delta_log/*.checkpoint.parquet"))) == num_kept
    assert [len(ids(str(tmp_path), version)) for version in range(1, 10)] == list(range(2, 11))
