"""Rejections are stored, counted and forgotten, whatever the names of the files are."""

from __future__ import annotations

import os
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path

import pytest
from deltalake import DeltaTable

from tasks.base.errors import REJECTION_REASONS, InputError, Rejection, parse_reasons
from tasks.dataset.rejections import forget_rejected, read_rejected, record_rejected
from tasks.dataset.tables import MAX_SMALL_FILES

NAMES = [
    "line\nbreak.mp4",
    'quote\'s "both".mp4',
    "back\\slash\\n.mp4",
    "'; delete from t where '1'='1.mp4",
    "🦎 ä.mp4",
]


def _rejection(source: str, detail: str = "") -> Rejection:
    return Rejection(source=source, stage="ingest", reason="corrupt", detail=detail, video_id="v")


def test_any_name_is_stored_counted_and_forgotten(tmp_path: Path) -> None:
    # Parquet can not store bytes that are not UTF-8
    dataset = str(tmp_path)
    invalid = os.fsdecode(b"\xff.mp4")
    for _ in range(2):
        record_rejected(dataset, [_rejection(name, f"can not read {name}") for name in (*NAMES, invalid)])
    found = {rejection.source: (rejection.attempts, rejection.detail) for rejection in read_rejected(dataset)}
    assert found == {name: (2, f"can not read {name}") for name in (*NAMES, "\\udcff.mp4")}
    forget_rejected(dataset, NAMES[:3])
    assert {rejection.source for rejection in read_rejected(dataset)} == {*NAMES[3:], "\\udcff.mp4"}


def test_repeated_rejections_are_counted(tmp_path: Path) -> None:
    dataset = str(tmp_path)
    assert read_rejected(dataset) == ()
    forget_rejected(dataset, ["a"])
    assert not (tmp_path / "rejected").exists()
    first = _rejection("a", "at frame 3")
    record_rejected(dataset, [first, first, replace(first, source="b", video_id=None)])
    record_rejected(dataset, [replace(first, reason="crashed", detail="x" * 5000)])
    found = {rejection.source: rejection for rejection in read_rejected(dataset)}
    assert {source: rejection.attempts for source, rejection in found.items()} == {"a": 2, "b": 1}
    assert (found["a"].reason, len(found["a"].detail)) == ("crashed", 2000)
    assert found["a"].first_seen < found["a"].last_seen


def test_rejections_of_concurrent_writers_are_all_counted(tmp_path: Path) -> None:
    with ThreadPoolExecutor(3) as pool:
        list(pool.map(lambda _: record_rejected(str(tmp_path), [_rejection("a")]), range(9)))
    assert [rejection.attempts for rejection in read_rejected(str(tmp_path))] == [9]


@pytest.mark.slow
def test_many_transactions_leave_few_files(tmp_path: Path) -> None:
    for number in range(MAX_SMALL_FILES + 5):
        record_rejected(str(tmp_path), [_rejection(f"{number}")])
    assert len(DeltaTable(tmp_path / "rejected").file_uris()) < 10
    assert len(read_rejected(str(tmp_path))) == MAX_SMALL_FILES + 5


def test_reasons_are_of_the_closed_list() -> None:
    assert parse_reasons(["corrupt", "timeout", "corrupt"]) == {"corrupt", "timeout"}
    assert parse_reasons(["all"]) == set(REJECTION_REASONS)
    with pytest.raises(InputError, match=r"unknown rejection reason 'ugly', 'Corrupt': expected all, not_found, "):
        parse_reasons(["ugly", "corrupt", "Corrupt"])
