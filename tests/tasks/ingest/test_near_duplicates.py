"""Copies of footage in an ingest are reported or left out."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path
from typing import Literal

import cv2
import numpy as np
import pytest
from numpy.typing import NDArray

from tasks.base.errors import DatasetError
from tasks.base.options import IngestPolicy
from tasks.dataset.catalog import present_videos
from tasks.dataset.clips import read_clips
from tasks.dataset.recipe import Recipe
from tasks.dataset.schema import SCHEMA_VERSION
from tasks.ingest.ingest import prepare_ingest, run_ingest
from tasks.ingest.outcome import VideoOutcome
from tests.tasks.support.small_footage import IN_THIS_PROCESS
from tests.video_files import write_video

RECIPE = Recipe(gaps=(1, -1), shots="auto", schema_version=SCHEMA_VERSION)
WIDTH, HEIGHT = 128, 96


def scene(seed: int, count: int) -> list[NDArray[np.uint8]]:
    """Large soft shapes of one tint that drift to the right."""
    random = np.random.default_rng(seed)
    coarse = random.integers(0, 256, (7, 13, 3), np.uint8) // (1 + random.permutation(3).astype(np.uint8))
    wide = cv2.resize(coarse, (WIDTH + 2 * count, HEIGHT), interpolation=cv2.INTER_CUBIC)
    return [np.ascontiguousarray(wide[:, 2 * at : 2 * at + WIDTH]) for at in range(count)]


def half(images: list[NDArray[np.uint8]]) -> list[NDArray[np.uint8]]:
    return [cv2.resize(image, (WIDTH // 2, HEIGHT // 2), interpolation=cv2.INTER_AREA) for image in images]


def ingest(footage: Path, dataset: Path, near_duplicates: Literal["report", "skip"] = "report") -> VideoOutcome:
    policy = IngestPolicy(near_duplicates=near_duplicates)
    plan = prepare_ingest([str(footage)], str(dataset), RECIPE, policy=policy)
    told: list[VideoOutcome] = []
    with suppress(DatasetError):  # nothing was ingested
        run_ingest(plan, str(dataset), IN_THIS_PROCESS, on_video=told.append)
    return told[0]


@pytest.fixture(scope="module")
def footage(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("footage")
    first = scene(1, 8)
    second = scene(2, 7)
    third = scene(3, 8)
    write_video(folder / "original.mp4", [*first, *second])
    write_video(folder / "copy.mp4", half([*first, *second]), codec_options={"crf": "28"})
    write_video(folder / "partly.mp4", [*half(third), *half(second)])
    return folder


def test_copies_are_reported(footage: Path, tmp_path: Path) -> None:
    original = ingest(footage / "original.mp4", tmp_path)
    assert (original.num_near_duplicates, original.explanation) == (0, "new: 2 shots")
    copy = ingest(footage / "copy.mp4", tmp_path)
    assert (copy.status, copy.num_near_duplicates) == ("ingested", 2)
    assert copy.explanation == f"new: 2 shots, 2 like {footage / 'original.mp4'}"
    assert len(present_videos(str(tmp_path))) == 2
    rows = read_clips(str(tmp_path)).to_pylist()
    assert len(rows) == 4
    assert [row["like_shot"] for row in rows if row["clip"] == "copy"] == [0, 1]
