"""Cameras from URLs and YAML files, and what their messages must not repeat."""

from __future__ import annotations

import traceback
from pathlib import Path

import pytest

from tasks.credentials import conceal
from tasks.errors import InputError
from tasks.watch import find_cameras
from tests.architecture import ROOT

SECRET = "dummy/pass#1"


def test_passwords_are_encoded_for_ffmpeg_and_stay_out_of_names(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("GATE_PASSWORD", SECRET)
    sources = [
        conceal("rtsp://ann:${GATE_PASSWORD}@gate.local/main"),
        f"RTSP://bob:{SECRET}@gate.local:8554/main",
        "rtsp://yard.local/user=admin_password=dummy_channel=1",
        "-",
        "/dev/video0",
    ]
    cameras = find_cameras(sources)
    assert [each.name for each in cameras] == [
        "gate.local/main",
        "gate.local/main (2)",
        "yard.local",
        "stdin",
        "video0",
    ]
    assert cameras[0].address == "rtsp://ann:dummy%2Fpass%231@gate.local/main"
    assert cameras[1].address == "rtsp://bob:dummy%2Fpass%231@gate.local:8554/main"
    assert "dummy" not in repr(cameras)


def test_the_example_file_of_the_service_is_valid(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("GATE_PASSWORD", SECRET)
    gate, yard = find_cameras([str(ROOT / "infra/cameras.yaml")])
    assert (gate.name, list(gate.settings.lines), yard.settings.fps) == ("gate", ["entrance"], 5)


@pytest.mark.parametrize(
    ("entry", "message"),
    [
        ("URL", "at cameras.gate: expected a mapping"),
        ("{source: URL, zone: {}}", "at cameras.gate.zone: no such key"),
        ("{source: URL, zones: {a: [[0, 0], [640, 0], [0, 1]]}}", "zones.a.1.0: .* fractions of the frame"),
        ("{source: URL, lines: {a: [[0, 0], [0, 0]]}}", "two different points"),
        ("{source: URL, fps: 0}", "fps: Input should be greater"),
        ("{source: 'rtsp://a:${UNSET_PASSWORD}@b/c'}", "UNSET_PASSWORD.* is not set"),
        ("{source: 'srt://a:dummy@b:1'}", "pipe it in"),
        ("{source: 'rtsp://a:dummy@b:port/c'}", "expected a URL such as"),
        ("{source: nowhere}", "no footage found"),
    ],
)
def test_a_mistake_in_the_file_gets_one_message(tmp_path: Path, entry: str, message: str) -> None:
    path = tmp_path / "cameras.yaml"
    path.write_text(f"cameras:\n  gate: {entry}\n".replace("URL", "'rtsp://ann:dummy@gate.local/main'"))
    with pytest.raises(InputError, match=message) as caught:
        find_cameras([str(path)])
    assert "dummy" not in "".join(traceback.format_exception(caught.value))
