"""The log entry by entry against deltalake: each reads what the other has written."""

from __future__ import annotations

import json
import random
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pyarrow as pa
import pytest
from deltalake import CommitProperties, DeltaTable, Transaction, write_deltalake
from deltalake.exceptions import CommitFailedError
from deltalake.transaction import AddAction, RemoveAction

from tasks.dataset import SCHEMA_VERSION, Recipe, WrittenShard, _log, list_clips, open_dataset, publish, remove_videos
from tasks.dataset._log import find_log
from tasks.dataset._tables import TABLE_PROPERTIES, commit_properties, open_table, retry_commit, writer_of
from tasks.dataset.masks import read_masks
from tasks.errors import DatasetError, StorageAwayError, StorageError
from tasks.release import VERSION
from tasks.storage import location, storage_options

COLUMNS = ["path", "size_bytes", "modification_time", "num_records", "min.x"]


@pytest.fixture(autouse=True)
def small(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(_log, "COMMITS_PER_CHECKPOINT", 3)
    monkeypatch.setattr(_log, "_ROWS_AT_ONCE", 4)
    monkeypatch.setattr("tasks.storage._spool.MOST_IN_MEMORY", 5)


@pytest.fixture
def uri(request: pytest.FixtureRequest, tmp_path: Path) -> str:
    uri = f"{request.getfixturevalue('s3_root') if getattr(request, 'param', '') == 's3' else tmp_path}/table"
    schema = pa.schema({"x": pa.int64()})
    DeltaTable.create(uri, schema, configuration=TABLE_PROPERTIES, storage_options=storage_options(uri))
    return uri


def file(path: str, number: int = 1) -> AddAction:
    stats = {"numRecords": number, "minValues": {"x": -number}}
    return AddAction(path, 10 * number, {}, 1000 + number, True, json.dumps(stats))


def add(uri: str, paths: str) -> None:
    for path in paths:
        find_log(uri).commit([file(path)], [])


def theirs(uri: str, version: int | None = None) -> dict[str, dict]:
    entries = pa.table(open_table(uri, version).get_add_actions(flatten=True)).select(COLUMNS)
    return {entry["path"]: entry for entry in entries.sort_by("path").to_pylist()}


def ours(uri: str) -> list[dict]:
    return sorted(find_log(uri).entries(), key=lambda entry: entry["path"])


@pytest.mark.parametrize("uri", ["disk", "s3"], indirect=True)
def test_both_take_turns_and_agree_on_every_version(uri: str) -> None:
    chance, versions = random.Random(0), [set()]
    for version in range(1, 9 if uri.startswith("s3") else 60):
        touched = set(chance.sample("abcdefghijkl", 3))  # what was removed comes again
        added, removed = [file(path, version) for path in touched - versions[-1]], touched & versions[-1]
        if version % 7:
            find_log(uri).commit(added, removed)
        else:
            table, actions = open_table(uri), [*added, *(RemoveAction(path, True, 2**41, 1) for path in removed)]
            table.create_write_transaction(actions, "append", table.schema())
            open_table(uri).create_checkpoint()
        versions.append(versions[-1] ^ touched)
        assert ours(uri) == list(theirs(uri).values())
        assert {entry["path"] for entry in find_log(uri).entries("abc".__contains__)} == versions[-1] & set("abc")
    add(uri, "xyz")
    assert sum(name.endswith(".parquet") for name in (location(uri) / "_delta_log").file_names()) == 3
    assert [set(theirs(uri, version)) for version in range(1, len(versions))] == versions[1:]
    assert writer_of(uri) == VERSION


def test_a_checkpoint_holds_all_that_the_commits_did(uri: str) -> None:
    table, noted = open_table(uri), CommitProperties(app_transactions=[Transaction("other", 7)])
    table.create_write_transaction([file("a")], "append", table.schema(), commit_properties=noted)
    Path(uri, "a").touch()
    find_log(uri).commit([], ["a"])
    add(uri, "bcde")
    for commit in sorted(Path(uri).glob("_delta_log/*.json"))[:-1]:
        commit.unlink()
    after = open_table(uri)
    assert (list(theirs(uri)), after.transaction_version("other")) == (list("bcde"), 7)
    assert (after.schema(), after.metadata().id) == (table.schema(), table.metadata().id)
    assert after.metadata().configuration == TABLE_PROPERTIES
    assert after.vacuum(0, enforce_retention_duration=False) == ["a"]


@pytest.mark.parametrize("uri", ["disk", "s3"], indirect=True)
def test_writers_of_both_kinds_at_once_lose_nothing(uri: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(_log, "COMMITS_PER_CHECKPOINT", 5)

    def commit(path: str) -> None:
        if path.islower():
            return add(uri, path)
        table = open_table(uri)
        return table.create_write_transaction(
            [file(path)], "append", table.schema(), commit_properties=commit_properties()
        )

    late = find_log(uri)
    with ThreadPoolExecutor(4) as threads:
        list(threads.map(lambda path: retry_commit(lambda: commit(path), uri), "aBcDeFgHiJkL"))
    with pytest.raises(CommitFailedError):
        late.commit([file("late")], [])
    assert (set(theirs(uri)), open_table(uri).version()) == (set("aBcDeFgHiJkL"), 12)


@pytest.mark.parametrize("hint", ["", "{}", '{"version": 3, "size": 5}', '{"version": 2, "size": 4}'])
def test_a_wrong_hint_of_the_last_checkpoint_does_no_harm(uri: str, hint: str) -> None:
    add(uri, "abcdefg")
    Path(uri, "_delta_log/_last_checkpoint").write_text(hint)
    assert ours(uri) == list(theirs(uri).values())
    add(uri, "h")
    assert (list(theirs(uri)), find_log(uri).checkpoint) == (list("abcdefgh"), 8)


def test_a_commit_stands_without_its_checkpoint(
    uri: str, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    with monkeypatch.context() as broken:
        broken.setattr("tempfile.tempdir", f"{uri}/missing")
        add(uri, "abc")
    assert "left to a later commit" in caplog.text
    add(uri, "d")
    assert (list(theirs(uri)), find_log(uri).checkpoint) == (list("abcd"), 4)


def test_damage_is_told_with_what_mends_it(uri: str) -> None:
    add(uri, "abcd")
    folder = Path(uri, "_delta_log")
    (checkpoint,) = folder.glob("*.parquet")
    checkpoint.write_bytes(b"no Parquet")
    with pytest.raises(StorageAwayError, match="remove it and _last_checkpoint"):
        ours(uri)
    checkpoint.unlink()
    (folder / "_last_checkpoint").unlink()
    assert ours(uri) == list(theirs(uri).values())
    max(folder.glob("*.json")).write_text('{"add": ')
    with pytest.raises(StorageError, match=r"4\.json is damaged"):
        ours(uri)


def test_a_table_of_a_later_protocol_is_not_written(uri: str) -> None:
    add(uri, "a")
    open_table(uri).alter.set_table_properties({"delta.enableChangeDataFeed": "true"})
    assert len(ours(uri)) == 1
    with pytest.raises(DatasetError, match="to reader 1 and writer 4; expected 1 and 2"):
        list(find_log(uri, to_write=True).entries())


def test_clips_are_listed_as_the_dataset_has_them(tmp_path: Path) -> None:
    uri, recipe = str(tmp_path), Recipe(schema_version=SCHEMA_VERSION)
    alike = {"recipe": recipe, "source": "s", "width": 8, "height": 6, "num_bytes": 1, "num_rows": 2}
    for number in range(23):  # with a checkpoint, and names that differ in case only
        video = {**alike, "video_id": f"{7 * number % 23:08d}", "clip": f"{'йЙ'[number % 2]}{number % 15}"}
        parts = [(shot, first) for first in (2, 0) for shot in range(1 + number % 3)]
        publish(uri, [WrittenShard(path=f"{number}-{a}-{b}", shot=a, first_frame=b, **video) for a, b in parts])
    remove_videos(uri, open_dataset(uri).videos[::5])
    snapshot = open_dataset(uri)
    assert list_clips(uri) == (snapshot.pin, snapshot.clips)


def test_what_is_no_dataset_is_told(tmp_path: Path) -> None:
    with pytest.raises(DatasetError, match="no dataset at"):
        list_clips(str(tmp_path))
    for table in ("frames", "masks"):
        write_deltalake(tmp_path / table, pa.table({"x": [1]}))
    with pytest.raises(DatasetError, match="not written by ingest"):
        list_clips(str(tmp_path))
    with pytest.raises(DatasetError, match="not written by gwm segment-dataset"):
        read_masks(str(tmp_path))
