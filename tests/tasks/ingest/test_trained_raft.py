"""End-point error of RAFT with trained weights against the true flow of two Middlebury pairs."""

from __future__ import annotations

import shutil
from pathlib import Path

import cv2
import numpy as np
import pytest
import torch
from torch import Tensor

from tasks.base.options import RecipeRequest
from tasks.dataset.catalog import open_dataset
from tasks.dataset.frames import FrameReader
from tasks.ingest.ingest import prepare_ingest, run_ingest
from tasks.ingest.recipes import make_recipe
from tasks.weights.optical_flow import build_estimator
from tests.shared import SHARED, shared_or_skip
from tests.tasks.support.small_footage import IN_THIS_PROCESS

pytestmark = pytest.mark.slow

DATA = SHARED / "data" / "optical_flow"
TORCHVISION_ERROR = {"RubberWhale": 0.32, "Urban2": 0.53}
"""In pixels, of torchvision's raft_small with these weights and 12 updates, on frames padded to multiples of 8."""


def end_point_error(flow: Tensor, scene: str) -> float:
    truth = cv2.readOpticalFlow(str(DATA / scene / "flow10.flo"))
    known = np.abs(truth).max(-1) < 1e9  # Middlebury's mark for occluded pixels
    return float(np.linalg.norm(flow.permute(1, 2, 0).numpy()[known] - truth[known], axis=-1).mean())


@pytest.mark.parametrize(
    ("name", "scene", "tolerance"),
    [("raft-small", "RubberWhale", 0.01), ("raft-small", "Urban2", 0.01), ("raft-small-bf16", "RubberWhale", 0.02)],
)
def test_the_error_is_that_of_torchvision(name: str, scene: str, tolerance: float) -> None:
    estimator = build_estimator(name, str(shared_or_skip(DATA / "raft-small.pth")))
    frames = [cv2.imread(str(DATA / scene / f"frame{number}.png"), cv2.IMREAD_COLOR_RGB) for number in (10, 11)]
    first, second = (estimator.encode(torch.from_numpy(frame).permute(2, 0, 1)) for frame in frames)
    error = end_point_error(estimator.flow([(first, second)])[0], scene)
    assert error == pytest.approx(TORCHVISION_ERROR[scene], abs=tolerance)


def test_flow_read_back_from_a_dataset_has_the_same_error(tmp_path: Path) -> None:
    weights = str(shared_or_skip(DATA / "raft-small.pth"))
    dataset = str(tmp_path / "dataset")
    shutil.copytree(DATA / "RubberWhale", tmp_path / "clip", ignore=shutil.ignore_patterns("*.flo"))
    recipe = make_recipe(RecipeRequest(estimator="raft-small", weights=weights, gaps="1"))
    run_ingest(prepare_ingest([str(tmp_path / "clip")], dataset, recipe), dataset, IN_THIS_PROCESS, weights=weights)
    flow = FrameReader(open_dataset(dataset)).read_flow(0, 0, 1)
    assert end_point_error(flow, "RubberWhale") == pytest.approx(TORCHVISION_ERROR["RubberWhale"], abs=0.01)
