"""The method that knows what could move: what it sees of an image, and what it stores."""

from __future__ import annotations

import pytest
import torch
from timm.models.vision_transformer import VisionTransformer
from torch import Tensor

from model.errors import InputError, WeightsError
from model.methods import build_method
from model.methods.things import ObjectnessHead, Things, ThingsConfig
from model.types import FramePair

CONFIG = ThingsConfig(features="tiny", channels=64, num_cells=32)


def fetch(*_: object) -> dict[str, Tensor]:
    torch.manual_seed(0)
    return VisionTransformer(img_size=32, patch_size=8, embed_dim=64, depth=1, num_heads=1, num_classes=0).state_dict()


@pytest.fixture
def things() -> Things:
    method = build_method(CONFIG)
    assert isinstance(method, Things)
    method.attach_backbone(fetch)
    return method.eval()


def test_the_head_judges_each_patch_by_itself() -> None:
    head = ObjectnessHead(channels=5).eval()
    features = torch.randn(2, 5, 3, 4)
    alone = [[head(features[:, :, row, column, None, None]) for column in range(4)] for row in range(3)]
    whole = torch.cat([torch.cat(row, 2) for row in alone], 1)
    torch.testing.assert_close(head(features), whole)


@pytest.mark.parametrize(("size", "grid"), [((72, 128), (4, 8)), ((128, 72), (8, 4)), ((5, 400), (2, 51))])
def test_images_of_any_shape_are_segmented_in_their_own(
    things: Things, size: tuple[int, int], grid: tuple[int, int]
) -> None:
    found = things.segment(torch.randint(0, 255, (2, 3, *size), dtype=torch.uint8)).probabilities
    assert found.shape == (2, 2, *grid)
    torch.testing.assert_close(found.sum(1), torch.ones(2, *grid))


def test_a_sample_is_what_the_model_sees_later(things: Things) -> None:
    image = torch.randint(0, 255, (3, 72, 128), dtype=torch.uint8)
    sample = things.prepare(FramePair(gap=1, image=image))
    assert sample["features"].dtype == torch.float16
    terms = things.training_loss({name: value[None] for name, value in sample.items()})
    torch.testing.assert_close(terms.masks, things.segment(image[None]).probabilities, atol=1e-3, rtol=0)
    assert terms.total == 0
    upright = things.prepare(FramePair(gap=1, image=image.mT))
    assert upright["features"].shape == sample["features"].shape


def test_only_the_head_is_trained_and_stored(things: Things) -> None:
    assert all(name.startswith("head.") for name in things.state_dict())
    assert {parameter.numel() for parameter in things.parameters()} == {64, 64 * 32, 32, 1}


@pytest.mark.parametrize(
    ("change", "error", "message"),
    [
        ({"channels": 384}, WeightsError, "tiny has 64 channels, the head expects 384: set method.channels=64"),
        ({"num_segments": 3}, InputError, "num_segments=3: expected 2"),
        ({"num_frames": 0}, InputError, "num_frames=0: expected 1 or more"),
        ({"dropout": 1.0}, InputError, "dropout=1.0: expected a probability"),
    ],
)
def test_settings_that_do_not_fit_are_errors(change: dict[str, int], error: type[Exception], message: str) -> None:
    with pytest.raises(error, match=message):
        build_method(ThingsConfig(**{**vars(CONFIG), **change})).attach_backbone(fetch)


def test_without_its_features_it_says_so() -> None:
    with pytest.raises(WeightsError, match="the features tiny are not loaded"):
        build_method(CONFIG).segment(torch.zeros(1, 3, 32, 32))
