"""Recorders' files: every frame shows its own number, and the encoder's rate or the recorder's clock is known."""

from __future__ import annotations

from collections.abc import Callable
from datetime import timedelta
from functools import cache
from pathlib import Path

import numpy as np
import pytest
from PIL import Image

from tasks.base.errors import FootageError, InputError
from tasks.base.limits import DecodeLimits
from tasks.footage.discovery import discover
from tasks.footage.frames import DecodeOptions, iterate_audio, iterate_frames, probe
from tasks.footage.search import FootageItem
from tests.raw_streams import access_units, dav_audio, dav_frames, jpeg, multipart, with_thumbnail
from tests.shared import SHARED, shared_or_skip
from tests.video_files import frame_number, numbered_frames, write_video

FRAMES = numbered_frames(12)
JPEGS = [jpeg(frame) for frame in FRAMES]
DAHUA_HEADER = b"DAHUA".ljust(1024, b"\0")


@cache
def units(codec: str = "h264", parameters: str = "bframes=0", rate: int = 10) -> list[bytes]:
    return access_units(FRAMES, codec, rate, parameters)


def clip(path: Path, *parts: bytes) -> FootageItem:
    path.write_bytes(b"".join(parts))
    (item,) = discover([str(path)]).items
    return item


def numbers(item: FootageItem) -> list[int]:
    return [frame_number(frame.image) for frame in iterate_frames(item)]


def times(item: FootageItem, options: DecodeOptions | None = None) -> list[float]:
    return [frame.time_seconds for frame in iterate_frames(item, options or DecodeOptions())]


def test_the_recorded_files_open_from_their_folder_and_by_name() -> None:
    folder = shared_or_skip(SHARED / "cases/30_raw_streams/recorder")
    items = discover([str(folder)]).items
    assert {item.uri for item in discover([str(path) for path in folder.iterdir()]).items} == {i.uri for i in items}
    assert [(probe(item).num_frames, len(times(item))) for item in items] == [(24, 24)] * 4
    assert [probe(item).is_rate_assumed for item in items] == [False, False, False, True]


WHOLE: dict[str, Callable[[], list[bytes]]] = {
    "plain.h264": units,
    "short_start_codes.264": lambda: [unit.replace(b"\0\0\0\1", b"\0\0\1") for unit in units()],
    "delimiter_first.AVC": lambda: units("h264", "aud=1"),
    "sei_first.mp4": lambda: [b"\0\0\0\1\x06\x05\x10" + b"u" * 16 + b"\x80", *units()],
    "b_frames.avi": lambda: units("h264", "bframes=3"),
    "plain.H265": lambda: units("hevc"),
    "delimiter_first.265": lambda: units("hevc", "aud=1:bframes=3"),
    "short_start_codes.hevc": lambda: [unit.replace(b"\0\0\0\1", b"\0\0\1") for unit in units("hevc")],
    "plain.dav": lambda: dav_frames(units()),
    "file_header.mp4": lambda: [DAHUA_HEADER, *dav_frames(units("hevc"), codec="hevc")],
    "other_header.DAV": lambda: [b"DHII".ljust(4096, b"\0"), *dav_frames(units())],
    "b_frames.dav": lambda: dav_frames(units("h264", "bframes=3")),
    "no_rate_in_header.dav": lambda: dav_frames(units(), rate=0),
    "still_counter.dav": lambda: dav_frames(units(), [0] * 12),
}


@pytest.mark.parametrize("name", WHOLE)
def test_a_stream_has_all_its_frames_at_its_own_rate(tmp_path: Path, name: str) -> None:
    item = clip(tmp_path / name, *WHOLE[name]())
    assert discover([str(tmp_path)]).items[0].uri == item.uri
    header = probe(item)
    frames = list(iterate_frames(item))
    assert (header.num_frames, header.frame_rate, header.is_rate_assumed) == (12, 10, False)
    assert [frame_number(frame.image) for frame in frames] == list(range(12))
    assert [frame.time_seconds for frame in frames] == pytest.approx(np.arange(12) / 10)
    assert not any(frame.is_damaged for frame in frames)


WITHOUT_RATE: dict[str, Callable[[], list[bytes]]] = {
    "plain.mjpeg": lambda: JPEGS,
    "thumbnails.avi": lambda: [with_thumbnail(data) for data in JPEGS],
    "curl.MJPG": lambda: [multipart(JPEGS)],
    "curl_with_headers.mp4": lambda: [b"HTTP/1.0 200 OK\r\nServer: camera\r\n\r\n", multipart(JPEGS)],
    "no_timing.h265": lambda: units("hevc", "vui-timing-info=0"),
    "clock_for_a_rate.h264": lambda: units(rate=90_000),
}


