"""Real footage of static cameras, without DINOv2."""

from __future__ import annotations

import numpy as np
import pytest

import gwm
from tests.shared import SHARED, shared_or_skip

pytestmark = [pytest.mark.shared, pytest.mark.slow]


def test_each_passing_car_gets_its_own_id() -> None:
    """Six cars pass the camera, and two approach. The other objects are distant cars."""
    clip = gwm.segment(shared_or_skip(SHARED / "cases/01_traffic/traffic.mp4"), quick=True)
    assert 6 <= sum(each.share > 0.002 for each in clip.objects) <= 8


def test_small_pedestrians_are_found() -> None:
    (frames,) = shared_or_skip(SHARED / "data/fixed_cameras").glob("JPEGImages/*/peds")
    truth = np.asarray(gwm.Masks(SHARED / "data/fixed_cameras/Annotations" / frames.parent.name / "peds"))
    masks = np.asarray(gwm.segment(frames, quick=True).masks)
    assert (masks & truth).sum() / (masks | truth).sum() > 0.55
