"""Recordings in, events out, by ``gwm.watch`` and by the command."""

from __future__ import annotations

import json
import os
import threading
from datetime import datetime
from pathlib import Path

import av
import cv2
import pytest
from typer.testing import CliRunner

import gwm
from pipelines.cli import app
from tasks.footage.discovery import discover
from tests.shared import SHARED, shared_or_skip
from tests.tasks.support.passing_ball import FPS, frames, read_lines, write, write_cameras

NOON = datetime(2024, 5, 6, 12).timestamp()


def pixels(*videos: Path) -> list[bytes]:
    found = []
    for video in videos:
        with av.open(str(video)) as container:
            found += [frame.to_ndarray().tobytes() for frame in container.decode(video=0)]
    return found


@pytest.mark.slow
def test_the_analysis_goes_on_while_a_clip_is_made(tmp_path: Path, monkeypatch) -> None:
    has_second_start = threading.Event()
    waits = []

    def slow_mux(*arguments) -> bytes:
        waits.append(has_second_start.wait(30))
        return b"clip"

    monkeypatch.setattr("tasks.watch.analysis.mux_clip", slow_mux)
    cameras = write_cameras(tmp_path / "cameras.yaml", {"yard": write(tmp_path / "a.mp4", frames(8) + frames(4))})
    events = []
    for event in gwm.watch(cameras, out=tmp_path / "out", starts=True):
        events.append(event)
        if len(events) == 2:
            has_second_start.set()
    assert waits == [True, True]
    assert [event.clip is not None for event in events] == [False, False, True, True]


