"""The output folder: crashes, its budget, a full disk, and its queries."""

from __future__ import annotations

import math
import resource
import shutil
from contextlib import closing
from datetime import UTC, datetime, timedelta
from pathlib import Path
from types import SimpleNamespace

import pytest

from tasks.base.errors import NewerReleaseError, StorageError
from tasks.watch.records import Crossing, Event, EventReport
from tasks.watch.store import EventStore
from tests.tasks.support.passing_ball import read_lines

START = datetime(2024, 5, 6, 12, 59, tzinfo=UTC)


def report(number: int, camera: str = "gate", **fields: object) -> EventReport:
    start = START + timedelta(seconds=number)
    values = {"path": (), "box": (0, 0, 1, 1), "size": 0.1, "confidence": 1, "zones": (), "crossings": (), "model": ""}
    event = Event(id=f"20240506T125900-{number}", camera=camera, start=start, end=start, **values | fields)
    return EventReport(event, b"j" * 1000, b"m" * 100_000)


def opened(folder: Path, said: list[str] | None = None) -> closing[EventStore]:
    return closing(EventStore(folder, 10**6, pytest.fail if said is None else said.append))


def test_the_remains_of_a_crash_are_removed(tmp_path: Path) -> None:
    with opened(tmp_path) as store:
        store.add_event(report(0))
        with pytest.raises(StorageError, match="another gwm watch"):
            opened(tmp_path)
    with (tmp_path / "events.jsonl").open("a") as file:
        file.write('{"format":1,"id":"2024')
    (leftover := tmp_path / "clips/2024-05-06/.a.mp4.1.partial").touch()
    with opened(tmp_path) as store:
        store.add_event(report(1))
    assert [each["id"][-1] for each in read_lines(tmp_path / "events.jsonl")] == ["0", "1"]
    assert not leftover.exists()


def test_a_newer_format_is_refused_and_kept(tmp_path: Path) -> None:
    (tmp_path / "events.jsonl").write_text(line := '{"format":2}\n')
    with pytest.raises(NewerReleaseError, match="format 2"):
        opened(tmp_path)
    assert (tmp_path / "events.jsonl").read_text() == line


def test_clips_stay_within_their_budget_across_restarts_and_all_events_stay(tmp_path: Path) -> None:
    (own := tmp_path / "clips/2024-05-06/mine.mp4").parent.mkdir(parents=True)
    own.touch()
    said = list[str]()
    for run in range(2):
        with opened(tmp_path, said) as store:
            for number in range(20 * run, 20 * run + 20):
                last = store.add_event(report(number, path=((0, 0, 0),) * 400))
                assert sum(path.stat().st_size for path in tmp_path.glob("clips/*/*")) <= 1e6
            newest = store.find_events(camera=None, kind="event", name="", start=0, end=math.inf, limit=99)
    EventStore(tmp_path, 1, pytest.fail).close()  # browsing with a smaller budget deletes nothing
    assert (tmp_path / last.clip).exists()
    assert own.exists()
    assert newest == read_lines(tmp_path / "events.jsonl")[::-1]
    assert len(newest) == 40
    (message,) = set(said)
    assert f"--keep (0.001 GB), so the oldest clips in {tmp_path} are deleted" in message


def test_by_default_no_clip_of_a_recording_is_deleted(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("tasks.watch.store._LIVE_BYTES", 250_000)
    with closing(EventStore(tmp_path, None, pytest.fail)) as store:
        scanned = [store.add_event(report(number, file="a.mp4")) for number in range(5)]
    with closing(EventStore(tmp_path, None, (said := []).append)) as store:
        live = [store.add_event(report(number)) for number in range(5, 9)]
        assert [(tmp_path / each.clip).exists() for each in (*scanned, *live)] == [True] * 5 + [False] * 2 + [True] * 2
        assert "are deleted" in said[0]
        store.remove_events([scanned[0].id])
        assert not (tmp_path / scanned[0].clip).exists()
        monkeypatch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(free=10**6))
        with pytest.raises(StorageError, match=r"is full: free some space .* scan again"):
            store.add_event(report(9, file="a.mp4"))


def test_a_full_disk_costs_clips_and_not_events(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(free=10**6))
    limits = resource.getrlimit(resource.RLIMIT_FSIZE)
    with opened(tmp_path, said := []) as store:
        assert store.add_event(report(0)).clip is None
        resource.setrlimit(resource.RLIMIT_FSIZE, (store.revision + 50, limits[1]))  # the kernel cuts the next write
        try:
            store.add_event(report(1))
        finally:
            resource.setrlimit(resource.RLIMIT_FSIZE, limits)
        assert (tmp_path / "events.jsonl").read_text().endswith("}\n")
        store.add_event(report(2))
    assert [each["id"][-1] for each in read_lines(tmp_path / "events.jsonl")] == ["0", "1", "2"]
    assert any("without clips" in text for text in said)
    assert any("wait in memory" in text for text in said)


def test_events_are_found_and_counted_by_hour(tmp_path: Path) -> None:
    later = Crossing(line="door", direction="in", time=START + timedelta(minutes=2))
    with opened(tmp_path) as store:
        for each in (report(0, crossings=(later, later)), report(1, "yard", zones=("lawn",)), report(70)):
            store.add_event(each)
        query = {"start": 0, "end": math.inf, "limit": 9}
        assert [each["id"][-2:] for each in store.find_events(camera="gate", kind="event", name="", **query)] == [
            "70",
            "-0",
        ]
        assert len(store.find_events(camera=None, kind="in", name="door", **query)) == 1
        assert [(each.hour[11:], *each[1:]) for each in store.counts(0, math.inf)] == [
            ("12:00+00:00", "gate", "event", "", 1),
            ("12:00+00:00", "yard", "event", "", 1),
            ("12:00+00:00", "yard", "zone", "lawn", 1),
            ("13:00+00:00", "gate", "event", "", 1),
            ("13:00+00:00", "gate", "in", "door", 2),
        ]
