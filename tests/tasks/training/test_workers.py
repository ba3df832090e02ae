"""How many workers train, and which folders they use."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest
import torch

from model.methods import build_method
from tasks.base.errors import ConfigError
from tasks.base.settings import Settings
from tasks.compute.contention import TRAINING, Claim
from tasks.training.driver import nodes as nodes_module
from tasks.training.driver.ray_train import worker_scaling
from tasks.training.loop.loop import WorkerContext, _build
from tasks.training.plans import plan_training
from tests.tasks.support.training_data import kill_experiment


@pytest.mark.parametrize(
    ("given", "gpus", "expected"),
    [
        ({}, 0, 1),
        ({"train_workers": 3}, 3, 3),  # a batch need not divide evenly
        ({"device": "cpu"}, 4, 1),
        ({"train_workers": 2}, 4, 2),
        ({"ray_address": "auto"}, 8, (1, 2)),
        ({}, 16, 2),
        ({"ray_address": "auto", "train_workers": 32}, 1, (1, 16)),
    ],
)
def test_a_gpu_gets_eight_samples_unless_more_workers_are_requested(
    given: dict[str, object],
    gpus: int,
    expected: object,
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
) -> None:
    monkeypatch.delenv("GWM_TRAIN_WORKERS", raising=False)
    scaling = worker_scaling(Settings.model_validate(given), {"CPU": 32, "GPU": gpus}, 16)
    assert scaling.num_workers == expected
    assert ("at most 16 of 32 GPUs" in caplog.text) == (given.get("train_workers") == 32)
    assert (f"uses 2 of {gpus} GPUs" in caplog.text) == (gpus >= 8)


def test_a_training_starts_on_the_gpus_that_other_jobs_leave() -> None:
    nodes = {name: {"CPU": 48, "GPU": 4} for name in "ab"}
    ingest = Claim(job_id="1", purpose="the ingest", resources={"CPU": 1, "GPU": 0.25}, node_id="a")
    masks = replace(ingest, is_background=True, node_id="b")
    settings = Settings(ray_address="auto", train_workers=8, device="auto")
    for granted, most in (([masks] * 16, 8), ([ingest, masks], 7)):
        free = nodes_module.free_units(nodes, granted)
        assert worker_scaling(settings, {"CPU": 96, "GPU": 8}, 64, free=free).num_workers == (1, most)


@pytest.mark.parametrize(
    ("holder", "num_held", "can_add", "count", "most"),
    [
        ("the ingest", 0, False, 0, 8),
        ("the ingest", 8, False, 8, 1),
        (TRAINING, 6, False, 0, 2),
        (TRAINING, 6, True, 8, 8),
    ],
)
def test_a_training_waits_for_the_gpus_that_it_can_get(holder, num_held, can_add, count, most) -> None:
    nodes = {"a": {"CPU": 48, "GPU": 8}}
    granted = [Claim(job_id="1", purpose=holder, resources={"GPU": 1}, node_id="a")] * num_held
    assert nodes_module.gpus_to_wait_for(8, nodes, granted, can_add=can_add) == count
    settings = Settings(ray_address="auto", train_workers=8, device="auto", ray_adds_gpus=can_add)
    assert worker_scaling(settings, nodes["a"], 64, free=nodes_module.free_units(nodes, granted)).max_workers == most


@pytest.mark.parametrize(("device", "workers", "use_gpu"), [("auto", 8, True), ("auto", 1, False), ("cuda", 1, True)])
def test_gpus_are_requested_from_a_group_that_has_scaled_to_zero(device, workers, use_gpu, caplog) -> None:
    settings = Settings(ray_address="auto", train_workers=workers, device=device, ray_adds_gpus=True)
    scaling = worker_scaling(settings, {"CPU": 8}, 64, free={"CPU": 8, "GPU": 0})
    assert (scaling.use_gpu, scaling.max_workers) == (use_gpu, workers)
    assert ("waits for the autoscaler" in caplog.text) == use_gpu


def test_a_node_whose_gpu_fails_is_reported_and_avoided(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(
        nodes_module, "_ask", lambda names, _: {name: {"good": None, "old": "too old"}[name] for name in names}
    )
    nodes = {"good": {"GPU": 2.0}, "old": {"GPU": 2.0}, "head": {"CPU": 1.0}}
    unusable = nodes_module.nodes_with_unusable_gpus(nodes, Settings(device="auto"))
    assert caplog.messages == ["too old; training does not use that node's GPUs"]
    scaling = worker_scaling(Settings(ray_address="auto", train_workers=4), {"GPU": 2}, 8, unusable)
    assert (scaling.num_workers, scaling.label_selector) == ((1, 2), {"ray.io/node-id": "!in(old)"})
    with pytest.raises(ConfigError, match="GWM_DEVICE=cuda, but too old"):
        nodes_module.nodes_with_unusable_gpus(nodes, Settings(device="cuda"))


def test_a_worker_fetches_a_backbone_from_its_own_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    job = SimpleNamespace(experiment=kill_experiment(), settings=Settings(home=tmp_path / "driver", weights_dir=None))
    monkeypatch.setenv("GWM_WEIGHTS_DIR", str(tmp_path / "worker"))
    folders = []
    monkeypatch.setattr("tasks.training.loop.loop.fetch_backbone", lambda cache: folders.append(cache))
    monkeypatch.setattr(type(build_method(job.experiment.method)), "attach_backbone", lambda _, fetch: fetch())
    _build(job, plan_training(job.experiment), WorkerContext(device=torch.device("cpu")), begins=False)
    assert folders == [tmp_path / "worker"]
    assert not (tmp_path / "driver").exists()


def test_a_worker_keeps_the_drivers_mlflow_store_and_falls_back_to_folders_that_it_sees(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    driver = Settings(home=tmp_path, weights_dir=None)
    assert driver.on_this_node().home_path == Settings().home_path
    assert driver.on_this_node().tracking_uri == driver.tracking_uri
    monkeypatch.delenv("GWM_HOME")
    monkeypatch.delenv("GWM_WEIGHTS_DIR", raising=False)
    assert driver.on_this_node().weights_path == tmp_path / "weights"
    assert Settings(home=tmp_path / "elsewhere").on_this_node().home == Path("~/.gwm")
