"""Finished shards are delivered while others are written, and uploads are checked."""

from __future__ import annotations

import hashlib
from pathlib import Path
from unittest.mock import patch

import pytest

from tasks.base.errors import StorageError
from tasks.dataset.writer import FinishedShard, Outbox, etags
from tasks.storage.hashing import hash_bytes
from tasks.storage.location import Location, location


def _finished(folder: Path, name: str, target: Location | None = None) -> FinishedShard:
    data = bytes(range(256)) * 40
    (folder / f".{name}").write_bytes(data)
    return FinishedShard(file=folder / f".{name}", sha256=hash_bytes(data), target=target or location(folder / name))


def test_a_shard_waits_for_the_next_and_the_last_for_the_end(tmp_path: Path) -> None:
    names = ("first", "second", "last")
    with Outbox() as outbox:
        for name in names:
            outbox.put(_finished(tmp_path, name))
        assert (tmp_path / "first").exists()  # there is no room for a fourth
        assert not (tmp_path / "last").exists()
        outbox.flush()
    assert sorted(path.name for path in tmp_path.iterdir()) == sorted(names)


def test_a_shard_at_hand_is_discarded_with_its_outbox(tmp_path: Path) -> None:
    with Outbox() as outbox:
        outbox.put(_finished(tmp_path, "shard"))
    assert not list(tmp_path.iterdir())


def test_a_failed_delivery_is_an_error_and_leaves_no_files(tmp_path: Path) -> None:
    with Outbox() as outbox:
        outbox.put(_finished(tmp_path, "first", location(tmp_path / "no folder" / "first")))
        outbox.put(_finished(tmp_path, "second"))
        with pytest.raises(StorageError, match=r"can not write .*no folder/first"):
            outbox.flush()
    assert not list(tmp_path.iterdir())


def test_an_upload_is_checked_by_its_etag(tmp_path: Path, s3_root: str) -> None:
    target = location(s3_root) / "shard.parquet"
    with patch("tasks.dataset.writer._stored_sha256", side_effect=AssertionError("read back, though the ETag tells")):
        for _ in range(2):  # an unpublished one of the same bytes is written again
            _finished(tmp_path, "shard", target).deliver()
    assert target.size() == 256 * 40


@pytest.mark.parametrize("is_damaged", [True, False])
def test_without_a_known_etag_the_object_is_read_back(tmp_path: Path, s3_root: str, is_damaged: bool) -> None:
    shard = _finished(tmp_path, "shard", location(s3_root) / "shard.parquet")
    if is_damaged:  # as if the bytes had changed on their way
        shard.file.write_bytes(b"x" * shard.file.stat().st_size)
    with patch("tasks.dataset.writer.etags", return_value={"of what was encrypted"}):
        if is_damaged:
            with pytest.raises(StorageError, match=r"bytes with ETag .* other than the"):
                shard.deliver()
        else:
            shard.deliver()


def test_the_etag_of_parts_is_that_of_their_hashes(tmp_path: Path) -> None:
    file = tmp_path / "file"
    file.write_bytes(b"abcde")
    md5s = b"".join(hashlib.md5(part).digest() for part in (b"ab", b"cd", b"e"))
    assert etags(file, 2) == {hashlib.md5(b"abcde").hexdigest(), hashlib.md5(md5s).hexdigest() + "-3"}
