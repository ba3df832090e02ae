"""Methods that only this test knows go the whole way by the ordinary functions: train, evaluate, segment.

One learns from optical flow, one from two images, and one sees nothing but optical flow.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Literal

import pytest
import torch
from torch import Tensor, nn
from torch.nn import functional as F

from model.errors import InputError
from model.methods import METHODS
from model.methods.base import Method, MethodConfig
from model.optical_flow.dis import DisEstimator
from model.types import FramePair, LossTerms, Segmentation
from tasks.base.errors import ConfigError, DatasetError
from tasks.evaluation.benchmarks import open_benchmark
from tasks.evaluation.evaluate import evaluate
from tasks.evaluation.job import EvaluationJob
from tasks.experiment.config import ExperimentConfig, resolve_experiment
from tasks.registry.model_files import load_model
from tasks.segmentation.runs.segment import segment
from tasks.training.adaptation import AdaptationOptions
from tasks.training.driver.train import train
from tasks.weights.features import MergingFeatures
from tests.tasks.support.moving_square import square_clip, write_davis
from tests.tasks.support.predictors import in_memory
from tests.tasks.support.training_data import local_settings, write_dataset


@dataclass(frozen=True, kw_only=True)
class ToyConfig(MethodConfig):
    name: Literal["colour", "change", "motion"] = "colour"
    num_segments: int = 2
    start: float = 0.9


class Colour(Method):
    """Red against the rest, from the redness on at which things move."""

    def __init__(self, config: ToyConfig) -> None:
        super().__init__(config)
        self.threshold = nn.Parameter(torch.tensor(config.start))
        self.register_buffer("num_updates", torch.tensor(0))

    def prepare(self, pair: FramePair) -> dict[str, Tensor]:
        return {"seen": pair.image, "moves": (pair.flow.norm(dim=0) > 1).float()}

    def training_loss(self, batch: Mapping[str, Tensor], progress: float = 1.0) -> LossTerms:
        return LossTerms(total=(self.inside(batch["seen"]) - batch["moves"]).square().mean())

    def after_step(self) -> None:
        self.num_updates += 1

    def segment(self, images: Tensor, flow: Tensor | None = None) -> Segmentation:
        inside = self.inside(images)
        return Segmentation(probabilities=torch.stack([1 - inside, inside], dim=1))

    def inside(self, images: Tensor) -> Tensor:
        redness = (images[:, 0].float() - images[:, 1:].float().mean(1)) / 255
        return torch.sigmoid(10 * (redness - self.threshold))


class Change(Colour):
    """The same, without optical flow: what moves is near to what changes."""

    reads = ("image", "later_image")

    def prepare(self, pair: FramePair) -> dict[str, Tensor]:
        change = (pair.later_image.float() - pair.image.float()).abs().mean(0)
        return {"seen": pair.image, "moves": F.max_pool2d((change > 60)[None].float(), 17, 1, 8)[0]}


class Motion(Colour):
    """Sees optical flow alone: what moves fast enough."""

    reads = ("flow",)

    def prepare(self, pair: FramePair) -> dict[str, Tensor]:
        return {"seen": pair.flow, "moves": (pair.flow.norm(dim=0) > 1).float()}

    def segment(self, images: Tensor, flow: Tensor | None = None) -> Segmentation:
        if flow is None:
            raise InputError("the method 'motion' sees optical flow alone and got none")
        return super().segment(flow)

    def inside(self, images: Tensor) -> Tensor:
        return torch.sigmoid(10 * (images.norm(dim=1) - self.threshold))


TOYS = {"colour": Colour, "change": Change, "motion": Motion}


@pytest.fixture(autouse=True)
def _registered(monkeypatch: pytest.MonkeyPatch) -> None:
    for name, toy in TOYS.items():
        monkeypatch.setitem(METHODS, name, (ToyConfig, toy))


def experiment(name: str, *overrides: str) -> ExperimentConfig:
    optimisation = {"num_steps": 30, "global_batch_size": 2, "learning_rate": 0.05, "warmup_steps": 0}
    tree = {"name": "toy", "method": {"name": name}, "optimisation": {**optimisation, "gradient_clip_norm": 1.0}}
    return resolve_experiment(tree, overrides)


@pytest.mark.slow
@pytest.mark.parametrize("name", TOYS)
def test_a_new_method_trains_evaluates_and_segments(name: str, tmp_path: Path) -> None:
    dataset = write_dataset(tmp_path / "dataset", num_frames=(8,))
    settings = local_settings(tmp_path)
    result = train(experiment(name), dataset, None, settings)
    model = load_model(result.model_uri)
    assert isinstance(model.method, TOYS[name])
    assert model.method.num_updates == 30
    assert model.method.threshold.item() != experiment(name).method.start

    clip = square_clip(6)
    davis = write_davis(tmp_path / "davis", {"dog": clip})
    job = EvaluationJob(model_uri=result.model_uri, merging=MergingFeatures(name="colour"))
    report = evaluate(job, open_benchmark("davis16", str(davis))).report
    assert report.headline.value > 0.7
    footage = [str(davis / "JPEGImages/480p/dog")]
    segmented = segment(footage, in_memory(model, DisEstimator("ultrafast")), tmp_path / "out")
    assert segmented.clips[0].num_frames == 6


@pytest.mark.slow
def test_flow_that_a_method_does_not_read_is_not_needed(tmp_path: Path) -> None:
    dataset = write_dataset(tmp_path / "dataset", num_frames=(8,), gaps=(1,))
    settings = local_settings(tmp_path)
    over_three = "data.gaps=[3]"
    with pytest.raises(DatasetError, match=r"training wants \[3\] too"):
        train(experiment("colour", over_three), dataset, None, settings)
    model = load_model(train(experiment("change", over_three), dataset, None, settings).model_uri)
    footage = [str(write_davis(tmp_path / "davis", {"dog": square_clip(6)}) / "JPEGImages/480p/dog")]
    options = AdaptationOptions(num_steps=2)
    (adapted,) = segment(footage, in_memory(model, adaptation=options), tmp_path / "out").clips
    assert json.loads((tmp_path / "out" / adapted.name / "result.json").read_text())["adaptation"]["num_steps"] == 2
    colour = load_model(train(experiment("colour", "data.gaps=[1]"), dataset, None, settings).model_uri)
    with pytest.raises(InputError, match="adaptation needs optical flow"):
        segment(footage, in_memory(colour, adaptation=options), tmp_path / "out")


def test_wrong_settings_are_explained_by_the_method_that_is_named() -> None:
    with pytest.raises(ConfigError, match=r"method\.stat: no such key; expected one of name, num_segments, start$"):
        experiment("change", "method.stat=1")
    with pytest.raises(
        ConfigError, match=r"no method 'colours': expected one of gwm, amd, amd_dino, imas, .*, colour,"
    ):
        experiment("colours")
