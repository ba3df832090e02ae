"""Files that hold several pictures, and pictures that are the frames of one video."""

from __future__ import annotations

import logging
from pathlib import Path

import numpy as np
import pytest
from PIL import Image, features

from tasks.footage.discovery import discover
from tasks.footage.frames import probe
from tests.decoded import clip_of, frames_of, numbers_of, rejection_of
from tests.video_files import numbered_frames

NUM_PICTURES = 12
PICTURES = [Image.fromarray(frame) for frame in numbered_frames(NUM_PICTURES)]

KINDS = {
    "a.webp": {"duration": 50, "lossless": True},
    "a.gif": {"duration": 50},
    "a.png": {"duration": 50},
    "a.tif": {},
    "compressed.tif": {"compression": "tiff_lzw"},
    "a.avif": {"duration": 50, "quality": 95},
}


@pytest.mark.parametrize("name", KINDS)
def test_a_file_of_several_pictures_is_a_clip(tmp_path: Path, name: str) -> None:
    if name.endswith("avif") and not features.check("avif"):
        pytest.skip("this build of Pillow reads no AVIF")
    PICTURES[0].save(tmp_path / name, save_all=True, append_images=PICTURES[1:], **KINDS[name])
    frames = frames_of(tmp_path / name)
    assert numbers_of(frames) == list(range(NUM_PICTURES))
    rate = 20 if "duration" in KINDS[name] else 24
    assert [frame.time_seconds for frame in frames] == pytest.approx([n / rate for n in range(NUM_PICTURES)])
    item = clip_of(tmp_path / name)
    header = probe(item)
    assert item.kind == "video"
    assert (header.num_frames, header.width, header.height) == (NUM_PICTURES, 64, 48)
    assert header.frame_rate == pytest.approx(rate)
    assert numbers_of(frames_of(tmp_path / name, fps=rate / 2)) == list(range(0, NUM_PICTURES, 2))


def test_a_photograph_with_a_preview_is_one_picture(tmp_path: Path) -> None:
    preview = PICTURES[0].resize((32, 24))
    preview.encoderinfo = {"tiffinfo": {254: 1}}  # a smaller copy (TIFF 6.0, NewSubfileType)
    PICTURES[0].save(tmp_path / "a.tif", save_all=True, append_images=[preview])
    with Image.open(tmp_path / "a.tif") as written:
        assert written.n_frames == 2
    item = clip_of(tmp_path / "a.tif")
    assert item.kind == "image"
    assert len(frames_of(tmp_path / "a.tif")) == 1


def test_a_stack_alone_in_its_folder_is_rejected_and_of_many_the_first_pictures_are_frames(tmp_path: Path) -> None:
    PICTURES[0].save(tmp_path / "a.tif", save_all=True, append_images=PICTURES[1:])
    error = rejection_of(tmp_path)
    assert error.reason == "not_video"
    assert "a.tif, alone in its folder, holds 12 pictures" in error.detail
    PICTURES[1].save(tmp_path / "b.tif", save_all=True, append_images=PICTURES[2:])
    assert numbers_of(frames_of(tmp_path)) == [0, 1]


def save_all(folder: Path, names: list[str], pictures: list[Image.Image]) -> list[str]:
    for name, picture in zip(names, pictures, strict=True):
        picture.save(folder / name)
    return [str(folder / name) for name in names]


def test_frames_that_are_named_one_by_one_are_recognised(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    """As ``gwm segment frames/*.jpg`` names them."""
    paths = save_all(tmp_path, [f"frame_{number:03d}.jpg" for number in range(8, 12)], PICTURES[:4])
    with caplog.at_level(logging.WARNING):
        found = discover(paths)
    assert len(found.items) == 4
    assert f"name their folder, {tmp_path}," in str(found.hint)
    assert str(found.hint) in caplog.text


def test_photographs_are_not_taken_for_frames(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    random = np.random.default_rng(0)
    photographs = [
        Image.fromarray(random.integers(0, 256, (3, 4, 3), dtype=np.uint8)).resize((640, 480)) for _ in range(4)
    ]
    in_a_row = save_all(tmp_path, [f"IMG_{number}.jpg" for number in range(4)], photographs)
    apart = save_all(tmp_path, ["a1.jpg", "a3.jpg", "a4.jpg", "b5.jpg"], PICTURES[:4])
    with caplog.at_level(logging.WARNING):
        assert [discover(paths).hint for paths in (in_a_row, apart, in_a_row[:1])] == [None] * 3
    assert caplog.text == ""
