"""Later runs in the same output folder lose no event and no region, and repeat none."""

from __future__ import annotations

import json
import os
import shutil
from contextlib import closing
from pathlib import Path

import pytest

import gwm
from tasks.watch.camera import CameraRunner
from tasks.watch.sources import find_cameras
from tasks.watch.store import EventStore
from tasks.watch.watcher import enrol
from tests.architecture import ROOT
from tests.tasks.support.passing_ball import frames, read_lines, write, write_cameras

QUICK = ((0.2, -0.07), (1.7, 1.07))
MAY_6 = 1714996800
WEEK = 7 * 86400
LINE = {"lines": {"door": [[0.5, 1], [0.5, 0]]}}


def stored(out: Path) -> list[dict]:
    """Return the events, which must have all files in ``clips`` and no others."""
    events = read_lines(out / "events.jsonl")
    assert {out / each[kind] for each in events for kind in ("clip", "thumbnail")} == set(out.glob("clips/*/*"))
    return sorted(events, key=lambda each: each["start"])


def scan(folder: Path, camera: str = "yard", **settings: object) -> list[dict]:
    list(gwm.watch(write_cameras(folder / "cameras.yaml", {camera: "card"}, **settings), out=folder / "out"))
    return stored(folder / "out")


@pytest.mark.slow
def test_a_recording_is_known_by_its_content(tmp_path: Path) -> None:
    os.utime(file := write(tmp_path / "card/IMAG0001.mp4", frames(2, QUICK)), (MAY_6, MAY_6))
    (first,) = scan(tmp_path)
    file.rename(tmp_path / "kept.mp4")
    os.utime(write(file, frames(2.2, QUICK)), (MAY_6 + WEEK, MAY_6 + WEEK))
    kept, second = scan(tmp_path)
    assert kept == first
    moved = (tmp_path / "kept.mp4").rename(tmp_path / "card/A0001.mp4")
    assert [(each["file"], each["start"]) for each in scan(tmp_path)] == [
        (str(moved), first["start"]),
        (str(file), second["start"]),
    ]
    moved.unlink()
    assert len(scan(tmp_path, "other", min_distance=99)) == 2
    assert [each["start"] for each in scan(tmp_path, min_distance=99)] == [first["start"]]


@pytest.mark.slow
def test_a_file_that_has_grown_has_each_event_once(tmp_path: Path) -> None:
    file = write(tmp_path / "card/20240506120000.ts", frames(4, QUICK) + frames(2, QUICK))
    whole = file.read_bytes()
    file.write_bytes(whole[: len(whole) // 376 * 188])
    assert len(scan(tmp_path)) == 1
    file.write_bytes(whole)
    assert [round(each["offset_seconds"] / 4) for each in scan(tmp_path)] == [0, 1]


@pytest.mark.slow
@pytest.mark.parametrize("is_error", [False, True])
def test_an_interrupted_scan_keeps_the_events_that_it_has_not_replaced(tmp_path, monkeypatch, is_error: bool) -> None:
    for hour in (10, 11, 12):
        write(tmp_path / f"card/20240506{hour}0000.mp4", frames(2, QUICK))
    before = scan(tmp_path)
    read = CameraRunner._read

    def interrupted(runner: CameraRunner, feed, moment_of, state: str) -> None:
        def moment(frame):
            if frame.seconds > 1.2 and not moment_of(frame).file.endswith("100000.mp4"):
                if is_error:
                    raise OSError("the card was removed")
                runner.stop()
            return moment_of(frame)

        read(runner, feed, moment, state)

    monkeypatch.setattr(CameraRunner, "_read", interrupted)
    after = scan(tmp_path)
    assert after[1:] == before[1:]
    assert after[0]["id"] != before[0]["id"]


@pytest.mark.slow
def test_a_folder_of_4a3253b_keeps_its_regions_and_events(tmp_path: Path) -> None:
    """That commit scanned ``card`` with a line on each of its cameras, IMAG and REC. REC was really two."""
    shutil.copytree(ROOT / "tests/tasks/watch/4a3253b", tmp_path, dirs_exist_ok=True)
    out = tmp_path / "out"
    log = tmp_path / "out/events.jsonl"
    log.write_text(log.read_text().replace("ROOT", str(tmp_path)))
    (reused,) = (each for each in stored(out) if each["file"].endswith("IMAG0002.mp4"))
    write(tmp_path / "card/IMAG0002.mp4", frames(0.3))
    list(gwm.watch(tmp_path / "card", out=out))
    assert reused in stored(out)
    assert sorted((each["camera"], each["crossings"][0]["line"]) for each in stored(out)) == [
        (name, "door") for name in ("IMAG", "IMAG", "card/REC_F", "card/REC_R")
    ]


def enrolled(out: Path, *sources: object) -> tuple[list[tuple[str, bool]], str]:
    """Return each camera's name and whether it has regions, and the warnings."""
    with closing(EventStore(out, 10**6, pytest.fail)) as store:
        cameras, drawn = enrol(find_cameras(list(map(str, sources)), out=out), store, (said := []).append)
    return [(each.name, each.name in drawn) for each in cameras], " ".join(said)


def test_channels_that_were_named_by_position_stay_with_their_urls(tmp_path: Path) -> None:
    for name, cameras in (("regions", {"nvr/av": LINE}), ("state", {"nvr/av": 1.0, "nvr/av (2)": 1.0})):
        (tmp_path / f"{name}.json").write_text(json.dumps({"format": 1, "cameras": cameras}))
    first = "rtsp://ann:a@nvr/ch1/av"
    second = "rtsp://ann:a@nvr/ch2/av"
    names, said = enrolled(tmp_path, second)
    assert (names, "starts without their regions" in said) == ([("nvr/ch2/av", False)], True)
    (tmp_path / "sources.json").unlink()
    names, said = enrolled(tmp_path, first, second)
    assert (names, "by its position" in said) == ([("nvr/av", True), ("nvr/av (2)", False)], True)
    assert enrolled(tmp_path, second, first) == (names[::-1], "")
    assert enrolled(tmp_path, second.replace("ann:a", "bob:b")) == (names[1:], "")


def test_folders_with_one_name_stay_apart_also_after_a_move(tmp_path: Path) -> None:
    old = tmp_path / "old"
    new = tmp_path / "new"
    for site, name in (("north", "card/IMAG"), ("south", "south/card/IMAG")):
        write(old / site / "card/IMAG0001.mp4", frames(0.2))
        assert enrolled(old / "out", old / site)[0] == [(name, False)]
    old.rename(new)
    assert enrolled(new / "out", new / "north", new / "south")[0] == [("card/IMAG", False), ("south/card/IMAG", False)]
