"""Refinement: its loss by hand, its teacher by an explicit average, and masks that come to follow the image."""

from __future__ import annotations

from typing import Any

import pytest
import torch
from torch import Tensor, nn

from model.errors import InputError
from model.foreground.merging import colour_features
from model.methods import build_method
from model.methods.amd import AmdConfig
from model.methods.base import Method, MethodConfig
from model.methods.gwm import GwmConfig
from model.methods.imas import ImasConfig
from model.refinement import FOREGROUND, Refinement, RefinementConfig, asymmetric_loss
from model.types import FramePair, LossTerms, Segmentation

SMALL: dict[str, Any] = {"image_size": (64, 96), "crop_size": (64, 96), "width_divisor": 16}
CONFIGS = (
    GwmConfig(base_channels=2, image_size=(32, 48), flow_size=(32, 48), num_segments=3),
    GwmConfig(base_channels=2, image_size=(32, 48), flow_size=(32, 48), objective="blended"),
    AmdConfig(flow_size=(64, 64), **SMALL),
    ImasConfig(**SMALL),
)


def batch_of(config: MethodConfig, pair: FramePair, foreground: tuple[int, ...] = (1,)) -> dict[str, Tensor]:
    """Two samples of the same pair, from clips with the same foreground."""
    sample = build_method(config).prepare(pair)
    chosen = torch.tensor([float(segment in foreground) for segment in range(config.num_segments)])
    return {name: torch.stack([value, value]) for name, value in {**sample, FOREGROUND: chosen}.items()}


def textured_pair() -> FramePair:
    image = torch.randint(0, 256, (3, 60, 90), dtype=torch.uint8)
    flow = torch.randn(2, 60, 90)
    return FramePair(gap=1, image=image, later_image=image.roll(1, 2), flow=flow, flow_back=-flow)


def test_a_mask_that_lacks_something_costs_twice_as_much() -> None:
    rows, columns = torch.meshgrid(torch.arange(6.0), torch.arange(8.0), indexing="ij")
    logits = [(0.7 * rows + 0.3 * columns).sin(), (0.5 * rows - 0.4 * columns).cos(), 0.2 * rows - 0.1 * columns]
    mask = torch.stack(logits).softmax(0)[0]
    target = ((rows + columns) % 3 == 0).float()
    assert asymmetric_loss(mask[None], target[None]).item() == pytest.approx(0.42887039, rel=1e-5)  # by float64
    whole = torch.ones(1, 4, 4)
    assert asymmetric_loss(0 * whole, whole) == 2
    assert asymmetric_loss(whole, 0 * whole) == 1


@pytest.mark.parametrize("momentum", [0.9, 1.0])
def test_the_teacher_is_a_running_average(momentum: float) -> None:
    method = build_method(CONFIGS[0])
    refinement = Refinement(method, RefinementConfig(teacher_momentum=momentum))
    kept = {name: value.clone() for name, value in method.state_dict().items()}
    for step in range(1, 4):
        with torch.no_grad():
            for value in method.state_dict().values():
                value.add_(step)
        refinement.after_step()
        for name, value in method.state_dict().items():
            kept[name] = momentum * kept[name] + (1 - momentum) * value if value.is_floating_point() else value.clone()
    for name, value in refinement.teacher.state_dict().items():
        torch.testing.assert_close(value, kept[name])


@pytest.mark.slow
@pytest.mark.parametrize("config", CONFIGS, ids=lambda config: f"{config.name}")
def test_every_method_can_be_refined(config: MethodConfig) -> None:
    refinement = Refinement(build_method(config).train(), RefinementConfig())
    batch = batch_of(config, textured_pair())
    torch.manual_seed(0)
    terms = refinement(batch, 0.0)
    torch.manual_seed(0)
    own = refinement.method(batch, 1.0)
    assert terms.total.item() == pytest.approx(own.total.item() + 10 * terms.parts["refinement"].item(), rel=1e-4)
    terms.total.backward()
    assert all(parameter.grad is not None for parameter in refinement.method.parameters())
    assert all(parameter.grad is None for parameter in refinement.teacher.parameters())


@pytest.mark.slow
@pytest.mark.parametrize("config", CONFIGS, ids=lambda config: f"{config.name}")
@pytest.mark.parametrize("foreground", [(), (0,)])
def test_black_frames_unknown_flow_and_no_foreground_do_no_harm(
    config: MethodConfig, foreground: tuple[int, ...]
) -> None:
    black = torch.zeros(3, 60, 90, dtype=torch.uint8)
    unknown = torch.full((2, 60, 90), torch.nan)
    pair = FramePair(gap=1, image=black, later_image=black, flow=unknown, flow_back=unknown)
    terms = Refinement(build_method(config), RefinementConfig())(batch_of(config, pair, foreground))
    terms.total.backward()
    assert terms.total.isfinite()
    if not foreground:
        assert terms.parts["refinement"] == 0


