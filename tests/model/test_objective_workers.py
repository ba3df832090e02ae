"""The mask loss of several workers is that of one, however the empty pseudo-labels are distributed."""

import pytest
import torch

from model import objective
from model.methods.base import Method
from model.methods.gwm import GwmConfig
from model.objective import Objective, TeacherMasks
from model.types import LossTerms


class Given(Method):
    """Returns the masks of its batch, and has no loss of its own."""

    prepare = None
    segment = None

    def training_loss(self, batch, progress=1.0):
        return LossTerms(total=torch.zeros(()), masks=batch["masks"])


@pytest.mark.parametrize("sizes", [[4, 4], [1, 7], [1] * 8])
def test_the_mean_over_workers_is_the_loss_of_the_whole_batch(sizes, monkeypatch):
    masks = torch.rand(8, 2, 6, 6, generator=torch.Generator().manual_seed(0))
    labels = torch.zeros(8, 6, 6)
    labels[:2, 2:] = 1
    loss = Objective(Given(GwmConfig()), [TeacherMasks(1.0)])
    alone = loss({"masks": masks, "teacher_masks": labels}).total
    monkeypatch.setattr(objective.dist, "is_initialized", lambda: True)
    monkeypatch.setattr(objective.dist, "all_reduce", lambda counts: counts.copy_(torch.tensor([2, 8])))
    parts = zip(masks.split(sizes), labels.split(sizes), strict=True)
    together = sum(len(own) / 8 * loss({"masks": own, "teacher_masks": targets}).total for own, targets in parts)
    assert float(together) == pytest.approx(float(alone))
