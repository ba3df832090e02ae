"""Feeds of files, pipes and HTTP cameras, their clips, and their timing."""

from __future__ import annotations

import io
import os
import ssl
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import av
import cv2
import numpy as np
import pytest

from tasks.base.errors import FootageError
from tasks.base.limits import DecodeLimits
from tasks.decoding.feed_session import Feed, FeedFrame, mux_clip
from tasks.decoding.resampling import ClockOffset, Sampler, Timeline, decoding_times
from tests.video_files import damage, frame_number, numbered_frames, red_corner, write_video

LIMITS = DecodeLimits()


def read_all(source, interval: float = 0.1) -> tuple[list[FeedFrame], bytes]:
    """Return the sampled frames, and a clip of all packets."""
    with Feed(source, "test", LIMITS, max_side=800, interval=interval) as feed:
        feed.open()
        frames = list(iter(lambda: feed.read(interval), None))
    packets = [*(packet for frame in frames for packet in frame.packets), *feed.last_packets]
    return frames, mux_clip(packets, frames[0].format, LIMITS)


def decoded(data: bytes) -> list[tuple[float, bytes]]:
    with av.open(io.BytesIO(data)) as container:
        frames = list(container.decode(video=0))
    return [(round(each.time - frames[0].time, 2), each.to_ndarray().tobytes()) for each in frames]


@pytest.mark.parametrize("suffix", [".mp4", ".ts", ".mkv"])
def test_frames_have_their_time_and_a_clip_is_a_copy(tmp_path: Path, suffix: str) -> None:
    data = write_video(tmp_path / f"a{suffix}", numbered_frames(50), frame_rate=25).read_bytes()
    frames, clip = read_all(io.BytesIO(data))
    assert 15 <= len(frames) <= 21
    assert [frame_number(each.image) for each in frames] == [round(25 * each.seconds) for each in frames]
    assert decoded(clip) == decoded(data)


@pytest.mark.parametrize(("name", "rotation"), [("a.webm", 0), ("a.avi", 0), ("a.mp4", 90)])
def test_other_codecs_and_rotated_videos_get_an_upright_h264_clip(tmp_path: Path, name: str, rotation: int) -> None:
    path = write_video(tmp_path / name, numbered_frames(20), frame_rate=10, rotation_degrees=rotation)
    frames, clip = read_all(io.BytesIO(path.read_bytes()))
    with av.open(io.BytesIO(clip)) as container:
        assert container.streams.video[0].codec_context.name == "h264"
        images = [each.to_ndarray(format="rgb24") for each in container.decode()]
    assert [frame_number(image) for image in images] == pytest.approx(range(20), abs=1)
    assert red_corner(images[0]) == red_corner(frames[0].image) == ("bottom left" if rotation else "top left")


def test_damaged_packets_are_counted_and_the_feed_goes_on(tmp_path: Path) -> None:
    noise = list(np.random.default_rng(0).integers(0, 255, (40, 48, 64, 3), np.uint8))
    options = {"g": "5", "mbtree": "0"}  # whether the decoder notices the zeros depends on the exact bytes
    whole = write_video(tmp_path / "a.mkv", noise, frame_rate=10, codec_options=options)
    frames, _ = read_all(io.BytesIO(damage(whole, tmp_path / "b.mkv").read_bytes()))
    assert sum(each.num_damaged for each in frames) > 0
    assert frames[-1].seconds == pytest.approx(3.9)


def test_a_pipe_that_is_faster_than_real_time_loses_no_frame(tmp_path: Path) -> None:
    reader, writer = os.pipe()
    os.write(writer, write_video(tmp_path / "a.ts", numbered_frames(30), frame_rate=1).read_bytes())
    os.close(writer)
    frames, _ = read_all(reader, interval=1.0)
    os.close(reader)
    assert [frame_number(each.image) for each in frames] == list(range(30))