@pytest.mark.slow
def test_an_object_that_stops_between_two_files_is_one_event_with_one_copied_clip(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setenv("GWM_FOOTAGE", str(tmp_path / "footage"))
    images = frames(27, [(11.5, -0.07), (12.5, 0.35), (15.5, 0.35), (17, 1.07)])
    files = [
        write(tmp_path / f"nvr/ch1_202405061200{start:02d}.mp4", images[FPS * start : FPS * end], b_frames=2)
        for start, end in ((0, 14), (14, 27))
    ]
    cameras = write_cameras(tmp_path / "cameras.yaml", {"../Yard": "nvr"})
    out = tmp_path / "out"
    start, event = gwm.watch(cameras, out=out, starts=True, record=True)
    assert (start.id, start.end, start.clip) == (event.id, None, None)
    assert (event.camera, event.file, event.offset_seconds) == ("../Yard", str(files[0]), pytest.approx(11.7, abs=0.3))
    assert (event.start.timestamp() - NOON, event.end.timestamp() - NOON) == pytest.approx((11.7, 16.9), abs=0.3)
    (crossing,) = event.crossings
    assert (crossing.direction, crossing.time.timestamp() - NOON) == ("in", pytest.approx(15.81, abs=0.15))
    assert read_lines(out / "events.jsonl") == [json.loads(event.to_json())]
    clip = pixels(out / event.clip)
    original = pixels(*files)
    assert 11 * FPS < len(clip) < 13 * FPS
    assert sum(a != b for a, b in zip(clip, original[8 * FPS :], strict=False)) <= 2  # B-frames after the last packet
    thumbnail = cv2.imread(str(out / event.thumbnail))
    _, green, red = thumbnail[len(thumbnail) // 2, thumbnail.shape[1] // 2].tolist()
    assert red > green + 50  # the ball
    assert thumbnail[0, 0, 1] < 90  # the yard, whose green is at least 100, is dimmed
    samples = [Path(item.uri) for item in discover([str(tmp_path / "footage")]).items]
    assert [path.name.rpartition("-")[2] for path in samples] == ["event.mp4", "quiet.mp4"]
    assert all(10 * FPS <= len(pixels(path)) <= 11.5 * FPS for path in samples)


@pytest.mark.slow
def test_the_command_skips_a_broken_file_and_a_second_scan_replaces_the_events(tmp_path: Path) -> None:
    os.utime(write(tmp_path / "gate_001.mp4", frames(3.5)), (NOON + 4, NOON + 4))
    (tmp_path / "gate_002.mp4").write_bytes(b"not a video")
    cameras = write_cameras(tmp_path / "cameras.yaml", {"gate": "."})
    out = tmp_path / "out"
    first = CliRunner().invoke(app, ["watch", str(cameras), "--out", str(out)])
    assert (first.exit_code, first.stdout.count("\n")) == (0, 1)
    assert "middle in" in first.stdout
    assert "gate_002.mp4 could not be scanned" in first.stderr
    assert "gate: 2 files (gate_001.mp4 to gate_002.mp4), 2024-05-06 12:00:00" in first.stderr
    assert first.stderr.count("dated by their modification time") == first.stdout.count("(guessed)") == 1
    second = CliRunner().invoke(app, ["watch", str(cameras), "--out", str(out), "--json"])
    started, ended = map(json.loads, second.stdout.splitlines())
    assert (started["end"], read_lines(out / "events.jsonl")) == (None, [ended])
    assert sorted(map(str, out.glob("clips/*/*"))) == [str(out / ended["thumbnail"]), str(out / ended["clip"])]


@pytest.mark.slow
def test_no_clip_joins_two_views_or_lasts_through_a_pause(tmp_path: Path) -> None:
    whole = write(tmp_path / "whole.mp4", frames(3) + frames(3), b_frames=2)
    with av.open(str(whole)) as source, av.open(str(tmp_path / "VID_001.mkv"), "w") as paused:
        stream = paused.add_stream_from_template(source.streams.video[0])
        for packet in filter(lambda each: each.size, source.demux()):
            packet.pts += round(600 / packet.time_base) * (packet.pts * packet.time_base > 3.15)
            packet.stream = stream
            paused.mux(packet)
    write(tmp_path / "VID_002.mp4", [255 - image for image in frames(0.5)])
    events = list(gwm.watch(write_cameras(tmp_path / "cameras.yaml", {"yard": "VID_*"}), out=tmp_path / "out"))
    assert [each.offset_seconds for each in events] == pytest.approx([1.2, 604.2], abs=0.4)
    for event in events:
        with av.open(str(tmp_path / "out" / event.clip)) as clip:
            assert all(each.time < 5 and each.to_ndarray(format="gray").mean() < 128 for each in clip.decode())


@pytest.mark.slow
def test_each_video_stream_of_a_recording_is_a_camera(tmp_path: Path) -> None:
    videos = write(tmp_path / "front.mp4", frames(3.5, [(0, -1)])), write(tmp_path / "rear.mp4", frames(3.5))
    with av.open(str(tmp_path / "car.mkv"), "w") as both, av.open(videos[0]) as front, av.open(videos[1]) as rear:
        streams = {each: both.add_stream_from_template(each.streams.video[0]) for each in (front, rear)}
        for source, stream in streams.items():
            for packet in filter(lambda each: each.size, source.demux()):
                packet.stream = stream
                both.mux(packet)
    cameras = write_cameras(tmp_path / "cameras.yaml", {"car": "car.mkv"})
    (event,) = gwm.watch(cameras, out=tmp_path / "out")
    assert (event.camera, event.file) == ("car stream 1", f"{tmp_path}/car.mkv#stream=1")


def test_a_scan_without_a_readable_file_fails(tmp_path: Path) -> None:
    (tmp_path / "a.mp4").write_bytes(b"not a video")
    with pytest.raises(gwm.FootageError, match="no recording is readable"):
        list(gwm.watch(tmp_path / "a.mp4"))


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ({"source": 3}, "source=3"),
        ({"source": []}, "source="),
        ({"keep": 5}, "keep=5"),
        ({"record_minutes": 0}, "record_minutes=0"),
        ({"starts": "no"}, "starts="),
    ],
)
def test_arguments_are_checked_before_the_first_event(arguments: dict, message: str) -> None:
    with pytest.raises(gwm.InputError, match=message):
        gwm.watch(**{"source": "-"} | arguments)


@pytest.mark.slow
@pytest.mark.shared
def test_two_people_abreast_are_two_events() -> None:
    assert len(list(gwm.watch(shared_or_skip(SHARED / "cases/47_side_by_side/pair.mp4")))) == 2
