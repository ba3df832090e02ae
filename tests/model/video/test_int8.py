"""A legacy student in 8 bits against float32, also in scenes whose sampled frames are empty, and its fallbacks."""

from __future__ import annotations

import cv2
import numpy as np
import pytest
import torch

from model.networks.student_int8 import Int8Student, supports_int8
from model.video.former import _segmentation as stage
from model.video.former._frame_skipping import FrameSkipping
from tests.model.video.support import networks_of, student_masks
from tests.tasks.support.trained_student import legacy_student

pytestmark = pytest.mark.skipif(not supports_int8(), reason="needs an x86 CPU")

SIZE = (64, 112)
INT8 = {"min_long_frames": 0, "skipping": FrameSkipping(min_change=0, max_own_change=0)}


@pytest.fixture(autouse=True)
def _forget_warnings() -> None:
    stage._warn_once.cache_clear()


@pytest.fixture(scope="module")
def student():
    return legacy_student(SIZE[0] * SIZE[1])


def masks_of(student, frames, **settings) -> torch.Tensor:
    return student_masks(frames, networks_of(segmenter=student), **settings)


def iou(first: torch.Tensor, second: torch.Tensor) -> float:
    return float(((first > 0.5) & (second > 0.5)).sum() / ((first > 0.5) | (second > 0.5)).sum())


def plain_scene(background, colour, noise: float = 1.0) -> tuple[list[np.ndarray], torch.Tensor]:
    """Return 16 frames of which only five show an object, and its true masks."""
    truth = np.zeros((16, *SIZE), np.uint8)
    for step, mask in enumerate(truth[5:10]):
        cv2.ellipse(mask, (18 + 19 * step, 30), (12, 9), 0, 0, 360, 1, -1)
    frames = np.where(truth[..., None], np.broadcast_to(colour, 3), np.broadcast_to(background, 3))
    frames = frames + np.random.default_rng(0).normal(0, noise, frames.shape)
    return list(frames.clip(0, 255).astype(np.uint8)), torch.from_numpy(truth)


@pytest.mark.slow
@pytest.mark.parametrize(("background", "colour", "noise"), [(230, 20, 1), (12, 40, 2)], ids=["dark on white", "night"])
def test_8_bits_find_objects_on_a_plain_background(student, background, colour, noise, caplog) -> None:
    frames, truth = plain_scene(background, colour, noise)
    exact = masks_of(student, frames)
    rounded = masks_of(student, frames, **INT8)
    assert not caplog.records, "expected 8 bits, not the fallback"
    assert not torch.equal(rounded, exact)
    assert iou(rounded, exact) > 0.97
    assert iou(rounded, truth) > 0.7  # this student was not trained on the scene, and reaches about 0.8 in float32 too


@pytest.mark.slow
def test_float32_takes_over_if_8_bits_lose_an_object(student, monkeypatch, caplog) -> None:
    monkeypatch.setattr(Int8Student, "__call__", lambda self, inputs: torch.full(inputs.shape[1:], -9.0))
    frames, _ = plain_scene(230, 20)
    assert torch.equal(masks_of(student, frames, **INT8), masks_of(student, frames))
    assert "on footage whose masks 8 bits would change" in caplog.text


@pytest.mark.slow
def test_float32_takes_over_if_torch_has_changed_a_kernel(student, monkeypatch, caplog) -> None:
    monkeypatch.setattr(torch.ops.onednn, "qconv_pointwise", torch.ops.aten.relu)  # takes other arguments
    frames, _ = plain_scene(230, 20)
    for _ in range(2):
        assert torch.equal(masks_of(student, frames, **INT8), masks_of(student, frames))
    assert caplog.text.count("8 bits fail in this build of torch") == 1
