"""Oversized footage, several unusable inputs and a full disk each get a prompt and complete message."""

from __future__ import annotations

import errno
import os
import struct
import zlib

import pytest
from PIL import Image
from typer.testing import CliRunner

from pipelines.cli import app
from pipelines.evaluate import _require_applicable
from tasks.base.errors import ConfigError, FootageError, InputError, StorageError
from tasks.footage.discovery import discover
from tasks.ingest.find import find_footage
from tasks.ingest.hashes import HashCache
from tasks.weights.features import MergingFeatures
from tests.tasks.support.two_squares import segmented, write_video


@pytest.mark.parametrize("name", ["big.mp4", "big.png"])
def test_an_oversized_file_is_refused_unread(tmp_path, monkeypatch, name):
    os.truncate(write_video(tmp_path / "a.mp4", 2).rename(big := tmp_path / name), 2**36 + 1)
    monkeypatch.delattr("tasks.footage.identity.read_digest")
    with pytest.raises(FootageError, match=f"too_large, {name} has {2**36 + 1} bytes"):
        segmented([big], tmp_path / "out")
    (rejection,) = find_footage([str(big)], HashCache(str(tmp_path / "dataset"))).rejections
    assert rejection.reason == "too_large"


def test_a_huge_image_is_refused_by_the_limit_that_the_user_can_set(tmp_path):
    Image.new("L", (8, 8)).save(file := tmp_path / "huge.png")
    data = file.read_bytes()
    header = b"IHDR" + struct.pack(">II", 30_000, 30_000) + data[24:29]
    file.write_bytes(data[:12] + header + struct.pack(">I", zlib.crc32(header)) + data[33:])
    with pytest.raises(FootageError, match=r"30000x30000; expected at most 67108864 pixels \(GWM_DECODE_MAX_FRAME"):
        segmented([file], tmp_path / "out")


@pytest.mark.parametrize(("count", "end"), [(6, r"5\.mp4: not_video"), (12, "; and 2 more$")])
def test_an_error_accounts_for_all_rejected_inputs(tmp_path, count, end):
    files = [tmp_path / f"{number}.mp4" for number in range(count)]
    for file in files:
        file.touch()
    with pytest.raises(FootageError, match=end):
        segmented(files, tmp_path / "out")


def test_a_full_disk_is_named_within_a_minute(tmp_path, monkeypatch):
    def fail(*arguments, **options):
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    pauses = []
    monkeypatch.setattr("tasks.storage.retries.time", type("Clock", (), {"sleep": pauses.append}))
    monkeypatch.setattr("tasks.segmentation.runs.clip_run.write_clip", fail)
    with pytest.raises(StorageError, match=f"can not write a in {tmp_path}/out.*No space left"):
        segmented([write_video(tmp_path / "a.mp4", 2)], tmp_path / "out")
    assert 0 < sum(pauses) <= 60


def test_exclude_applies_to_a_named_file_and_is_refused_for_some_frames_of_a_clip(tmp_path):
    files = [tmp_path / name for name in ("a.mp4", "a_small.mp4", "frames/0.png", "frames/0_small.png")]
    (tmp_path / "frames").mkdir()
    for file in files:
        file.touch()
    assert [item.clip for item in discover(list(map(str, files[:2])), exclude=["*_small.*"]).items] == ["a"]
    with pytest.raises(InputError, match="matches 1 of the 2 images"):
        discover([str(tmp_path / "frames")], exclude=["*_small.*"])


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ("plan a.mp4 --segment --max-side 100", "takes no option"),
        ("ingest a.mp4 --dataset d --estimator none --gaps 1", "computes no"),
        ("export-dataset --dataset d --format yolo --out o --tar-mb 5", "has no tar"),
        ("trace a.png --version 1", "expected a frame"),
    ],
)
def test_an_option_that_would_have_no_effect_is_refused(arguments, message):
    done = CliRunner().invoke(app, arguments.split())
    assert done.exit_code != 0
    assert message in " ".join(done.output.replace("│", "").split())


@pytest.mark.parametrize(
    ("benchmark", "features", "network_size"),
    [("mot", {"name": "colour"}, "auto"), ("davis16", {"weights": "dino-vit-s8"}, "auto"), ("davis16", {}, "native")],
)
def test_an_option_that_a_benchmark_would_ignore_is_refused(benchmark, features, network_size):
    with pytest.raises(ConfigError, match=r"leave|expected"):
        _require_applicable(benchmark, MergingFeatures(**features), network_size)
