"""Where the reference data lies beside the checkout: real footage with masks, numbers recorded from other programs."""

from __future__ import annotations

import os
from pathlib import Path

import cv2
import numpy as np
import pytest
from numpy.typing import NDArray

SHARED = Path(os.environ.get("GWM_TEST_SHARED", Path(__file__).resolve().parents[2] / "shared"))
GOLDEN = SHARED / "golden"
DAVIS = SHARED / "data" / "davis16"


def shared_or_skip(path: Path) -> Path:
    """Return ``path``; skip the test when it is absent, but fail if GWM_TEST_REQUIRE_SHARED=true."""
    if path.exists():
        return path
    message = f"reference data not found at {path if SHARED.exists() else SHARED}; set GWM_TEST_SHARED to its folder"
    if os.environ.get("GWM_TEST_REQUIRE_SHARED") == "true":
        pytest.fail(message)
    pytest.skip(message)


def davis_sequences(reduction: int, root: Path = DAVIS) -> dict[str, list[NDArray[np.uint8]]]:
    """Return the RGB frames of the ten real sequences at a half or a quarter of their size."""
    flag = {2: cv2.IMREAD_REDUCED_COLOR_2, 4: cv2.IMREAD_REDUCED_COLOR_4}[reduction]
    return {
        folder.name: [cv2.imread(str(path), flag)[..., ::-1] for path in sorted(folder.iterdir())]
        for folder in sorted(shared_or_skip(root / "JPEGImages" / "480p").iterdir())
    }
