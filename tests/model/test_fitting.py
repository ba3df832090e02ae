"""Fitting a network to one clip: it takes over what masks have in common, not their errors."""

from __future__ import annotations

import copy
import subprocess
import sys

import pytest
import torch

from model.errors import InputError
from model.fitting import fit, seeded
from model.video.cues.colour import ColourNetwork, ColourSelfTraining
from model.video.masks import otsu_threshold, recentre


@pytest.mark.slow
def test_a_fitted_network_is_better_than_the_masks_it_learned_from() -> None:
    generator = torch.Generator().manual_seed(0)
    images = torch.randint(80, 100, (12, 3, 64, 96), generator=generator).byte()
    truth = torch.zeros(12, 64, 96)
    given = torch.zeros(12, 64, 96)
    for index in range(12):
        left = 8 + 10 * (index // 2)
        images[index, 0, 20:44, left : left + 24] = 230
        truth[index, 20:44, left : left + 24] = 1
        rows = slice(20, 32) if index % 2 else slice(32, 44)  # half of the object rests, now one, now the other
        given[index, rows, left : left + 24] = 1
        given[index, :12, 8 * index : 8 * index + 8] = 1  # something else seems to move
    torch.manual_seed(0)
    network = ColourNetwork(8)
    ColourSelfTraining().train(network, images, given, torch.ones(12), 150)
    with torch.no_grad():
        soft = network(images.float())
    found = soft > otsu_threshold(soft)

    def overlap(mask: torch.Tensor) -> float:
        return float((mask.bool() & truth.bool()).sum() / (mask.bool() | truth.bool()).sum())

    assert overlap(given) < 0.5
    assert overlap(found) > 0.7


def test_fit_makes_the_same_steps_as_the_optimiser_of_torch() -> None:
    torch.manual_seed(0)
    network = torch.nn.Linear(3, 2)
    peer = copy.deepcopy(network)
    inputs = torch.randn(3, 5, 3)
    fit(network.parameters(), lambda step: network(inputs[step]).square().sum(), num_steps=3, learning_rate=0.1)
    expected = torch.optim.AdamW(peer.parameters(), weight_decay=0.01)
    for rate, x in zip((0.1, 0.075, 0.025), inputs, strict=True):
        peer(x).square().sum().backward()
        expected.param_groups[0]["lr"] = rate
        expected.step()
        expected.zero_grad()
    torch.testing.assert_close(network.state_dict(), peer.state_dict())


@pytest.mark.slow
def test_a_fit_does_without_the_compiler_of_torch_which_takes_seconds_to_import() -> None:
    code = """
import sys, torch
from model.fitting import fit
weight = torch.ones(1, requires_grad=True)
fit([weight], lambda step: weight.sum(), num_steps=1, learning_rate=0.1)
sys.exit("torch._dynamo" in sys.modules)
"""
    subprocess.run([sys.executable, "-c", code], check=True)


def test_the_threshold_lies_between_the_two_kinds_of_values() -> None:
    generator = torch.Generator().manual_seed(0)
    dark, bright = (level + 0.03 * torch.randn(500, generator=generator) for level in (0.1, 0.4))
    soft = torch.cat([dark, bright]).clamp(0, 1)
    threshold = otsu_threshold(soft)
    assert dark.max() - 0.05 < threshold < bright.min() + 0.05
    stretched = recentre(soft, threshold)
    assert torch.equal(stretched > 0.5, soft > threshold)
    assert torch.equal(recentre(torch.tensor([0.0, threshold, 1.0]), threshold), torch.tensor([0.0, 0.5, 1.0]))


def test_options_that_can_not_work_are_refused() -> None:
    with pytest.raises(InputError, match="at least 1"):
        ColourSelfTraining(first_steps=0)


def test_seeding_is_repeatable_and_restores_the_generator() -> None:
    before = torch.get_rng_state()
    draws = []
    for _ in range(2):
        with seeded(3):
            draws.append(torch.rand(4))
    assert torch.equal(*draws)
    assert torch.equal(torch.get_rng_state(), before)
