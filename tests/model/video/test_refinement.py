"""The bundled mask refiner against exact masks and real annotations."""

from __future__ import annotations

import cv2
import numpy as np
import pytest
import torch

from model.video.motion_edges import motion_evidence
from model.video.refinement import CrfRefinement, LearnedRefinement, View, with_neighbours
from tasks.prediction.networks import _bundled_refiner
from tests.shared import DAVIS, shared_or_skip


def refined(image: np.ndarray, soft: np.ndarray) -> np.ndarray:
    network = _bundled_refiner("cpu")
    return LearnedRefinement().refine(View(image), torch.from_numpy(soft), network).numpy() > 0.5


def iou(first: np.ndarray, second: np.ndarray) -> float:
    return float((first & second).sum() / (first | second).sum())


def patches(mask: np.ndarray, side_px: int) -> np.ndarray:
    """Return a mask after averaging it over patches."""
    small = cv2.resize(mask.astype(np.float32), None, fx=1 / side_px, fy=1 / side_px, interpolation=cv2.INTER_AREA)
    return cv2.resize(small, mask.shape[::-1]).clip(0.02, 0.98)


def bird(scale: int = 1) -> tuple[np.ndarray, np.ndarray, np.ndarray]:
    """Return an image of a body with a thin neck, the mask of both, and that of the neck."""
    body, neck = np.zeros((2, 360 * scale, 640 * scale), np.uint8)
    cv2.ellipse(body, (300 * scale, 220 * scale), (90 * scale, 55 * scale), 0, 0, 360, 1, -1)
    cv2.line(neck, (360 * scale, 190 * scale), (395 * scale, 135 * scale), 1, 7 * scale)
    mask = (body | neck) > 0
    noise = cv2.resize(np.random.default_rng(0).normal(0, 10, (90, 160, 3)), mask.shape[::-1])
    image = np.where(mask[..., None], (230, 150, 160), (50, 90, 60)) + noise
    return image.clip(0, 255).astype(np.uint8), mask, neck > body


@pytest.mark.parametrize("scale", [1, 3])
def test_a_thin_part_that_patches_lose_is_restored_at_any_resolution(scale):
    image, mask, neck = bird(scale)
    soft = patches(mask, 20 * scale)
    found = refined(image, soft)
    assert (soft > 0.5)[neck].mean() < 0.5
    assert found[neck].mean() > 0.8
    assert iou(found, mask) > 0.96


@pytest.mark.slow
@pytest.mark.shared
def test_real_masks_that_are_coarse_and_too_wide_are_restored_better_than_by_the_crf():
    shared_or_skip(DAVIS)
    scores = []
    for sequence in ("blackswan", "car-roundabout", "cows", "dog", "horsejump-high", "scooter-black"):
        image = cv2.imread(str(DAVIS / f"JPEGImages/480p/{sequence}/00020.jpg"), cv2.IMREAD_COLOR_RGB)
        mask = cv2.imread(str(DAVIS / f"Annotations/480p/{sequence}/00020.png"), cv2.IMREAD_GRAYSCALE) > 0
        soft = patches(cv2.dilate(mask.view(np.uint8), np.ones((11, 11))), 20)
        by_crf = CrfRefinement(max_side_px=640).refine(View(image), torch.from_numpy(soft)).numpy() > 0.5
        scores.append([iou(each, mask) for each in (refined(image, soft), by_crf, soft > 0.5)])
    by_network, by_crf, coarse = np.mean(scores, 0)
    assert by_network > by_crf > coarse


@pytest.mark.parametrize("size", [(1, 1), (2, 900), (17, 33)])
def test_empty_and_full_masks_of_blank_frames_stay(size):
    image = np.zeros((*size, 3), np.uint8)
    assert not refined(image, np.zeros(size, np.float32)).any()
    assert refined(image, np.ones(size, np.float32)).mean() > 0.9


def test_a_speck_of_the_objects_colour_beside_the_coarse_mask_is_not_added():
    image, mask, _ = bird()
    image[283:297, 225:239] = 230, 150, 160
    found = refined(image, patches(mask, 20))
    assert cv2.connectedComponents(found.view(np.uint8))[0] == 2


def test_the_crf_stands_in_for_a_missing_network():
    image, mask, _ = bird()
    assert (
        iou(LearnedRefinement().refine(View(image), torch.from_numpy(patches(mask, 20)), None).numpy() > 0.5, mask)
        > 0.95
    )


def test_the_neighbouring_frames_reveal_an_outline_that_no_single_image_shows():
    mask = bird()[1]
    ground, coat = (
        cv2.GaussianBlur(np.random.default_rng(n).normal(128, 90, (360, 640, 3)), (0, 0), 1.5) for n in (0, 1)
    )
    frames = [np.where(np.roll(mask, 4 * t, 1)[..., None], np.roll(coat, 4 * t, 1), ground) for t in (-1, 0, 1)]
    _, view, _ = with_neighbours(each.clip(0, 255).astype(np.uint8) for each in frames)
    soft = torch.from_numpy(patches(cv2.dilate(mask.view(np.uint8), np.ones((15, 15))), 20))
    alone, in_video = (
        iou(LearnedRefinement().refine(each, soft, _bundled_refiner("cpu")).numpy() > 0.5, mask)
        for each in (View(view.image), view)
    )
    assert in_video > max(0.95, alone + 0.02)


@pytest.mark.parametrize("side_px", [16, 32, 48])
@pytest.mark.parametrize("level", [0.0, 1.0])
def test_frames_that_do_not_differ_give_no_evidence_of_motion(side_px, level):
    image = np.random.default_rng(0).integers(256, size=(side_px, side_px, 3), dtype=np.uint8)
    assert motion_evidence(image, np.full(image.shape[:2], level, np.float32), [image]).max() < 0.05


def test_the_evidence_of_motion_is_the_same_wherever_its_arrays_lie_in_memory():
    image = cv2.resize(np.random.default_rng(0).integers(256, size=(30, 40, 3), dtype=np.uint8), (256, 192))
    coarse = np.pad(np.ones((64, 128), np.float32), 64)
    neighbour = np.where(coarse[..., None] > 0, np.roll(image, 3, 0), np.roll(image, 2, 1))
    runs = [(np.empty(1000 * count + 1), motion_evidence(image, coarse, [neighbour])) for count in range(20)]
    assert len({evidence.tobytes() for _, evidence in runs}) == 1
