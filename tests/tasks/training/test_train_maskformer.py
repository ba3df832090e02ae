"""The MaskFormer with random weights: its backbone, frozen or trained, alone and with other workers."""

from __future__ import annotations

from pathlib import Path

import pytest
import torch
from torch import distributed as dist
from torch import nn

from model.methods import build_method
from model.types import FramePair
from model.weights import save_state_dict
from tasks.base.errors import InputError, WeightsError
from tasks.base.settings import Settings
from tasks.experiment.config import ExperimentConfig, OptimisationConfig, load_experiment
from tasks.registry.model_files import load_model
from tasks.training.driver.train import train
from tasks.training.loop.step import build_optimiser, train_step
from tests.tasks.test_experiment import PRESETS
from tests.tasks.training.test_train import Interrupt

PRETRAINED = "method.maskformer.backbone_weights"
FROZEN = "method.maskformer.train_backbone=false"


def experiment(*overrides: str) -> ExperimentConfig:
    return load_experiment("debug_maskformer", PRESETS, overrides)


def vit_of(method: object) -> nn.Module:
    return method.network.backbone.extractor.vit


@pytest.mark.slow
def test_a_frozen_backbone_is_loaded_once_and_kept(dataset: str, settings: Settings, tmp_path: Path) -> None:
    torch.manual_seed(5)
    pretrained = vit_of(build_method(experiment().method)).state_dict()
    path = tmp_path / "vit.safetensors"
    save_state_dict(pretrained, path)
    frozen = experiment(f"{PRETRAINED}={path}", FROZEN)
    with pytest.raises(KeyboardInterrupt):
        train(frozen, dataset, None, settings, training_id="frozen", on_progress=Interrupt(3))
    path.unlink()  # a checkpoint needs no other weights
    result = train(frozen, dataset, None, settings, training_id="frozen")
    trained = load_model(result.model_uri).method
    for name, value in vit_of(trained).state_dict().items():
        assert torch.equal(value, pretrained[name]), name
    start = build_method(frozen.method)
    assert not torch.equal(trained.network.query_decoder.queries.weight, start.network.query_decoder.queries.weight)


@pytest.mark.slow
@pytest.mark.parametrize("train_backbone", [True, False])
def test_workers_train_it_together(train_backbone: bool, tmp_path: Path) -> None:
    """DistributedDataParallel refuses the second step when a parameter took no part in the first."""
    config = experiment(f"method.maskformer.train_backbone={str(train_backbone).lower()}")
    torch.manual_seed(2)
    alone = build_method(config.method).train()
    shared = build_method(config.method).train()
    shared.load_state_dict(alone.state_dict())
    pair = FramePair(image=torch.randint(0, 255, (3, 32, 56), dtype=torch.uint8), flow=torch.randn(2, 32, 56), gap=1)
    batch = {name: value[None] for name, value in alone.prepare(pair).items()}
    dist.init_process_group("gloo", init_method=f"file://{tmp_path / 'rendezvous'}", rank=0, world_size=1)
    try:
        found = [
            losses(module, wrapped, batch, config.optimisation)
            for module, wrapped in ((alone, alone), (shared, nn.parallel.DistributedDataParallel(shared)))
        ]
    finally:
        dist.destroy_process_group()
    assert found[0] == found[1]


def losses(
    module: nn.Module, wrapped: nn.Module, batch: dict[str, torch.Tensor], config: OptimisationConfig
) -> list[float]:
    optimiser = build_optimiser(module, config)
    device = torch.device("cpu")
    steps = (train_step(wrapped, batch, optimiser, config, step=n, rank=0, device=device) for n in range(3))
    return [outcome.loss for outcome in steps]


@pytest.mark.slow
def test_a_backbone_that_would_stay_random_is_refused(dataset: str, settings: Settings, tmp_path: Path) -> None:
    with pytest.raises(InputError, match="the backbone would stay random"):
        train(experiment(FROZEN), dataset, None, settings, training_id="random")
    with pytest.raises(WeightsError, match=r"no weights .*nothing\.pth"):
        train(experiment(f"{PRETRAINED}={tmp_path / 'nothing.pth'}"), dataset, None, settings, training_id="nothing")
    save_state_dict({"stem.weight": torch.zeros(3)}, tmp_path / "unet.safetensors")
    with pytest.raises(WeightsError, match="not a known backbone"):
        train(experiment(f"{PRETRAINED}={tmp_path / 'unet.safetensors'}"), dataset, None, settings, training_id="unet")
