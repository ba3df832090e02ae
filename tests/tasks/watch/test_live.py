"""Cameras behind a real RTSP server: outages, passwords, kills and Ray workers."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from datetime import datetime
from pathlib import Path

import av
import psutil
import pytest

import gwm
from tasks.base.settings import Settings
from tasks.watch.options import WatchOptions
from tasks.watch.sources import find_cameras
from tasks.watch.watcher import Watcher
from tests.rtsp_server import PASSWORD, USER, RtspServer
from tests.tasks.support.passing_ball import frames, read_lines, write, write_cameras

pytestmark = pytest.mark.slow

PERIOD = 4
"""Seconds from one passage to the next."""


@pytest.fixture
def server(tmp_path: Path) -> Iterator[RtspServer]:
    with RtspServer(tmp_path) as started:
        yield started


@pytest.fixture(scope="module")
def ball(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return write(tmp_path_factory.mktemp("ball") / "ball.mp4", frames(PERIOD))


def wait_for(condition: Callable[[], object], seconds: float = 120) -> None:
    end = time.monotonic() + seconds
    while not condition():
        assert time.monotonic() < end
        time.sleep(0.05)


def watcher_of(folder: Path, sources: dict[str, str], settings: Settings | None = None) -> Watcher:
    cameras = find_cameras([str(write_cameras(folder / "cameras.yaml", sources))])
    return Watcher(cameras, WatchOptions(out=folder / "out"), settings or Settings())


def is_alive(process: psutil.Process) -> bool:
    with suppress(psutil.NoSuchProcess):
        return process.status() != psutil.STATUS_ZOMBIE
    return False


def clock(text: str) -> float:
    return datetime.fromisoformat(text).timestamp()


def test_a_restart_and_a_hang_are_gaps_and_disturb_no_other_camera(server, ball, tmp_path, monkeypatch, caplog) -> None:
    monkeypatch.setenv("GWM_DECODE_STALL_SECONDS", "4")
    monkeypatch.setattr("tasks.watch.analysis._ROLL_SECONDS", 1.5)
    (tmp_path / "other").mkdir()
    larger = write(tmp_path / "larger.mp4", frames(PERIOD, scale=2))
    events = tmp_path / "out/events.jsonl"

    def steady_crossings() -> list[dict]:
        """The watcher may join its first passage after the line."""
        return [each for each in read_lines(events) if each["camera"] == "steady" and each["crossings"]]

    with (
        RtspServer(tmp_path / "other") as other,
        other.camera("public", ball, larger) as starts,
        server.camera("public", ball),
        watcher_of(tmp_path, {"flaky": server.url("public"), "steady": other.url("public")}) as watcher,
    ):
        wait_for(lambda: watcher.statuses["steady"].state == "live")
        steady_since = time.time()
        outages = []
        for fail, recover in ((server.kill, server.start), (server.freeze, server.thaw)):
            wait_for(lambda: watcher.statuses["flaky"].state == "live")
            fail()
            began = time.time()
            wait_for(lambda: watcher.statuses["flaky"].state == "offline")
            outages.append((began + time.time()) / 2)
            recover()
        wait_for(
            lambda: any(each["camera"] == "flaky" and clock(each["start"]) > outages[1] for each in read_lines(events))
        )
        wait_for(lambda: len(steady_crossings()) >= 2)
    gaps = read_lines(tmp_path / "out/gaps.jsonl")
    for at in outages:
        assert sum(each["camera"] == "flaky" and clock(each["start"]) < at < clock(each["end"]) for each in gaps) == 1
    assert not [each for each in gaps if each["camera"] == "steady" and clock(each["start"]) > steady_since]
    steady = steady_crossings()
    passages = [(clock(each["crossings"][0]["time"]) - starts[0] - 2) / PERIOD for each in steady]
    assert passages == pytest.approx(
        list(range(round(passages[0]), round(passages[0]) + len(steady))), abs=0.6 / PERIOD
    )
    with av.open(str(tmp_path / "out" / steady[1]["clip"])) as clip:
        assert {frame.width for frame in clip.decode()} == {160, 320}
    assert "flaky: connected" in caplog.messages


def test_a_wrong_password_ends_the_only_camera(server: RtspServer, ball: Path) -> None:
    with server.camera("private", ball), pytest.raises(gwm.FootageError, match="refused the user name or password"):
        next(gwm.watch(server.url("private", f"{USER}:wrong")))


def test_the_command_shows_no_password_and_leaves_whole_files_when_killed(server, ball, tmp_path: Path) -> None:
    sources = {
        "gate": server.url("private", f"{USER}:${{GATE_PASSWORD}}"),
        "wrong": server.url("private", "nobody:dummy-wrong"),
        "rtmp": f"rtmp://127.0.0.1:{server.rtmp_port}/public",
    }
    cameras = write_cameras(tmp_path / "cameras.yaml", sources)
    out = tmp_path / "out"
    log = tmp_path / "log"
    command = [sys.executable, "-m", "gwm", "watch", cameras, "--out", out, "--json"]
    with server.camera("private", ball), server.camera("public", ball), log.open("w") as stream:
        process = psutil.Popen(command, env=os.environ | {"GATE_PASSWORD": PASSWORD}, stdout=stream, stderr=stream)
        try:
            wait_for(lambda: {each["camera"] for each in read_lines(out / "events.jsonl")} == {"gate", "rtmp"})
            children = process.children(recursive=True)
            seen = ""
            for child in children:
                with suppress(psutil.Error):  # it has ended
                    seen += f"{child.cmdline()} {child.environ()}"
        finally:
            process.kill()
            process.wait()
        wait_for(lambda: not any(map(is_alive, children)))
    assert "tasks.decoding.server" in seen
    assert log.read_text().count("wrong: the camera refused the user name or password") == 1
    stored = b"".join(path.read_bytes() + bytes(path) for path in out.rglob("*") if path.is_file())
    assert b"dummy" not in stored + log.read_bytes() + seen.encode()
    before = read_lines(out / "events.jsonl")
    assert all((out / each[kind]).exists() for each in before for kind in ("clip", "thumbnail"))
    with Watcher([], WatchOptions(out=out), Settings()) as watcher:
        assert watcher.store.find_events(camera=None, kind="event", name="", start=0, end=2e10, limit=99)


def test_sigterm_stores_the_open_event_of_a_stream_on_stdin(tmp_path: Path) -> None:
    stays = write(tmp_path / "stays.ts", frames(4, [(0.5, -0.07), (2, 0.7)]))
    command = [sys.executable, "-m", "gwm", "watch", "-", "--out", tmp_path / "out", "--json"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        process.stdin.write(stays.read_bytes())
        process.stdin.flush()
        assert b'"end":null' in process.stdout.readline()
        process.send_signal(signal.SIGTERM)
        assert process.wait(60) == 0
    (event,) = read_lines(tmp_path / "out/events.jsonl")
    assert (event["camera"], (tmp_path / "out" / event["clip"]).exists()) == ("stdin", True)


@pytest.mark.minutes
def test_a_camera_on_a_cluster_outlives_its_worker(ray_cluster: None, server, ball, tmp_path: Path) -> None:
    def actors() -> list[psutil.Process]:
        return [each for each in psutil.Process().children(recursive=True) if each.name().startswith("ray::_Actor")]

    settings = Settings(ray_address="auto")
    out = tmp_path / "out"
    with server.camera("public", ball), watcher_of(tmp_path, {"gate": server.url("public")}, settings):
        wait_for(lambda: read_lines(out / "events.jsonl"))
        (actor,) = actors()
        actor.kill()
        killed = time.time()
        wait_for(lambda: clock(read_lines(out / "events.jsonl")[-1]["start"]) > killed)
    assert [each["reason"] for each in read_lines(out / "gaps.jsonl")][-1] == "its Ray worker died"
    assert (out / read_lines(out / "events.jsonl")[-1]["clip"]).exists()
