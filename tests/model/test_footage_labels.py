"""The labels of the default training, and its anchor to the bundled head."""

from __future__ import annotations

import os

import pytest
import torch
from torch import distributed as dist
from torch import nn
from torch.multiprocessing import spawn

from model.fitting import mask_loss
from model.methods.gwm_cue import AnchoredLinear
from model.objective import FootageLabels
from model.types import FramePair


def test_the_teacher_decides_near_its_objects_and_the_footage_elsewhere():
    teacher = torch.zeros(64, 112, dtype=torch.uint8)
    change = torch.full((64, 112), 0.5)
    flow = torch.full((2, 64, 112), 3.0)  # the camera pans
    teacher[10:20, 10:20] = 255
    change[20:24, 10:20] = 5  # its shadow
    change[10:20, 60:70] = 5
    change[30:33, 40:43] = 5
    change[40:50, 60:70] = 1.5
    flow[:, 40:50, 90:100] = 6
    labels = FootageLabels(1.0).target(FramePair(gap=2, pseudo_label=teacher, change=change, flow=flow))
    places = {"teacher": (15, 15), "shadow": (22, 15), "missed": (15, 65), "quiet": (55, 20)}
    assert [float(labels[at]) for at in places.values()] == [1, 0, 1, 0]
    assert labels[15, 72].isnan()  # beside what moves
    assert labels[31, 41].isnan()  # a speck
    assert labels[45, 65].isnan()
    assert labels[45, 95].isnan()


def sparse_labels():
    """Return 5 frames that each show an object, and labels that mark it in only two of them."""
    objects = torch.zeros(5, 32, 32)
    objects[:, 10:14, 10:14] = 1
    return objects, objects * torch.tensor([1, 0, 0, 1, 0])[:, None, None]


def fitted_probability(loss):
    objects, labels = sparse_labels()
    logits = torch.tensor([-8.0, -6.0], requires_grad=True)
    optimiser = torch.optim.Adam([logits], lr=0.1)
    for _ in range(200):
        optimiser.zero_grad()
        loss(logits[objects.long()].sigmoid(), labels).backward()
        optimiser.step()
    return logits.detach().sigmoid()


def test_an_object_that_most_labels_miss_is_still_learned():
    assert fitted_probability(mask_loss)[1] < 0.01
    background, found = fitted_probability(FootageLabels(1.0).loss)
    assert background < 0.01
    assert found > 0.4


def test_the_penalty_vanishes_once_half_of_the_labelled_area_is_found():
    objects, labels = sparse_labels()
    assert FootageLabels(1.0).loss(0.6 * objects, labels) == mask_loss(0.6 * objects, labels)


def loss_and_gradient(share):
    """Return both of some samples, weighted as ``train_step`` weights a worker."""
    objects, labels = (each[share] for each in sparse_labels())
    level = torch.tensor(0.1, requires_grad=True)
    loss = FootageLabels(1.0).loss(level * objects, labels) * len(labels) / 5
    return torch.stack([loss.detach(), *torch.autograd.grad(loss, level)])


def save_share(rank, folder):
    dist.init_process_group("gloo", init_method=f"file://{folder}/meet", rank=rank, world_size=2)
    torch.save(loss_and_gradient(slice(rank, None, 2)), f"{folder}/{rank}.pt")
    dist.barrier()
    os._exit(0)  # gloo's destructors abort now and then


@pytest.mark.slow
def test_two_workers_have_the_loss_and_gradient_of_one(tmp_path):
    spawn(save_share, args=(str(tmp_path),), nprocs=2)
    total = sum(torch.load(tmp_path / f"{rank}.pt", weights_only=True) for rank in range(2))
    torch.testing.assert_close(total, loss_and_gradient(slice(None)))


def test_weight_decay_returns_to_the_initial_weights():
    initial = nn.Linear(4, 3)
    layer = AnchoredLinear(initial)
    inputs = torch.randn(5, 4)
    layer.weight_change.data += 1
    assert not torch.allclose(layer(inputs), initial(inputs))
    optimiser = torch.optim.AdamW(layer.parameters(), lr=0.1, weight_decay=5.0)
    for _ in range(30):
        (0 * layer(inputs).sum()).backward()
        optimiser.step()
    assert torch.allclose(layer(inputs), initial(inputs), atol=1e-6)
