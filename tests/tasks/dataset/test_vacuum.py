from __future__ import annotations

import os
import time
from pathlib import Path

import pytest

from tasks.base.errors import DatasetError, InputError, Rejection
from tasks.dataset.publish import publish
from tasks.dataset.rejections import read_rejected, record_rejected
from tasks.dataset.vacuum import vacuum
from tasks.storage.location import location
from tests.tasks.dataset.test_catalog import OTHER_RECIPE, shard_of


def _write(path: Path, *, hours: float = 30) -> Path:
    """Write a file of ten bytes that looks ``hours`` old."""
    path.write_bytes(b"x" * 10)
    os.utime(path, (time.time() - 3600 * hours,) * 2)
    return path


@pytest.fixture
def dataset(tmp_path: Path) -> Path:
    """Version 0 has a and b; version 1 has b and a under another recipe; all files are old."""
    shards = [shard_of("a"), shard_of("b"), shard_of("a", recipe=OTHER_RECIPE)]
    publish(str(tmp_path), shards[:2])
    publish(str(tmp_path), shards[2:])
    for shard in shards:
        _write(tmp_path / "frames" / shard.path)
    return tmp_path


def test_only_old_files_that_no_version_uses_are_removed(dataset: Path) -> None:
    frames = dataset / "frames"
    kept = set(frames.iterdir()) | {_write(frames / "young.parquet", hours=23)}
    orphan = _write(frames / "orphan.parquet")
    half = _write(frames / ".half.parquet.partial")
    log = {path.name: path.read_bytes() for path in (frames / "_delta_log").iterdir()}

    assert vacuum(str(dataset), dry_run=True) == {"frames/orphan.parquet": 10}
    assert orphan.exists()
    assert vacuum(str(dataset)) == {"frames/orphan.parquet": 10}

    assert not half.exists()
    assert set(frames.iterdir()) == kept
    assert {path.name: path.read_bytes() for path in (frames / "_delta_log").iterdir()} == log
    assert vacuum(str(dataset), older_than_hours=0) == {"frames/young.parquet": 10}


def test_the_small_tables_are_cleaned_too(dataset: Path) -> None:
    for _ in range(2):
        record_rejected(str(dataset), [Rejection(source="a", stage="hash", reason="corrupt", detail="")])
    orphan = _write(dataset / "rejected" / "part-00000.parquet")
    assert vacuum(str(dataset)) == {"rejected/part-00000.parquet": 10}
    assert not orphan.exists()
    assert read_rejected(str(dataset))[0].attempts == 2


def test_a_place_without_a_dataset_is_an_error(tmp_path: Path) -> None:
    with pytest.raises(DatasetError, match="no dataset at"):
        vacuum(str(tmp_path))
    with pytest.raises(InputError, match="expected 0 or more"):
        vacuum(str(tmp_path), older_than_hours=-1)


def test_orphans_on_an_object_store_are_removed(s3_root: str) -> None:
    dataset = f"{s3_root}/dataset"
    publish(dataset, [shard_of("a")])
    frames = location(dataset) / "frames"
    (frames / shard_of("a").path).write_bytes(b"x")
    (frames / "orphan.parquet").write_bytes(b"xyz")
    assert vacuum(dataset, older_than_hours=1) == {}
    time.sleep(1.1)  # S3 tells times in whole seconds
    assert vacuum(dataset, older_than_hours=0) == {"frames/orphan.parquet": 3}
    assert [place.name for place in frames.list()] == [shard_of("a").path]
