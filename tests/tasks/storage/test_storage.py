"""The same files on a disk, on a real S3 server and in fsspec's memory, which stands for all its other drivers."""

from __future__ import annotations

import itertools
import os
import pickle
import threading
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from botocore.exceptions import EndpointConnectionError

from tasks.base.errors import StorageError
from tasks.storage.links import TEMPORARY_SUFFIX
from tasks.storage.location import Location, location, prove_writable


@pytest.fixture(params=["local", "memory", "s3"])
def folder(request: pytest.FixtureRequest, tmp_path: Path) -> Location:
    if request.param == "s3":
        return location(request.getfixturevalue("s3_root"))
    place = location(tmp_path / "folder" if request.param == "local" else f"memory://{tmp_path.name}")
    place.delete()
    return place


def test_files_are_written_read_listed_and_deleted(folder: Location, tmp_path: Path) -> None:
    for name in ("step_2/model", "step_10/model", "top"):
        (folder / name).write_bytes(b"first")
    place = pickle.loads(pickle.dumps(folder / "top"))
    place.write_bytes(b"second")
    assert place.read_bytes() == b"second"
    assert (place.exists(), place.is_folder(), place.size(), place.name) == (True, False, 6, "top")
    assert abs(datetime.now(UTC) - place.modified()) < timedelta(minutes=5)
    with place.open_input() as stream:
        stream.seek(3)
        assert stream.read() == b"ond"

    names = [place.uri.removeprefix(folder.uri) for place in folder.list(recursive=True)]
    assert names == ["/step_10/model", "/step_2/model", "/top"]
    assert [place.name for place in folder.list()] == ["top"]
    assert [place.name for place in folder.list_folders()] == ["step_10", "step_2"]

    (folder / "step_2/model").delete()
    for _ in range(2):
        (folder / "step_10").delete()
    assert [place.name for place in folder.list(recursive=True)] == ["top"]
    assert (folder / "step_10").list() == ()


def test_new_files_never_replace_old_ones(folder: Location, tmp_path: Path) -> None:
    with ThreadPoolExecutor(8) as pool:
        written = list(pool.map(lambda number: (folder / "version").write_new(b"%d" % number), range(8)))
    assert written.count(True) == 1
    assert (folder / "version").read_bytes() == b"%d" % written.index(True)

    file = tmp_path / "file"
    for content, is_new in ((b"first", True), (b"second", False)):
        file.write_bytes(content)
        assert (folder / "shard").upload_new(file) is is_new
    assert (folder / "shard").read_bytes() == b"first"
    (folder / "shard").upload(file)
    assert (folder / "shard").read_bytes() == b"second"
    assert [place.name for place in folder.list()] == ["shard", "version"]


@pytest.mark.slow
def test_a_file_that_is_being_replaced_is_read_whole(folder: Location) -> None:
    """A reader that asks for the size first, and then for the bytes, would mix two versions."""
    place = folder / "progress.json"
    versions = [bytes([65 + number]) * (100 + 7 * number) for number in range(8)]
    place.write_bytes(versions[0])
    ended = threading.Event()

    def write() -> None:
        for version in itertools.cycle(versions):
            if ended.is_set():
                return
            place.write_bytes(version)

    with ThreadPoolExecutor(1) as pool:
        writer = pool.submit(write)
        try:
            seen = [place.read_bytes() for _ in range(60)]
            while len(set(seen)) < 2:
                seen.append(place.read_bytes())
        finally:
            ended.set()
        writer.result()
    assert set(seen) <= set(versions)


def test_a_place_is_proved_writable_and_left_clean(folder: Location, tmp_path: Path) -> None:
    prove_writable(folder)
    assert folder.list() == ()
    (tmp_path / "file").write_bytes(b"in the way")
    for place in (str(tmp_path / "file" / "folder"), "/proc/nowhere"):
        with pytest.raises(StorageError, match=r"is not writable: can not make the folder.*free space"):
            prove_writable(location(place))


def test_a_failed_write_leaves_the_old_file_only(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    place = location(tmp_path / "file")
    place.write_bytes(b"old")

    def full_disk(descriptor: int) -> None:
        raise OSError(28, "No space left on device")

    monkeypatch.setattr(os, "fsync", full_disk)
    with pytest.raises(StorageError, match="No space left"):
        place.write_bytes(b"new")
    assert place.read_bytes() == b"old"
    assert [path.name for path in tmp_path.iterdir()] == ["file"]
    (tmp_path / f".file.0123{TEMPORARY_SUFFIX}").write_bytes(b"left by a killed writer")
    assert [place.name for place in location(tmp_path).list()] == ["file"]


def test_a_server_that_does_not_answer_is_a_storage_error(monkeypatch: pytest.MonkeyPatch) -> None:
    place = location("memory://away/file")

    def fail(*_: object, **__: object) -> None:
        raise EndpointConnectionError(endpoint_url="http://127.0.0.1:9")

    monkeypatch.setattr(place.fsspec()[0], "pipe_file", fail)
    with pytest.raises(StorageError, match="can not write memory://away/file: Could not connect"):
        place.write_bytes(b"x")


def test_local_uris_become_absolute_paths(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HOME", str(tmp_path))
    for uri in ("a b", "./a b/", "~/a b", f"file://{tmp_path}/a%20b", tmp_path / "a b"):
        assert location(uri).local_path == tmp_path / "a b"
    with pytest.raises(StorageError, match="not on this machine"):
        _ = location("s3://bucket/key").local_path


@pytest.mark.parametrize("relative", ["../up", "a/../../up", "/etc", "", "a//b", "."])
def test_a_joined_path_stays_in_the_folder(tmp_path: Path, relative: str) -> None:
    with pytest.raises(StorageError, match="expected a relative path"):
        location(tmp_path) / relative


@pytest.mark.parametrize(
    ("uri", "message"),
    [
        *((uri, "expected a path") for uri in ("nosuchscheme://bucket/key", "", "   ", "~no such user/data")),
        *((uri, "into the environment") for uri in ("s3://key:hidden@bucket/data", "https://user:hidden@host/data")),
    ],
)
def test_a_bad_uri_is_rejected_without_repeating_its_password(uri: str, message: str) -> None:
    with pytest.raises(StorageError, match=message) as caught:
        location(uri)
    assert "hidden" not in str(caught.value)
