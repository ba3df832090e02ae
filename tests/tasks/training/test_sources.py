"""Frame pairs of rendered scenes: what the motion network learns from, without a dataset and without a drawn mask."""

from __future__ import annotations

from pathlib import Path

import numpy as np
import pytest
import torch
from torch.nn import functional as F

from tasks.base.errors import ConfigError, DatasetError
from tasks.base.settings import Settings
from tasks.experiment.config import DataConfig, resolve_experiment
from tasks.registry.model_files import load_model
from tasks.synthetic.random_scenes import random_scene
from tasks.training.data.sources import SceneReader, open_pairs, pin_dataset
from tasks.training.driver.train import train


@pytest.mark.slow
def test_pairs_hold_the_scenes_own_masks_and_estimated_flow() -> None:
    reader = SceneReader(8)
    assert [(clip.num_frames, clip.gaps) for clip in reader.clips] == [(3, (1, -1, 2, -2))] * 8
    pair = reader.read_pair(2, 1, -1, ("image", "flow", "flow_back", "mask"))
    scene = random_scene(2, (256, 448), num_frames=3, draft=True)
    assert np.array_equal(pair.image.permute(1, 2, 0).numpy(), scene.frame(1))
    assert np.array_equal(pair.mask.numpy(), scene.masks(1).any(0))
    assert pair.mask.any()
    exact, seen = scene.flow(1, -1)
    exact_half = F.avg_pool2d(torch.from_numpy(exact), 2) / 2
    visible = F.avg_pool2d(torch.from_numpy(seen).float()[None], 2)[0] == 1
    error = (pair.flow - exact_half).square().sum(0).sqrt()[visible]
    assert error.median() < 0.3  # px; DIS is no oracle
    assert pair.flow_back.shape == pair.flow.shape == (2, 128, 224)


def test_only_whole_numbers_of_scenes_alone_can_be_trained_on(tmp_path: Path) -> None:
    pin = pin_dataset("scenes:3")
    assert len(open_pairs([pin], DataConfig()).clips) == 3
    for wrong in ("scenes:0", "scenes:many"):
        with pytest.raises(ConfigError, match="such as scenes:2500"):
            pin_dataset(wrong)
    with pytest.raises(ConfigError, match="trained on alone"):
        open_pairs([pin, pin], DataConfig())
    with pytest.raises(ConfigError, match=r"rendered scenes have \(1, -1, 2, -2\)"):
        SceneReader(1).require_gaps((3,))
    with pytest.raises(DatasetError):
        pin_dataset(str(tmp_path / "missing"))


@pytest.mark.slow
def test_the_motion_network_is_trained_like_any_method() -> None:
    tree = {
        "name": "motion",
        "method": {"name": "motion_network", "base_channels": 2, "image_size": [32, 64]},
        "optimisation": {"num_steps": 2, "global_batch_size": 2, "warmup_steps": 0},
    }
    result = train(resolve_experiment(tree), "scenes:2", None, Settings(train_workers=0, device="cpu"))
    model = load_model(result.model_uri)
    assert (model.provenance.dataset_uri, model.provenance.step, model.roles) == ("scenes:2", 2, None)
