"""Pictures of more than 8 bits: each clip is scaled by its own range."""

from __future__ import annotations

from pathlib import Path

import av
import numpy as np
import pytest
from numpy.typing import NDArray
from PIL import Image

from tests.decoded import frames_of


def thermal(num_frames: int = 6) -> list[NDArray[np.float64]]:
    """A warm thing before a slope, in 0.01 K. One frame has something hot, and two pixels are dead."""
    frames = []
    for number in range(num_frames):
        values = np.repeat(np.linspace(29_000, 29_200, 160)[None], 90, axis=0)
        values[30:60, 10 + 10 * number : 40 + 10 * number] = 29_600
        if number == 3:
            values[:15, :15] = 29_800
        values[0, 0] = 0
        values[80, 80] = 16_383 * 4
        frames.append(values)
    return frames


SAVED = {
    "png of 16 bits": ("png", np.uint16),
    "tif of 16 bits": ("tif", np.uint16),
    "tif of 32 bits": ("tif", np.int32),
    "floats": ("tif", np.float32),
}


@pytest.mark.parametrize("kind", SAVED)
def test_a_clip_is_scaled_by_one_range_without_its_dead_pixels(tmp_path: Path, kind: str) -> None:
    extension, number_type = SAVED[kind]
    for number, values in enumerate(thermal()):
        Image.fromarray(values.astype(number_type)).save(tmp_path / f"{number}.{extension}")
    images = [frame.image for frame in frames_of(tmp_path)]
    assert {image.shape for image in images} == {(90, 160, 3)}
    expected = [np.clip(255 * (values - 29_000) / 800, 0, 255) for values in thermal()]
    for image, grey in zip(images, expected, strict=True):
        assert np.abs(image - grey[..., None]).max() <= 2


@pytest.mark.parametrize("container", ["mkv", "avi"])
def test_a_video_is_scaled_as_its_frames_are(tmp_path: Path, container: str) -> None:
    (tmp_path / "frames").mkdir()
    with av.open(str(tmp_path / f"a.{container}"), "w") as video:
        stream = video.add_stream("ffv1", rate=9)
        stream.width = 160
        stream.height = 90
        stream.pix_fmt = "gray16le"
        for number, values in enumerate(thermal()):
            Image.fromarray(values.astype(np.uint16)).save(tmp_path / f"frames/{number}.png")
            frame = av.VideoFrame.from_ndarray(values.astype(np.uint16), format="gray16le")
            video.mux(stream.encode(frame))
        video.mux(stream.encode())
    images, expected = ([frame.image for frame in frames_of(tmp_path / name)] for name in (f"a.{container}", "frames"))
    assert np.array_equal(images, expected)


def test_unknown_values_of_floats_are_black(tmp_path: Path) -> None:
    values = np.linspace(-1, 1, 64 * 48, dtype=np.float32).reshape(48, 64)
    values[:4] = np.nan
    Image.fromarray(values).save(tmp_path / "a.tif")
    image = frames_of(tmp_path / "a.tif")[0].image
    assert image[:4].max() == 0
    assert image[-1].min() > 240


def test_pictures_of_8_bits_are_not_touched(tmp_path: Path) -> None:
    levels = np.full((48, 64), 100, np.uint8)
    levels[10:20] = 120
    Image.fromarray(levels).save(tmp_path / "a.png")
    assert np.array_equal(frames_of(tmp_path / "a.png")[0].image[..., 0], levels)
