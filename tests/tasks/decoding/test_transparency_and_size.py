"""Transparency and changes of resolution are decoded as viewers and players show them."""

from __future__ import annotations

from fractions import Fraction
from pathlib import Path

import av
import numpy as np
import pytest
from numpy.typing import NDArray
from PIL import Image

from tasks.footage.discovery import discover
from tasks.footage.frames import iterate_frames
from tests.hostile.files import jpeg, mux

FIGURE = np.s_[16:32, 24:40]


def decode(path: Path) -> list[NDArray[np.int64]]:
    (item,) = discover([str(path)]).items
    return [frame.image.astype(int) for frame in iterate_frames(item)]


def figure(level: int, shift: int = 0) -> NDArray[np.uint8]:
    """RGBA of one colour throughout, so that only alpha shows the figure."""
    rgba = np.full((48, 64, 4), (level, level, level, 0), np.uint8)
    rgba[(*FIGURE, 3)] = 255
    return np.roll(rgba, shift, axis=1)


def assert_visible(image: NDArray[np.int64], level: int) -> None:
    assert np.abs(image[18:30, 26:38] - level).max() <= 8
    assert np.abs(image[:12] - level).min() >= 80


def write_rgba(path: Path, frames: list[NDArray[np.uint8]], codec: str, pixel_format: str) -> Path:
    with av.open(str(path), "w") as container:
        stream = container.add_stream(codec, rate=25, width=64, height=48, pix_fmt=pixel_format)
        stream.options = {"auto-alt-ref": "0"} if "vpx" in codec else {}
        for rgba in frames:
            container.mux(stream.encode(av.VideoFrame.from_ndarray(rgba, format="rgba")))
        container.mux(stream.encode())
    return path


@pytest.mark.parametrize("level", [0, 112, 255])
@pytest.mark.parametrize("name", ["rgba.png", "la.png", "palette.png", "a.webp", "a.tiff", "moves.gif", "moves.webp"])
def test_a_figure_in_a_transparent_image_is_visible(tmp_path: Path, name: str, level: int) -> None:
    image = Image.fromarray(figure(level))
    path = tmp_path / name
    if name == "palette.png":
        indexed = Image.fromarray(figure(level)[..., 3] // 255)
        indexed.putpalette([level] * 6)
        indexed.save(path, transparency=0)
    elif name.startswith("moves"):
        image.save(path, save_all=True, append_images=[Image.fromarray(figure(level, 1))], disposal=2, lossless=True)
    else:
        image.convert("LA" if name == "la.png" else "RGBA").save(path, lossless=True, exact=True)
    images = decode(path)
    assert len(images) == (2 if name.startswith("moves") else 1)
    for each in images:
        assert_visible(each, level)


@pytest.mark.parametrize(
    ("name", "codec", "pixel_format"),
    [
        ("a.mov", "qtrle", "argb"),
        ("a.mov", "prores_ks", "yuva444p10le"),
        ("a.mkv", "ffv1", "yuva420p"),
        ("a.webm", "libvpx", "yuva420p"),
        ("a.webm", "libvpx-vp9", "yuva420p"),
    ],
)
def test_a_figure_that_enters_a_transparent_video_is_visible(
    tmp_path: Path, name: str, codec: str, pixel_format: str
) -> None:
    frames = [np.zeros((48, 64, 4), np.uint8), figure(0), figure(0)]
    empty, _, last = decode(write_rgba(tmp_path / name, frames, codec, pixel_format))
    assert_visible(last, 0)
    assert np.abs(empty[:12] - last[:12]).max() <= 8  # the background does not flicker


def test_all_frames_of_a_folder_get_the_same_background(tmp_path: Path) -> None:
    for number, level in enumerate((128, 0)):
        Image.fromarray(figure(level)).save(tmp_path / f"{number}.png")
    first, second = decode(tmp_path)
    assert np.array_equal(first[:12], second[:12])


def test_an_alpha_channel_that_is_zero_throughout_is_ignored(tmp_path: Path) -> None:
    frames = [np.full((48, 64, 4), (200, 30, 30, 0), np.uint8)] * 2
    for image in decode(write_rgba(tmp_path / "screen.mov", frames, "qtrle", "argb")):
        assert (image == (200, 30, 30)).all()


def test_later_resolutions_are_fitted_into_the_first(tmp_path: Path) -> None:
    sizes = [(48, 64), (96, 128), (24, 32), (96, 48), (32, 128)]
    packets = [jpeg(np.full((*size, 3), 200, np.uint8)) for size in sizes]
    images = decode(mux(tmp_path / "call.mkv", "mjpeg", packets))
    assert {image.shape for image in images} == {(48, 64, 3)}
    boxes = [Image.fromarray(image[..., 0] > 100).getbbox() for image in images]
    assert boxes == [(0, 0, 64, 48)] * 3 + [(20, 0, 44, 48), (0, 16, 64, 32)]


def test_a_broadcast_that_changes_to_wider_pixels_still_fills_the_frame(tmp_path: Path) -> None:
    for width in (64, 32):
        with av.open(str(tmp_path / f"{width}.ts"), "w") as container:
            stream = container.add_stream("libx264", rate=25, width=width, height=48)
            stream.codec_context.sample_aspect_ratio = Fraction(64, width)
            for _ in range(12):
                container.mux(stream.encode(av.VideoFrame.from_ndarray(np.full((48, width, 3), 200, np.uint8))))
            container.mux(stream.encode())
    (tmp_path / "both.ts").write_bytes((tmp_path / "64.ts").read_bytes() + (tmp_path / "32.ts").read_bytes())
    images = np.stack(decode(tmp_path / "both.ts"))
    assert images.shape == (24, 48, 64, 3)
    assert images.min() > 190
