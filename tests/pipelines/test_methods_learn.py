"""Each published method, trained on rendered footage, finds its objects far better than what needs no training.

GWM and IMAS learn by their own losses alone. AMD, which takes 400 000 steps in its paper, also learns the masks of the
shipped motion network here; so of AMD this tests the path from footage to score, but not how far its own loss gets.
"""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import cv2
import numpy as np
import pytest
import torch
from numpy.typing import NDArray

from model.metrics.video import region_similarity
from pipelines.compare import compare_methods
from pipelines.ingest import ingest_footage
from tasks.synthetic.footage import RenderedClip, render_footage
from tests.decoded import frames_of

SIZE = (128, 224)
NUM_FRAMES = 20
NUM_STEPS = 150
WITH_MASKS = "optimisation.motion_mask_weight=1"
SETTINGS = {
    "gwm": ("method.image_size=[64,112]", "method.flow_size=[64,112]"),
    "amd": ("method.image_size=[64,112]", "method.crop_size=[64,112]", "method.flow_size=[64,128]", WITH_MASKS),
    "imas": ("method.image_size=[64,112]", "method.crop_size=[64,112]"),
}
"""What makes each method learn fast enough for a test."""


def centre_rectangle(frame: NDArray[np.uint8]) -> NDArray[np.bool_]:
    """Mark the middle of a frame, half as high and wide."""
    height, width = frame.shape[:2]
    mask = np.zeros((height, width), bool)
    mask[height // 4 : -height // 4, width // 4 : -width // 4] = True
    return mask


def unlike_the_border(frame: NDArray[np.uint8]) -> NDArray[np.bool_]:
    """Mark the colours that are far from the mean colour along the border, by Otsu's threshold."""
    border = np.concatenate([frame[0], frame[-1], frame[:, 0], frame[:, -1]]).mean(0)
    distance = np.linalg.norm(frame - border, axis=2)
    scaled = (255 * distance / distance.max()).astype(np.uint8)
    return np.asarray(cv2.threshold(scaled, 0, 1, cv2.THRESH_BINARY + cv2.THRESH_OTSU)[1], dtype=bool)


def j_of(guess: Callable[[NDArray[np.uint8]], NDArray[np.bool_]], clip: RenderedClip, root: Path) -> float:
    """Return the mean J over a clip's frames."""
    paths = sorted((root / "truth" / clip.name / "masks").iterdir())
    masks = [np.asarray(cv2.imread(str(path), cv2.IMREAD_GRAYSCALE)) > 0 for path in paths]
    guesses = [guess(frame.image) for frame in frames_of(clip.video)]
    return float(region_similarity(torch.from_numpy(np.stack(guesses)), torch.from_numpy(np.stack(masks))).mean())


@pytest.fixture(scope="module")
def footage(prefect_server: None, tmp_path_factory: pytest.TempPathFactory) -> tuple[Path, float]:
    """Rendered clips, ingested, and the better J of the two guesses."""
    root = tmp_path_factory.mktemp("footage")
    clips = render_footage(root, num_clips=3, num_frames=NUM_FRAMES, size=SIZE)
    ingest_footage([str(root / "footage")], str(root / "dataset"))
    guesses = (centre_rectangle, unlike_the_border)
    return root, max(float(np.mean([j_of(guess, clip, root) for clip in clips])) for guess in guesses)


@pytest.mark.timeout(1800)
@pytest.mark.parametrize(
    "method", [pytest.param(name, marks=pytest.mark.minutes(cpu=10 if name == "amd" else 5)) for name in SETTINGS]
)
def test_a_method_beats_guesses(
    method: str, footage: tuple[Path, float], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("GWM_RAY_CPUS", "2")
    root, guessed = footage
    (row,) = compare_methods(
        [method],
        str(root),
        "rendered",
        str(root / "dataset"),
        steps=NUM_STEPS,
        overrides=["optimisation.warmup_steps=20", *SETTINGS[method]],
        out=str(tmp_path),
    )["rows"]
    assert row["J label-free"] > guessed + 0.1