class Blurred(Method):
    """Segments by a map of logits that is learnt, whatever the image; its own loss is zero."""

    def __init__(self, logits: Tensor) -> None:
        super().__init__(MethodConfig(name="blurred", num_segments=2))
        self.logits = nn.Parameter(logits)

    def prepare(self, pair: FramePair) -> dict[str, Tensor]:
        return {"image": pair.image}

    def training_loss(self, batch: Any, progress: float = 1.0) -> LossTerms:
        images = batch["image"].float()
        return LossTerms(total=self.logits.sum() * 0, images=images, masks=self.segment(images).probabilities)

    def segment(self, images: Tensor, flow: Tensor | None = None) -> Segmentation:
        inside = self.logits.sigmoid().expand(len(images), -1, -1)
        return Segmentation(probabilities=torch.stack([1 - inside, inside], dim=1))

    def segment_at(self, images: Tensor, size: tuple[int, int]) -> Segmentation:
        return self.segment(images)


@pytest.mark.parametrize(("weight", "improves"), [(10.0, True), (0.0, False)])
def test_masks_come_to_follow_the_edges_of_the_image(weight: float, improves: bool) -> None:
    height, width = 48, 64
    rows, columns = torch.meshgrid(torch.arange(height), torch.arange(width), indexing="ij")
    thing = (rows >= 14) & (rows < 34) & (columns >= 20) & (columns < 46)
    image = torch.where(
        thing, torch.tensor([200.0, 60, 50])[:, None, None], torch.tensor([70.0, 90, 110])[:, None, None]
    )
    image = (image + 4 * torch.randn(3, height, width)).clamp(0, 255).to(torch.uint8)
    distance = ((rows - 20) ** 2 / 12**2 + (columns - 30) ** 2 / 17**2).sqrt()  # an ellipse, beside the thing
    method = Blurred(2 * (1 - distance))

    def iou() -> float:
        found = method.logits > 0
        return float((found & thing).sum() / (found | thing).sum())

    refinement = Refinement(method, RefinementConfig(weight=weight))
    batch = {"image": image[None], FOREGROUND: torch.tensor([[0.0, 1.0]])}
    optimiser = torch.optim.Adam(method.parameters(), lr=0.3)
    before = iou()
    for _ in range(20):
        optimiser.zero_grad()
        refinement(batch).total.backward()
        optimiser.step()
        refinement.after_step()
    assert 0.5 < before < 0.8
    assert (iou() > 0.9) == improves


@pytest.mark.parametrize("constraint", ["match", "cut"])
def test_targets_are_cut_down_to_what_looks_alike(constraint: Any) -> None:
    image = torch.tensor([90.0, 90, 90])[:, None, None].repeat(1, 32, 48)
    image[:, 8:24, 8:28] = torch.tensor([220.0, 40, 40])[:, None, None]
    image[:, 8:24, 28:34] = torch.tensor([40.0, 60, 220])[:, None, None]  # beside it, and as likely foreground
    logits = torch.full((32, 48), -3.0)
    logits[8:24, 8:34] = 3.0
    chosen = torch.tensor([[0.0, 1.0]])
    plain = Refinement(Blurred(logits), RefinementConfig()).targets(image[None], chosen)[0]
    config = RefinementConfig(constraint=constraint)
    (target,) = Refinement(Blurred(logits), config, colour_features).targets(image[None], chosen)
    assert plain[8:24, 8:34].min() == 1
    assert target[8:24, 8:28].min() == 1
    assert target[:, 30:].max() == 0


def test_a_match_is_widened_as_the_settings_say() -> None:
    image = torch.tensor([90.0, 90, 90])[:, None, None].repeat(1, 32, 48)
    image[:, 8:24, 8:28] = torch.tensor([220.0, 40, 40])[:, None, None]
    image[:, 8:24, 28:40] = torch.tensor([40.0, 60, 220])[:, None, None]
    logits = torch.full((32, 48), -3.0)
    logits[8:24, 8:40] = 3.0
    widths = []
    for dilation in (1, 3, 7):
        config = RefinementConfig(constraint="match", dilation=dilation)
        (target,) = Refinement(Blurred(logits), config, colour_features).targets(image[None], torch.tensor([[0.0, 1]]))
        widths.append(int(target[16].sum()))
    assert widths == [20, 21, 23]  # half the square reaches over the edge to the blue part


def test_a_method_that_hides_its_masks_is_refused() -> None:
    class Hidden(Blurred):
        def training_loss(self, batch: Any, progress: float = 1.0) -> LossTerms:
            return LossTerms(total=self.logits.sum())

    with pytest.raises(InputError, match="Hidden can not be refined: its loss comes without"):
        Refinement(Hidden(torch.zeros(4, 4)), RefinementConfig())({FOREGROUND: torch.ones(1, 2)})


@pytest.mark.parametrize(
    "wrong",
    [
        {"step_share": 0.0},
        {"weight": -1.0},
        {"teacher_momentum": 1.5},
        {"certain": 0.0},
        {"dilation": 4},
        {"crf_first": True},
    ],
)
def test_unusable_settings_are_refused(wrong: dict[str, float]) -> None:
    with pytest.raises(InputError, match=next(iter(wrong))):
        RefinementConfig(**wrong)