@pytest.mark.slow
def test_a_pipe_waits_for_a_slow_reader_and_catches_up_after_a_pause(tmp_path: Path) -> None:
    data = write_video(tmp_path / "a.ts", numbered_frames(30), frame_rate=25).read_bytes()
    reader, writer = os.pipe()

    def write() -> None:
        with os.fdopen(writer, "wb", 0) as pipe:
            pipe.write(data[: len(data) // 2])
            time.sleep(2.5)
            pipe.write(data[len(data) // 2 :])

    frames = []
    with Feed(reader, "test", LIMITS, max_side=800, interval=0.04) as feed:
        threading.Thread(target=write).start()
        feed.open()
        while frame := feed.read(0.04):
            frames.append(frame)
            time.sleep(0.06)
    os.close(reader)
    assert [frame_number(each.image) for each in frames] == list(range(30))


@contextmanager
def http_camera(tls: ssl.SSLContext | None = None) -> Iterator[tuple[str, list[str]]]:
    """Serve the answers below, a redirect at /to/URL, and 401 elsewhere. Yields the address and the requested paths."""
    paths = []
    multipart = "multipart/x-mixed-replace;boundary=x"
    jpeg, png = (cv2.imencode(kind, numbered_frames(1)[0])[1].tobytes() for kind in (".jpg", ".png"))
    part = b"Content-Type: image/jpeg\r\nContent-Length: %d\r\n\r\n%b\r\n" % (len(jpeg), jpeg)
    answers = {
        "/live": (multipart, b"--x\r\n" + part),
        "/esp32": (multipart, part + b"--x\r\n"),
        "/list": ("application/x-mpegurl", b"#EXTM3U\n#EXT-X-TARGETDURATION:1\n#EXTINF:1,\n/a.ts\n#EXT-X-ENDLIST\n"),
        "/page": ("text/html", b"<html>Camera</html>"),
        "/capture": ("image/jpeg", jpeg),
        "/still.jpg": ("image/jpeg", jpeg),
        "/still.png": ("image/png", png),
    }

    class Camera(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            paths.append(self.path)
            kind, body = answers.get(self.path, ("text/plain", b""))
            target = self.path.partition("/to/")[2]
            self.send_response(302 if target else 200 if body else 401)
            self.send_header(*(("Location", target) if target else ("Content-Type", kind)))
            self.end_headers()
            with suppress(OSError):
                while self.wfile.write(body) and kind == multipart:
                    time.sleep(0.02)

        def log_message(self, *arguments: object) -> None:
            pass

    with HTTPServer(("127.0.0.1", 0), Camera) as server:
        if tls:
            server.socket = tls.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
        yield f"{'https' if tls else 'http'}://127.0.0.1:{server.server_port}", paths
        server.shutdown()


@pytest.mark.slow
def test_a_live_feed_is_sandboxed_and_drops_the_frames_that_nobody_asks_for() -> None:
    with http_camera() as (address, _), Feed(f"{address}/live", "test", LIMITS, max_side=800, interval=0.05) as feed:
        feed.open()
        first = feed.read(0.05)
        assert "Seccomp:\t2" in Path(f"/proc/{feed._pid}/status").read_text()
        time.sleep(1)
        resumed = time.time()
        frames = [feed.read(0.05) for _ in range(3)]
    assert first.image.shape == (48, 64, 3)
    assert sum(each.num_dropped for each in frames) > 0
    assert frames[-1].clock > resumed - 0.5
    assert frames[-1].seconds - first.seconds == pytest.approx(frames[-1].clock - first.clock, abs=0.1)


@pytest.mark.parametrize(("path", "reason"), [("/list", "unavailable"), ("/private", "forbidden")])
def test_a_playlist_is_not_followed_and_a_refusal_has_its_own_reason(path: str, reason: str) -> None:
    with http_camera() as (address, paths), pytest.raises(FootageError) as caught:
        read_all(address.replace("//", "//ann:secret@") + path)
    assert (caught.value.reason, set(paths)) == (reason, {path})
    assert "secret" not in str(caught.value)


def test_a_boundary_after_each_frame_is_accepted() -> None:
    with http_camera() as (address, _), Feed(f"{address}/esp32", "test", LIMITS, max_side=800, interval=0.05) as feed:
        feed.open()
        assert [feed.read(0.05).image.shape for _ in range(3)] == [(48, 64, 3)] * 3


@pytest.mark.parametrize("path", ["/capture", "/still.jpg", "/still.png", "/page"])
def test_a_url_without_a_stream_is_named(path: str) -> None:
    with http_camera() as (address, _), pytest.raises(FootageError, match="web page" if path == "/page" else "a still"):
        read_all(address + path)


def test_an_h265_clip_has_the_tag_that_apple_requires() -> None:
    with av.open(file := io.BytesIO(), "w", format="mp4") as container:
        stream = container.add_stream("libx265", 10, {"x265-params": "log-level=none"}, width=64, height=48)
        for frame in (*map(av.VideoFrame.from_ndarray, numbered_frames(5)), None):
            container.mux(stream.encode(frame))
    _, clip = read_all(io.BytesIO(file.getvalue()))
    with av.open(io.BytesIO(clip)) as container:
        assert container.streams.video[0].codec_context.codec_tag == "hvc1"
    assert decoded(clip) == decoded(file.getvalue())


@pytest.mark.parametrize("pause", [5, 600, 7200])
def test_a_pause_that_a_b_frame_spans_counts_once(pause: float) -> None:
    times = [0, 0.2, 0.1, pause + 0.4, 0.3, pause + 0.6, pause + 0.5]
    assert list(map(Timeline(0.1, pause + 1).place, times)) == pytest.approx(times)


def test_the_timeline_keeps_reordering_and_pauses_but_removes_steps_of_the_clock() -> None:
    timeline = Timeline(0.1)
    packets = [(50.0, 0), (50.2, 0.1), (50.1, 0.1), (None, 0.1), (54.0, 3.7), (3654.1, 0.1), (3654.2, 0.1), (7, 0.1)]
    times = [timeline.place(*packet) for packet in packets]
    assert times[:5] == pytest.approx([0, 0.2, 0.1, 0.3, 4.0])
    assert all(0 < step < 1 for step in np.diff(times[4:]))


def test_the_clock_offset_ignores_jitter_and_follows_drift() -> None:
    clock = ClockOffset()
    random = np.random.default_rng(0)
    for seconds in np.arange(0, 3600, 0.5):
        sent = 100 + seconds * 1.001
        offset = clock.update(seconds, sent + 0.4 * random.integers(2))
        assert seconds < 20 or abs(seconds + offset - sent) <= 0.03


@pytest.mark.parametrize(("rate", "expected"), [(4, 40), (10, 100), (12.5, 100), (25, 100), (30, 100)])
def test_the_sampler_keeps_its_rate_despite_jitter(rate: float, expected: int) -> None:
    times = np.arange(0, 10, 1 / rate)
    times += np.random.default_rng(0).uniform(-0.01, 0.01, len(times))
    assert sum(map(Sampler(0.1).take, times)) == pytest.approx(expected, abs=1)


@pytest.mark.parametrize("shown", [[0, 1, 2], [0, 30, 10, 20, 60, 40, 50], [0, 5, 5, 5, 6]])
def test_decoding_times_rise_and_precede_the_presentation(shown: list[int]) -> None:
    times = decoding_times(shown)
    assert (np.diff(times) > 0).all()
    assert max(np.subtract(times, shown)) == 0
