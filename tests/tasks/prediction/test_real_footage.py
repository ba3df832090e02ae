"""Whole things in real footage, by the features that users get: 88 MB are downloaded once."""

from __future__ import annotations

from pathlib import Path

import cv2
import numpy as np
import pytest
from numpy.typing import NDArray

import gwm
from tasks.weights.bundled import THINGS_MODEL
from tests.shared import SHARED, shared_or_skip

pytestmark = [pytest.mark.shared, pytest.mark.usefixtures("pretrained_weights")]
BEAR = "data/davis16_train/{}/480p/bear"


@pytest.fixture
def frames(tmp_path: Path) -> tuple[Path, NDArray[np.bool_]]:
    """Twelve frames of a bear that walks, and its true masks."""
    pictures, masks = (shared_or_skip(SHARED / BEAR.format(kind)) for kind in ("JPEGImages", "Annotations"))
    folder = tmp_path / "bear"
    folder.mkdir()
    names = [f"{number:05d}" for number in range(12)]
    for name in names:
        (folder / f"{name}.jpg").write_bytes((pictures / f"{name}.jpg").read_bytes())
    return folder, np.stack([cv2.imread(str(masks / f"{name}.png"), cv2.IMREAD_GRAYSCALE) > 127 for name in names])


def iou(masks: NDArray[np.bool_], truth: NDArray[np.bool_]) -> float:
    return float((masks & truth).sum() / (masks | truth).sum())


def test_a_bear_that_walks_is_found_whole(frames: tuple[Path, NDArray[np.bool_]]) -> None:
    folder, truth = frames
    assert iou(np.asarray(gwm.segment(folder).masks), truth) > 0.8


def test_a_model_of_things_sees_as_the_one_in_the_package(frames: tuple[Path, NDArray[np.bool_]]) -> None:
    folder, _ = frames
    for file in sorted(folder.iterdir())[4:]:
        file.unlink()
    masks = [np.asarray(gwm.segment(folder, model=model, quick=True).masks) for model in (None, str(THINGS_MODEL))]
    assert masks[0].any()
    assert np.array_equal(*masks)


def test_a_bear_is_found_in_a_single_image(frames: tuple[Path, NDArray[np.bool_]]) -> None:
    folder, truth = frames
    assert iou(np.asarray(gwm.segment(folder / "00000.jpg").masks)[0], truth[0]) > 0.7
