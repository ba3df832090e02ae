"""Objectness, self-training, propagation and fusion turn partial motion masks into whole objects."""

from __future__ import annotations

import numpy as np
import pytest
import torch
from torch.nn import functional as F

from model.masks.soft import crop_mask, paste_masks, resize_mask, roi_slices
from model.methods.things import Things, ThingsConfig
from model.types import Segmentation
from model.video.chunk import Observer
from model.video.cues.fusion import Fusion, propagate_keyframes
from model.video.cues.motion import MovingPixels
from model.video.cues.objectness import FeatureDiffusion, ObjectnessPrior
from model.video.keyframes import RoiSelection
from model.video.masks import Cue
from model.video.refinement import LearnedRefinement
from tests.model.video.support import RATE, Measured, chunk_of, networks_of

SIZE = (64, 112)


def square(left: int, *, top: int = 20, side: int = 16) -> torch.Tensor:
    mask = torch.zeros(SIZE)
    mask[top : top + side, left : left + side] = 1
    return mask


def iou(masks: torch.Tensor, truth: torch.Tensor) -> float:
    return float(((masks & truth).sum((1, 2)) / (masks | truth).sum((1, 2))).min())


def result_of(chunk, motion: torch.Tensor, network, *, is_weak: bool = False, stride: int = 3):
    """Return the default pipeline's masks and warning, given the motion masks."""
    pipeline = Measured(
        given=(chunk, MovingPixels(masks=motion, is_strong=not is_weak)),
        objectness=ObjectnessPrior(keyframe_seconds=stride / RATE, min_keyframes=1),
        refinement=LearnedRefinement(),
    )
    result = pipeline.segment([], RATE, networks_of(objectness=network), Observer())
    return torch.stack([resize_mask(mask, SIZE) for mask in result.segments.groups()]) > 0.5, result.warning


def segmented(frames, motion: torch.Tensor, **options) -> torch.Tensor:
    return result_of(chunk_of(frames, speed=2.0), motion, Colours, **options)[0]


def test_the_roi_holds_the_motion_and_ignores_specks() -> None:
    moving = torch.stack([square(30 + 2 * time) for time in range(12)])
    moving[:, 60, 100] = 1
    boxes = RoiSelection().select(moving, RATE)
    for mask, box in zip(moving, boxes, strict=True):
        left, top, right, bottom = box.tolist()
        inside = mask[int(top * 64) : int(bottom * 64) + 1, int(left * 112) : int(right * 112) + 1]
        assert inside.sum() == 256
        assert (right - left) * (bottom - top) < 0.25


def test_the_roi_is_the_whole_frame_if_nothing_moves() -> None:
    assert RoiSelection().select(torch.zeros(3, *SIZE), RATE).tolist() == [[0, 0, 1, 1]] * 3


def test_pasting_inverts_cropping() -> None:
    mask = square(40)
    box = torch.tensor([0.25, 0.25, 0.75, 0.75])
    assert torch.equal(paste_masks(crop_mask(mask, box, (32, 56))[None], box[None], SIZE)[0], mask)
    assert mask[roi_slices(SIZE, box)].shape == (32, 56)


def test_keyframe_masks_propagate_to_all_frames() -> None:
    truth = torch.stack([square(10 + 3 * time) for time in range(8)])
    found = propagate_keyframes(truth[[0, 3, 6]], [0, 3, 6], chunk_of(truth, speed=3.0).flow) > 0.5
    assert iou(found, truth > 0.5) > 0.85


class Colours(Things):
    """An objectness network whose features are colours: everything that is not grey is an object."""

    def __init__(self) -> None:
        torch.manual_seed(0)
        super().__init__(ThingsConfig(channels=3, dropout=0.0))

    def segment(self, images: torch.Tensor) -> Segmentation:
        features = F.interpolate(images.float(), (18, 32), mode="area") / 255
        thing = (features.amax(1) - features.amin(1) > 0.3).float()
        return Segmentation(probabilities=torch.stack([1 - thing, thing], 1), features=features)


@pytest.mark.slow
@pytest.mark.parametrize("stride", [3, 6])
def test_a_half_stationary_object_is_completed_and_a_stationary_one_stays_out(stride: int) -> None:
    """Of a red square only the upper half moves; what goes with it is grey, and a blue square rests beside it."""
    frames = []
    moving = []
    truth = []
    for time in range(20):
        left = 20 + 2 * time
        frame = np.full((128, 224, 3), 128, np.uint8)
        frame[40:80, 2 * left : 2 * left + 40] = (230, 30, 30)
        frame[90:110, 20:60] = (30, 30, 230)
        frames.append(frame)
        truth.append(square(left, side=20) > 0.5)
        moving.append(
            0.95
            * torch.maximum(square(left, side=20) * (torch.arange(64) < 30)[:, None], square(left, top=10, side=10))
        )
    found = segmented(frames, torch.stack(moving), stride=stride)
    assert iou(torch.stack(moving) > 0.5, torch.stack(truth)) < 0.5
    assert iou(found, torch.stack(truth)) > 0.65
    assert not found[:, 46:54, 10:20].any()  # the blue square


@pytest.mark.parametrize("is_thing", [True, False])
def test_weak_motion_counts_only_on_an_object(is_thing: bool) -> None:
    frames = []
    guess = []
    truth = []
    for time in range(12):
        left = 20 + 2 * time
        frame = np.full((128, 224, 3), 128, np.uint8)
        frame[40:80, 2 * left : 2 * left + 40] = (230, 30, 30) if is_thing else (100, 100, 100)
        frames.append(frame)
        truth.append(square(left, side=20) > 0.5)
        guess.append(0.6 * square(left, side=20))
    found = segmented(frames, torch.stack(guess), is_weak=True)
    assert iou(found, torch.stack(truth)) > 0.65 if is_thing else not found.any()


@pytest.mark.parametrize(("probability", "stays"), [(0.97, True), (0.7, False)])
def test_appearance_has_no_veto_over_clear_motion(probability: float, stays: bool) -> None:
    """Appearance knows the left square, but not its shadow or the right square."""
    known, shadow, unfamiliar = (each.expand(3, -1, -1) for each in (square(10), square(10, top=36), square(70)))
    motion = Cue(probability * (known + shadow + unfamiliar))
    flow = chunk_of(known, speed=0.0).flow
    found = Fusion().fuse(motion, [Cue(known, 5.0)], [0, 1, 2], flow) > 0.5
    assert torch.equal(found, known + stays * unfamiliar > 0)


def test_diffusion_removes_what_resembles_the_background() -> None:
    features = torch.zeros(1, 2, 10, 10)
    mask = torch.zeros(1, 10, 10)
    features[:, 0] = 1
    features[:, 0, :3, :3] = 0
    features[:, 1, :3, :3] = 1
    # the object has a hole, and a reflection below it
    mask[:, :6, :3] = 0.9
    mask[:, 1, 1] = 0.1
    assert torch.equal(FeatureDiffusion().diffuse(mask, features) > 0.5, features[:, 1] > 0)


def test_a_clip_of_one_frame_has_a_mask() -> None:
    picture = np.full((64, 112, 3), 128, np.uint8)
    picture[20:36, 40:56] = (230, 30, 30)
    assert iou(segmented([picture], torch.zeros(1, *SIZE)), square(40)[None] > 0.5) > 0.6
