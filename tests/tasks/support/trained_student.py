"""A student with trained weights that needs no training."""

from __future__ import annotations

import torch

from model.methods import LegacyStudent, StudentConfig
from model.weights import load_state_dict
from tasks.weights import CHANGE_NETWORK


def bundled_student(max_pixels: int = 100 * 178) -> LegacyStudent:
    """Return the bundled change network as a student. Its wide branch, which starts as a no-op, gets random weights."""
    with torch.random.fork_rng():
        torch.manual_seed(0)
        student = LegacyStudent(StudentConfig(max_pixels=max_pixels)).eval()
        student.network.start_from(load_state_dict(CHANGE_NETWORK))
        torch.nn.init.normal_(student.network.context.out.weight, std=0.1)
    return student
