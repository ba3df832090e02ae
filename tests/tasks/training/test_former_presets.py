"""A model of a preset whose network has changed since is fine-tuned with the earlier preset."""

from __future__ import annotations

import pytest

from pipelines.runtime import EXPERIMENTS
from tasks.experiment import load_experiment, resolve_experiment
from tasks.training import legacy_overrides
from tasks.training.driver import _former

RELEASED = {  # the methods of the presets of b47bc6c
    "gwm_dinov2": "{network: dino, objective: blended, image_size: [176, 320], flow_size: [88, 160], "
    "flow_resize: area, flow_scaling: residual}",
    "imas_dinov2": "{name: imas_dino}",
    "amd_davis16": "{name: amd, image_size: [64, 112], crop_size: [64, 112], flow_size: [64, 128], width_divisor: 4}",
}


@pytest.mark.parametrize("name", RELEASED)
def test_the_initial_model_decides_the_network(name, monkeypatch, tmp_path, settings):
    preset = load_experiment(name, EXPERIMENTS)
    earlier = resolve_experiment({"name": name}, [f"method={RELEASED[name]}"])
    assert preset.method != earlier.method
    monkeypatch.setattr(_former, "resolve_model", lambda reference, settings: reference)
    for initial in (preset, earlier):
        monkeypatch.setattr(_former, "read_experiment", lambda folder, initial=initial: initial)
        overrides = legacy_overrides(preset, ["optimisation.num_steps=7"], [], str(tmp_path), settings)
        trained = load_experiment(name, EXPERIMENTS, overrides)
        assert (trained.method, trained.optimisation.num_steps) == (initial.method, 7)
