"""Learning what could move: from masks of what does, on features that stay where they are."""

from __future__ import annotations

from pathlib import Path

import numpy as np
import pytest
import torch

from tasks.base.errors import ConfigError, InputError, WeightsError
from tasks.base.settings import Settings
from tasks.experiment.config import ExperimentConfig, resolve_experiment
from tasks.registry.model_files import load_model, read_description
from tasks.storage.location import location
from tasks.training.adaptation import ClipAdapter
from tasks.training.driver.train import train
from tests.tasks.support.checkpoints import save_small_vit
from tests.tasks.support.training_data import HEIGHT, WIDTH, frame_of, local_settings, square_of, write_dataset
from tests.tasks.training.test_refinement import refine


@pytest.fixture
def settings(tmp_path: Path) -> Settings:
    return local_settings(tmp_path)


def experiment(features: str, **optimisation: float) -> ExperimentConfig:
    method = {"name": "things", "features": features, "channels": 64, "num_cells": 60, "num_frames": 9}
    quick = {"num_steps": 60, "global_batch_size": 4, "learning_rate": 0.01, "warmup_steps": 0, "gradient_clip_norm": 5}
    tree = {"name": "tiny", "method": method, "data": {"gaps": [1]}, "optimisation": {**quick, **optimisation}}
    return resolve_experiment(tree)


@pytest.mark.slow
def test_the_objectness_prior_finds_stationary_objects(tmp_path: Path, settings: Settings) -> None:
    dataset = write_dataset(tmp_path / "dataset")
    vit = tmp_path / "vit.safetensors"
    learning = experiment(save_small_vit(vit), motion_mask_weight=1)
    uri = train(learning, dataset, None, settings).model_uri
    model = load_model(uri)
    (could_move,) = model.method.segment(torch.from_numpy(frame_of(1, 3))[None].permute(0, 3, 1, 2)).probabilities[:, 1]
    square = np.zeros((HEIGHT, WIDTH), np.float32)
    square[square_of(3)] = 1
    inside = torch.nn.functional.interpolate(torch.from_numpy(square)[None, None], could_move.shape, mode="area")[0, 0]
    assert could_move[inside > 0.9].mean() > could_move[inside == 0].mean() + 0.4

    described = read_description(location(uri))
    assert described["num_parameters"] < 3000
    assert len(described["experiment"]["method"]["features_sha256"]) == 64
    with pytest.raises(InputError, match="Things can not be refined"):
        refine(uri, dataset, None, settings)
    with pytest.raises(InputError, match="Things learns nothing from a single clip"):
        ClipAdapter(model, None)
    save_small_vit(vit)  # other random weights
    with pytest.raises(WeightsError, match=r"vit\.safetensors has SHA-256 .*, expected .* \(asked for\)"):
        load_model(uri)
    vit.unlink()
    with pytest.raises(WeightsError, match=r"no weights '.*vit\.safetensors'.*expected a file"):
        load_model(uri)


def test_without_masks_it_has_nothing_to_learn(tmp_path: Path, settings: Settings) -> None:
    vit = save_small_vit(tmp_path / "vit.safetensors")
    with pytest.raises(ConfigError, match=r"motion_mask_weight=0: Things has no loss besides the motion pseudo"):
        train(experiment(vit), write_dataset(tmp_path / "dataset"), None, settings)
