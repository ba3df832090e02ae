"""The labels of the default training, and its anchor to the bundled head."""

from __future__ import annotations

import torch
from torch import nn

from model.methods._anchored_linear import AnchoredLinear
from model.objective import FootageLabels
from model.types import FramePair


def test_the_teacher_decides_near_its_objects_and_the_footage_elsewhere():
    teacher = torch.zeros(64, 112, dtype=torch.uint8)
    change = torch.full((64, 112), 0.5)
    flow = torch.full((2, 64, 112), 3.0)  # the camera pans
    teacher[10:20, 10:20] = 255
    change[20:24, 10:20] = 5  # its shadow
    change[10:20, 60:70] = 5
    change[40:50, 60:70] = 1.5
    flow[:, 40:50, 90:100] = 6
    labels = FootageLabels(1.0).target(FramePair(gap=2, pseudo_label=teacher, change=change, flow=flow))
    places = {"teacher": (15, 15), "shadow": (22, 15), "missed": (15, 65), "quiet": (55, 20)}
    assert [float(labels[at]) for at in places.values()] == [1, 0, 1, 0]
    assert labels[45, 65].isnan()
    assert labels[45, 95].isnan()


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
