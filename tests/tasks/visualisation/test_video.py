"""Written videos as other programs see them: colours, tags, the shape of pixels and times."""

from __future__ import annotations

from fractions import Fraction
from pathlib import Path

import av
import numpy as np
import pytest

from tasks.visualisation.video import VideoWriter
from tests.decoded import frames_of
from tests.tasks.decoding.test_colours import BT601, BT709, codes_of

GREEN = (0, 198, 0)


def write(path: Path, size: tuple[int, int], num_frames: int = 3, **options) -> Path:
    picture = np.full((size[1], size[0], 3), GREEN, np.uint8)
    if options.get("codec") == "prores":
        picture = np.dstack([picture, np.full(picture.shape[:2], 255, np.uint8)])
    with VideoWriter(path, **{"fps": 25, **options}) as writer:
        for _ in range(num_frames):
            writer.write(picture)
    return path


@pytest.mark.slow
@pytest.mark.parametrize(("codec", "fast"), [("h264", False), ("h264", True), ("prores", False)])
@pytest.mark.parametrize(("size", "luma", "tag"), [((1280, 720), BT709, 1), ((320, 240), BT601, 6)])
def test_colours_are_written_as_their_tags_tell_and_as_players_assume(
    tmp_path: Path, codec, fast, size, luma, tag
) -> None:
    path = write(tmp_path / "a.mov", size, codec=codec, fast=fast)
    with av.open(str(path)) as container:
        context = container.streams.video[0].codec_context
        frame = next(container.decode(video=0))
        middle = [np.frombuffer(memoryview(plane), np.uint8 if codec == "h264" else "<u2") for plane in frame.planes]
        codes = [int(plane[len(plane) // 2]) for plane in middle[:3]]
        tags = context.colorspace, context.color_primaries, context.color_trc, context.color_range
    expected = codes_of(
        tuple(value / 255 for value in GREEN), luma, bits=8 if codec == "h264" else 12
    )  # as ProRes is decoded
    assert np.abs(np.subtract(codes, expected)).max() <= (1 if codec == "h264" else 16)
    assert tags == (tag, tag, tag, 1)
    assert np.abs(frames_of(path)[0].image.astype(int) - GREEN).max() <= 3  # and comes back


@pytest.mark.parametrize("codec", ["h264", "prores"])
@pytest.mark.parametrize("aspect", [Fraction(4, 3), Fraction(16, 11), Fraction(1)])
def test_pixels_keep_their_shape(tmp_path: Path, codec, aspect: Fraction) -> None:
    with av.open(str(write(tmp_path / "a.mov", (240, 180), codec=codec, pixel_aspect=float(aspect)))) as container:
        assert (container.streams.video[0].sample_aspect_ratio or 1) == aspect


@pytest.mark.parametrize(
    ("fps", "exact"),
    [(24000 / 1001, "24000/1001"), (29.97, "30000/1001"), (59.94, "60000/1001"), (23.98, "24000/1001")]
    + [(rate, str(rate)) for rate in (4, 10, 12, 15, 24, 25, 30, 50, 60, 120)],
)
def test_usual_rates_are_exact_and_steady(tmp_path: Path, fps: float, exact: str) -> None:
    with av.open(str(write(tmp_path / "a.mp4", (32, 32), 20, fps=fps))) as container:
        stream = container.streams.video[0]
        packets = [packet for packet in container.demux(stream) if packet.pts is not None]
        assert {packet.duration * stream.time_base for packet in packets} == {1 / Fraction(exact)}
        assert (stream.average_rate, stream.base_rate) == (Fraction(exact), Fraction(exact))


def test_times_in_milliseconds_become_the_steady_rate_that_they_round(tmp_path: Path) -> None:
    """As Matroska stores 29.97 frames a second: 0, 33, 67, 100, ..."""
    rate = Fraction(30000, 1001)
    times = [round(1000 * number / rate) / 1000 for number in range(40)]
    uneven = [*times[:20], *(time + 0.02 for time in times[20:])]
    for name, seconds in (("steady", times), ("uneven", uneven)):
        with VideoWriter(tmp_path / f"{name}.mp4", fps=29.97) as writer:
            for time in seconds:
                writer.write(np.zeros((32, 32, 3), np.uint8), time)
        with av.open(str(tmp_path / f"{name}.mp4")) as container:
            written = sorted(frame.pts * frame.time_base for frame in container.decode(video=0))
        if name == "steady":
            assert written == [number / rate for number in range(40)]
        else:
            assert [float(time) for time in written] == pytest.approx(seconds, abs=0.0011)


def test_a_picture_each_hour_is_a_video(tmp_path: Path) -> None:
    with VideoWriter(tmp_path / "a.mp4", fps=1 / 3600) as writer:
        for number in range(3):
            writer.write(np.zeros((32, 32, 3), np.uint8), 3600.0 * number)
    with av.open(str(tmp_path / "a.mp4")) as container:
        assert [frame.time for frame in container.decode(video=0)] == [0, 3600, 7200]
