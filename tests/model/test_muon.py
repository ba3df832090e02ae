from __future__ import annotations

from copy import deepcopy

import pytest
import torch
from torch import nn

from model.muon import MuonAdamW


@pytest.mark.parametrize("shape", [(6, 4, 3, 3), (12, 5, 1, 1)])
def test_kernels_follow_torchs_muon_and_biases_its_adamw(shape):
    kernel = nn.Parameter(torch.randn(shape).to(memory_format=torch.channels_last))
    bias = nn.Parameter(torch.randn(6))
    start = kernel.detach().flatten(1).clone()
    matrix = nn.Parameter(start.clone())
    plain = deepcopy(bias)
    settings = {"lr": 0.02, "weight_decay": 0.1}
    ours = MuonAdamW([kernel, bias], **settings)
    peers = (
        torch.optim.Muon([matrix], adjust_lr_fn="match_rms_adamw", **settings),
        torch.optim.AdamW([plain], **settings),
    )
    for _ in range(5):
        kernel.grad = torch.randn_like(kernel)
        bias.grad = torch.randn_like(bias)
        matrix.grad = kernel.grad.flatten(1).clone()
        plain.grad = bias.grad.clone()
        for optimiser in (ours, *peers):
            optimiser.step()
    assert (kernel.flatten(1) - matrix).norm() < 0.03 * (matrix - start).norm()  # torch's iterates in bfloat16
    assert torch.equal(bias, plain)


def test_a_restored_optimiser_continues_exactly():
    def step(network, optimiser):
        network(images).square().mean().backward()
        optimiser.step()
        optimiser.zero_grad()

    first = nn.Conv2d(3, 4, 3)
    images = torch.randn(2, 3, 8, 8)
    running = MuonAdamW(first.parameters(), lr=0.02, fused=True)
    step(first, running)
    second = deepcopy(first)
    restored = MuonAdamW(second.parameters(), fused=True)
    restored.load_state_dict(deepcopy(running.state_dict()))
    step(first, running)
    step(second, restored)
    assert all(map(torch.equal, first.parameters(), second.parameters()))
