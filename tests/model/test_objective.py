"""Learning from motion masks: every method's last segment comes to cover what moves, wherever its crops lie."""

from __future__ import annotations

import pytest
import torch
from jaxtyping import Num
from torch import Tensor

from model.methods import build_method
from model.methods.base import MethodConfig
from model.objective import MotionMasks, Objective, _crop
from model.types import Segmentation
from tests.model.test_refinement import CONFIGS, textured_pair

MAX_STEPS = 30


class LeftThirdMoves:
    """Stands in for the motion network."""

    num_segments = 2

    def segment(self, images: Num[Tensor, "b 3 H W"], flow: Num[Tensor, "b 2 Hf Wf"] | None = None) -> Segmentation:
        moving = torch.zeros(len(images), 1, *images.shape[-2:])
        moving[..., : images.shape[-1] // 3] = 1
        return Segmentation(probabilities=torch.cat([1 - moving, moving], 1))


@pytest.mark.slow
@pytest.mark.parametrize("config", CONFIGS, ids=lambda config: f"{config.name}")
def test_the_last_segment_learns_what_moves(config: MethodConfig) -> None:
    torch.manual_seed(0)
    pair = textured_pair()
    pair.image[:, :, :30] //= 4  # what moves is dark, so a dense CRF leaves it as it is
    method = build_method(config).train()
    guided = Objective(method, [MotionMasks(LeftThirdMoves(), 100.0)])
    assert {"image", "flow", *method.reads} == set(guided.reads)
    assert not [name for name in guided.state_dict() if not name.startswith("trained.")]
    sample = guided.prepare(pair)
    batch = {name: torch.stack([value, value]) for name, value in sample.items()}
    optimiser = torch.optim.AdamW(method.parameters(), lr=5e-3)
    losses = []
    for _ in range(MAX_STEPS):
        terms = guided(batch, 0.5)
        optimiser.zero_grad()
        terms.total.backward()
        optimiser.step()
        losses.append(float(terms.parts["motion_masks"]))
        if losses[-1] < 0.6 * losses[0]:
            break
    assert losses[-1] < 0.6 * losses[0]


def test_masks_of_uncertain_motion_do_not_teach_what_rests() -> None:
    torch.manual_seed(0)
    method = build_method(CONFIGS[0]).train()
    guided = Objective(method, [MotionMasks(LeftThirdMoves(), 1.0, is_only_loss=True)])
    sample = {name: value[None] for name, value in guided.prepare(textured_pair()).items()}
    assert guided(sample).parts["motion_masks"] > 0
    assert guided({**sample, "motion_masks": 0.8 * sample["motion_masks"]}).parts["motion_masks"] == 0


def test_a_mask_is_cropped_like_its_frame() -> None:
    ramp = torch.linspace(0, 1, 101).expand(1, 51, 101)
    window = torch.tensor([[[0.5, 0, 0.25], [0, 0.5, 0]]])  # half as wide, its centre at 5/8
    seen = _crop(ramp, torch.cat([window, window]), (10, 20))[0, 5]
    places = 0.375 + 0.5 * (torch.arange(20) + 0.5) / 20
    torch.testing.assert_close(seen, (101 * places - 0.5) / 100)
