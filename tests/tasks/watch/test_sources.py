"""Cameras from URLs and YAML files, and what their messages must not repeat."""

from __future__ import annotations

import traceback
from pathlib import Path
from urllib.parse import unquote, urlsplit

import pytest

from tasks.base.credentials import conceal
from tasks.base.errors import InputError
from tasks.watch.layouts import read_path
from tasks.watch.notices import Notices
from tasks.watch.recordings import Recording, group_by_camera
from tasks.watch.sources import find_cameras, folder_identity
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
        "gate.local:8554/main",
        "yard.local?channel=1",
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
        ("{source: 'rtsp://ann.lee:12/dummy@gate.local/c'}", "/ as %2F"),
        ("{source: [URL, URL]}", "takes one source"),
        ("{source: ., timezone: Berlin}", "'Berlin'; expected a zone"),
        ("{source: ., time_pattern: '%H%M'}", "expected a date and a time"),
        ("{source: ., time_pattern: %Y}", "put quotes"),
        ("\n\xa0\xa0\xa0\xa0source: URL", "Line 3, column 1 has a non-breaking space"),
        ("\n    fps:\xa05\n    source: URL", "Line 3, column 9 has a non-breaking space"),
        ("\n    source: rtsp://gate.local/main\xa0", "non-breaking space"),
        ("{source: nowhere}", "no footage found"),
    ],
)
def test_a_mistake_in_the_file_gets_one_message(tmp_path: Path, entry: str, message: str) -> None:
    path = tmp_path / "cameras.yaml"
    path.write_text(f"cameras:\n  gate: {entry}\n".replace("URL", "'rtsp://ann:dummy@gate.local/main'"))
    with pytest.raises(InputError, match=message) as caught:
        find_cameras([str(path)])
    assert "dummy" not in "".join(traceback.format_exception(caught.value))


@pytest.mark.parametrize("scheme", ["rtsp", "http", "rtmp"])
@pytest.mark.parametrize("password", ["2024#gate", "12/34", "77?x=1", "a@b#c", "1/2@3", "#1", "123456/7"])
def test_no_part_of_a_login_becomes_the_address(scheme: str, password: str) -> None:
    (camera,) = find_cameras([conceal(f"{scheme}://viewer:{password}@127.0.0.1:8554/cam")])
    parts = urlsplit(camera.address)
    assert (parts.hostname, parts.port, unquote(parts.password)) == ("127.0.0.1", 8554, password)


@pytest.mark.parametrize("url", ["rtsp://nvr.local:554/cam@1", "rtsp://nvr:554/user=ann&password=a@b&channel=1"])
def test_a_path_may_have_an_at_sign(url: str) -> None:
    assert find_cameras([url])[0].address == url


@pytest.mark.parametrize(
    ("url", "shown"),
    [
        ("rtsp://nvr/h264/ch{}/sub/av_stream", "nvr/h264/ch2/sub/av_stream"),
        ("rtsp://ann:dummy@nvr:554/cam/realmonitor?channel={}&subtype=1", "nvr/cam/realmonitor?channel=2&subtype=1"),
        ("rtsp://nvr/h264Preview_0{}_sub", "nvr/h264Preview_02_sub"),
        ("rtsp://nvr/user=ann_password=dummy_channel={}_stream=0.sdp", "nvr?channel=2&stream=0"),
        ("http://nvr:808{}/?token=dummy", "nvr:8082"),
        ("http://nvr/stream?src=door{}", "nvr/stream?src=door2"),
        ("http://nvr/video?view={}&pwd=dummy", "nvr/video #"),
        ("rtsps://nvr/dummy7Xk2Pq9Lm4Z{}", "nvr #"),
        ("rtmp://nvr/live/dummy{}", "nvr #"),
        ("https://nvr/s/dummy{}/video.mjpg", "nvr/video.mjpg #"),
        ("rtsp://nvr/live/7dummyK{}x", "nvr/live #"),
    ],
)
def test_a_name_shows_the_channel_whatever_else_is_watched(url: str, shown: str) -> None:
    urls = [url.format(channel) for channel in (2, 1)]
    alone = [find_cameras([each])[0].name for each in urls]
    assert [each.name for each in find_cameras(urls)] == alone
    assert alone[0].startswith(shown)
    assert "dummy" not in alone[0]


def test_names_stay_as_typed_and_a_rule_that_nothing_can_meet_is_reported(tmp_path: Path) -> None:
    names = ["01", "010", "1", "1.10", "no", "12:30", "2024-05-06"]
    path = tmp_path / "cameras.yaml"
    entry = "{source: '-', require_zone: yes, max_pixels: null, ignore: {007: [[0, 0], [.5, 0], [0, 1]]}}"
    path.write_text("cameras:\n" + "".join(f"  {name}: {entry}\n" for name in names))
    cameras = find_cameras([str(path)])
    assert [(each.name, *each.settings.ignore) for each in cameras] == [(name, "007") for name in names]
    Notices((said := []).append).check_rules("01", cameras[0].settings, cameras[0].settings)
    assert said == ["01: require_zone is set, so it can have no event until a zone or a line is drawn"]


def test_a_camera_whose_name_showed_a_token_is_still_recognised() -> None:
    (camera,) = find_cameras(["https://nvr/s/dummy/video.mjpg?k=dummy"])
    assert camera.identity.hashes == ("58fe62894ff0", "f01ea5bafa70")  # as release 0.6.0 stored them


def test_the_folders_of_web_recordings_give_their_time_but_no_name() -> None:
    files = [conceal(f"https://nvr/s/dummy/2024-05-06/{hour}/drive/00.10.mp4") for hour in (12, 13)]
    ((key, recordings),) = group_by_camera(Recording(each, read_path(each)) for each in files).items()
    assert [each.facts.start for each in recordings] == [1714996810, 1715000410]
    assert "dummy" not in str(folder_identity(*key, None).names)
