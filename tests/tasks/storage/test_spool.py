"""Lists in temporary files against those of Python, and listings entry by entry against those of fsspec."""

from __future__ import annotations

import pickle
import random
from pathlib import Path

import psutil
import pytest

from tasks.errors import StorageError
from tasks.storage import SpooledDict, iterate_entries, location, repeated, spooled
from tasks.storage._spool import MOST_IN_MEMORY


@pytest.mark.parametrize("count", [3, MOST_IN_MEMORY, MOST_IN_MEMORY + 1, 2500])
def test_a_spool_reads_like_a_tuple(count: int) -> None:
    values = tuple(random.Random(0).sample(range(count), count))
    spool = spooled(iter(values))
    assert (len(spool), spool[0], spool[-1], tuple(spool[1::2])) == (count, values[0], values[-1], values[1::2])
    assert spool == values == pickle.loads(pickle.dumps(spool))
    assert spool not in (values[:-1], (*values[:-1], -1))
    with pytest.raises(IndexError):
        spool[count]
    assert list(spooled(values, key=lambda value: bytes([value % 7]))) == sorted(values, key=lambda value: value % 7)


@pytest.mark.parametrize("count", [7, 53, 54, 55, 500])
def test_runs_of_several_lengths_are_merged_as_python_sorts(count: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("tasks.storage._spool.MOST_IN_MEMORY", 2)
    monkeypatch.setattr("tasks.storage._spool._MERGED_AT_ONCE", 3)
    values = random.Random(count).sample(range(count), count)
    assert list(spooled(values, key=lambda value: value % 7)) == sorted(values, key=lambda value: value % 7)


def test_names_that_come_again_are_found() -> None:
    names = ["a", "A", "\udcff", "", "a", "\udcff", "a"]
    found = repeated(names)
    assert (len(found), [name in found for name in names]) == (2, [names.count(name) > 1 for name in names])


def test_a_spooled_dictionary_does_what_a_dictionary_does() -> None:
    ours, truth, chance = SpooledDict[int](), dict[str, int](), random.Random(0)
    for step in range(300):
        name = chance.choice(["a", "A", "", "1", "01", "й", "not utf-8 \udcff"])
        if chance.random() < 0.3:
            assert ours.pop(name, None) == truth.pop(name, None)
        else:
            ours[name] = truth[name] = step
        assert (len(ours), list(ours.items())) == (len(truth), list(truth.items()))


def test_the_file_goes_with_its_spool() -> None:
    spool = spooled(random.Random(seed).randbytes(1000) for seed in range(5000))
    with_it = psutil.Process().num_fds()
    del spool
    assert psutil.Process().num_fds() < with_it


def test_a_full_disk_is_told() -> None:
    kept = SpooledDict[bytes]()
    kept["first"] = b""
    kept._ask("PRAGMA max_page_count = 5")
    with pytest.raises(StorageError, match="disk is full; set TMPDIR"):
        kept["large"] = random.Random(0).randbytes(100_000)


@pytest.mark.parametrize("where", ["disk", "s3", "memory"])
def test_a_folder_is_listed_whole(where: str, tmp_path: Path, s3_root: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("tasks.storage._listing._KEYS_AT_ONCE", 2)
    place = location({"disk": tmp_path, "s3": s3_root, "memory": f"memory://{tmp_path.name}"}[where])
    for name in ("a b+.mp4", "b/1", "b/2", "c", "d/e/f", "й"):
        (place / name).write_bytes("one\nдва\n".encode())
    filesystem, path = place.fsspec()
    truth = sorted((entry["name"], entry["type"]) for entry in filesystem.ls(path, detail=True))
    assert sorted((entry["name"], entry["type"]) for entry in iterate_entries(place.uri)) == truth
    assert sorted(place.folder_names()) == ["b", "d"]
    assert sorted(place.file_names()) == ["a b+.mp4", "c", "й"]
    assert list((place / "missing").folder_names()) == []
    assert list((place / "c").read_lines()) == ["one", "два"]
