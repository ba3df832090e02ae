"""Interlaced video: rows of two moments become whole frames; whole frames that come between them stay."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace

import av
import numpy as np
import pytest
from numpy.typing import NDArray

from tasks.decoding.decoded import DecodedFrame, deinterlaced
from tasks.footage.frames import probe
from tests.decoded import clip_of, frames_of

HEIGHT = 96
WIDTH = 160
STEP = 8


def moments(count: int) -> list[NDArray[np.uint8]]:
    """A bright square that moves ``STEP`` pixels from one moment to the next."""
    images = []
    for number in range(count):
        image = np.full((HEIGHT, WIDTH, 3), 40, np.uint8)
        image[24:72, 8 + STEP * number : 48 + STEP * number] = 220
        images.append(image)
    return images


def write(path: Path, images: list[NDArray[np.uint8]], *, interlaced: bool) -> Path:
    with av.open(str(path), "w") as container:
        stream = container.add_stream("libx264", rate=25)
        stream.width = WIDTH
        stream.height = HEIGHT
        stream.pix_fmt = "yuv420p"
        stream.options = {"crf": "5", "x264-params": "tff=1" if interlaced else ""}
        for image in images:
            container.mux(stream.encode(av.VideoFrame.from_ndarray(image, format="rgb24")))
        container.mux(stream.encode())
    return path


def comb(image: NDArray[np.uint8]) -> float:
    """How much rows differ from both neighbours, as the teeth of a comb do."""
    rows = image[30:66, :, 0].astype(float)
    return float(np.abs(rows[1:-1] - (rows[:-2] + rows[2:]) / 2).mean())


@pytest.mark.parametrize("num_frames", [2, 6])
def test_interlaced_frames_become_whole_ones(tmp_path: Path, num_frames: int) -> None:
    both = moments(2 * num_frames)
    woven = [first.copy() for first in both[::2]]
    for frame, second in zip(woven, both[1::2], strict=True):
        frame[1::2] = second[1::2]
    path = write(tmp_path / "a.mp4", woven, interlaced=True)
    frames = frames_of(path)
    assert [frame.time_seconds for frame in frames] == pytest.approx([number / 25 for number in range(num_frames)])
    assert comb(woven[0]) > 10
    for number, frame in enumerate(frames):
        assert comb(frame.image) < 1
        shown = [np.abs(frame.image[30:66].astype(int) - moment[30:66]).mean() for moment in both[2 * number :][:2]]
        assert min(shown) < 3
    assert probe(clip_of(path)).width == WIDTH


def test_what_does_not_say_that_it_is_interlaced_is_left_alone(tmp_path: Path) -> None:
    stripes = np.zeros((HEIGHT, WIDTH, 3), np.uint8)
    stripes[::2] = 200
    (frame, _) = frames_of(write(tmp_path / "a.mp4", [stripes] * 2, interlaced=False))
    assert np.abs(frame.image.astype(int) - stripes).mean() < 4


def test_frames_that_the_filter_does_not_take_are_left_alone() -> None:
    """H.273 reserves the matrix 3, and some cameras write it."""
    told = {"format": SimpleNamespace(name="yuv420p"), "colorspace": 3, "color_range": 0, "interlaced_frame": True}
    frames = [DecodedFrame(n / 25, SimpleNamespace(width=WIDTH, height=HEIGHT, **told), False) for n in range(3)]
    assert list(deinterlaced(frames)) == frames