@pytest.mark.parametrize("name", WITHOUT_RATE)
def test_a_stream_without_a_rate_gets_the_assumed_one(
    tmp_path: Path, name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    item = clip(tmp_path / name, *WITHOUT_RATE[name]())
    header = probe(item)
    frames = list(iterate_frames(item))
    assert (header.num_frames, header.frame_rate, header.is_rate_assumed) == (12, 25, True)
    assert [(frame_number(frame.image), frame.is_damaged) for frame in frames] == [(n, False) for n in range(12)]
    assert frames[-1].time_seconds == pytest.approx(11 / 25)
    monkeypatch.setenv("GWM_DECODE_FRAME_RATE", "4")
    assert probe(item).frame_rate == 4
    assert times(item, DecodeOptions(fps=2)) == pytest.approx(np.arange(6) / 2)


def test_the_setting_changes_neither_a_declared_rate_nor_the_key_of_results(tmp_path: Path) -> None:
    assert probe(clip(tmp_path / "a.h264", *units()), DecodeLimits(frame_rate=4)).frame_rate == 10
    assert repr(DecodeOptions(assumed_frame_rate=4)) == "DecodeOptions(fps=None, max_side=None)"
    with pytest.raises(InputError, match=r"GWM_DECODE_FRAME_RATE=2000: expected frames per second from 0\.01 to 1000"):
        DecodeLimits(frame_rate=2000)


@pytest.mark.parametrize("kind", ["h264", "hevc", "dav", "mjpeg"])
def test_a_stream_may_begin_and_end_inside_a_frame(tmp_path: Path, kind: str) -> None:
    parts = JPEGS if kind == "mjpeg" else dav_frames(units()) if kind == "dav" else units(kind)
    first = 3 if kind == "mjpeg" else 6
    late = clip(tmp_path / f"late.{kind}", parts[2][9:], *parts[3:])
    assert (numbers(late), probe(late).num_frames, times(late)[0]) == (list(range(first, 12)), 12 - first, 0)
    assert numbers(clip(tmp_path / "late.mp4", *parts[3:])) == list(range(first, 12))
    frames = list(iterate_frames(clip(tmp_path / f"cut.{kind}", *parts[:6], parts[6][:-40])))
    assert [(frame_number(frame.image), frame.is_damaged) for frame in frames[:6]] == [(n, False) for n in range(6)]
    if kind != "hevc":  # FFmpeg's decoder does not notice a short slice
        assert all(frame.is_damaged for frame in frames[6:])


@pytest.mark.parametrize("error", [timedelta(0), timedelta(hours=1), timedelta(hours=-1), timedelta(days=9000)])
def test_dav_keeps_its_pauses_but_not_the_jumps_of_its_clock(tmp_path: Path, error: timedelta) -> None:
    times_ms = [0, 100, 230, 300, 400, 500, 600, 900, 300_900, 301_000, 301_100, 301_200]
    item = clip(tmp_path / "a.dav", *dav_frames(units(), times_ms, clock_error=error))
    assert times(item) == pytest.approx(np.divide(times_ms, 1000))


def test_the_audio_of_dav_is_in_sync(tmp_path: Path) -> None:
    sound = np.zeros((12, 800), np.int16)
    sound[7, 400:] = 20_000
    parts = [part + dav_audio(sound[n], 100 * n) for n, part in enumerate(dav_frames(units()))]
    item = clip(tmp_path / "a.dav", *parts)
    assert (probe(item).num_audio_tracks, probe(item).num_frames, numbers(item)) == (1, 12, list(range(12)))
    loud = [
        (chunk.position + index) / chunk.sample_rate
        for chunk in iterate_audio(item, 0)
        for index in np.flatnonzero(chunk.samples > 10_000 << 16)
    ]
    assert (loud[0], loud[-1]) == pytest.approx((0.75, 0.8), abs=0.002)


def test_the_frame_count_of_a_long_stream_is_extrapolated(tmp_path: Path) -> None:
    noise = np.random.default_rng(0).integers(0, 255, (12, 48, 64, 3), np.uint8)
    item = clip(tmp_path / "long.h264", *access_units(list(noise)) * 400)
    assert (tmp_path / "long.h264").stat().st_size > 16 << 20
    assert probe(item).num_frames == pytest.approx(4800, rel=0.01)


def test_a_photograph_is_no_video(tmp_path: Path) -> None:
    stereo = jpeg(FRAMES[0], format="MPO", save_all=True, append_images=[Image.fromarray(FRAMES[1])])
    for data in (JPEGS[0], with_thumbnail(JPEGS[0]), stereo):
        assert clip(tmp_path / "a.jpg", data).kind == "image"
        with pytest.raises(FootageError, match=r"a\.mpo is a still JPEG image; expected a video"):
            probe(clip(tmp_path / "a.mpo", data))


def test_a_program_stream_may_follow_the_header_of_hikvision(tmp_path: Path) -> None:
    data = write_video(tmp_path / "a.mpg", FRAMES).read_bytes()
    assert numbers(clip(tmp_path / "a.mp4", b"IMKH".ljust(40, b"\0"), data)) == list(range(12))
