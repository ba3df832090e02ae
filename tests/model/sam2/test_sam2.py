"""SAM 2 with its authors' weights, against a recording of another implementation."""

import numpy as np
import pytest
import torch
from torch.nn import functional as F

from model.sam2.image import NamedLayers, Point, decode
from model.sam2.network import Sam2
from model.weights import load_state_dict
from tests.resources.record_sam2 import CLICK, RECORDING, SIDE, STEP, picture

pytestmark = pytest.mark.slow


def best_of(found):
    number = 1 + found.quality[1:].argmax()
    return found.logits[number], found.pointers[number]


@pytest.mark.minutes(cpu=2)
def test_a_click_its_correction_and_the_next_frames_are_those_of_transformers(sam2_weights):
    network = Sam2(load_state_dict(sam2_weights))
    memories = []
    click = [Point((CLICK[0] + 0.5) / SIDE, (CLICK[1] + 0.5) / SIDE, "inside")]
    with np.load(RECORDING) as recorded:
        followed = recorded["followed"]
        corrected = recorded["corrected"]
    for time, expected in enumerate(followed):
        features = network.encode(picture(time))
        found = network.find(features, memories[:1], memories[1:]) if time else network.outline(features, click)
        logits, pointer = best_of(found)
        np.testing.assert_allclose(logits[::STEP, ::STEP], expected, atol=0.05)  # theirs remembers in bfloat16
        mask = F.interpolate(logits[None, None], SIDE, mode="bilinear")[0, 0].sigmoid()
        memories.append(network.remember(features, mask if time else mask.round(), pointer))
        if not time:
            again, _ = best_of(network.outline(features, click, logits))
            np.testing.assert_allclose(again[::STEP, ::STEP], corrected, atol=0.05)


def test_the_pointer_of_a_mask_prompt_is_that_of_the_single_mask_token(sam2_weights):
    """As in ``_use_mask_as_output`` of the authors' ``sam2_base.py``, which decodes with ``multimask_output=False``."""
    state = load_state_dict(sam2_weights)
    image = picture(0)[::4, ::4]
    network = Sam2(state)
    layers = NamedLayers(state, lambda: None)
    mask = (image[..., 0] > 200).float()
    features = network.encode(image)
    pointers = decode(layers, features, (), layers.conv("mask_downsample", mask[..., None], 4)[..., 0]).pointers
    pointer = network.remember(features, mask).pointer
    assert [torch.allclose(pointer, each, atol=1e-4) for each in pointers] == [True, False, False, False]
