"""GPUs that are there, and GPUs that torch can use; no GPU is needed."""

from __future__ import annotations

import logging
from collections.abc import Callable
from types import SimpleNamespace

import numpy as np
import pytest
import torch

import gwm
from tasks.base.errors import ConfigError
from tasks.base.settings import Settings
from tasks.compute.allocation import select_device, usable_device
from tasks.compute.cluster import running_nodes
from tasks.compute.shares import Node
from tasks.synthetic.random_scenes import random_scene


def test_a_gpu_that_torch_can_not_use_is_left_alone(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    """As with a card that is too old for the installed build: CUDA is there, and the first kernel fails."""

    def fail(*_: object, **__: object) -> torch.Tensor:
        raise RuntimeError("CUDA error: no kernel image is available for execution on the device\nCompile with ...")

    monkeypatch.setattr("torch.cuda.is_available", lambda: True)
    monkeypatch.setattr("torch.ones", fail)
    with caplog.at_level(logging.WARNING):
        assert select_device(Settings(device="auto")) == usable_device("cuda") == "cpu"
    assert "no kernel image is available for execution on the device); networks run on the CPU" in caplog.text
    with pytest.raises(ConfigError, match=r"GWM_DEVICE=cuda, but torch .* cannot use the GPU"):
        select_device(Settings(device="cuda"))
    assert select_device(Settings(device="cpu")) == "cpu"


def break_cuda_driver(monkeypatch: pytest.MonkeyPatch) -> None:
    """Imitate a driver that is older than torch's CUDA: NVML counts a GPU, and initialising CUDA fails."""

    def fail() -> None:
        raise RuntimeError("The NVIDIA driver on your system is too old (found version 11040). Please update it.")

    monkeypatch.setattr("torch.cuda.is_available", lambda: False)
    monkeypatch.setattr("torch.cuda.device_count", lambda: 1)
    monkeypatch.setattr("torch.cuda._lazy_init", fail)


def test_an_old_driver_is_explained_in_one_line(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    break_cuda_driver(monkeypatch)
    assert select_device(Settings(device="auto")) == select_device(Settings(device="auto")) == "cpu"
    (line,) = caplog.messages
    assert line.endswith("too old (found version 11040)); networks run on the CPU")


@pytest.mark.slow
def test_a_clip_is_segmented_despite_an_old_driver(monkeypatch: pytest.MonkeyPatch) -> None:
    break_cuda_driver(monkeypatch)
    scene = random_scene(7, (144, 256), num_frames=4, num_objects=1)
    assert np.asarray(gwm.segment([scene.frame(time) for time in range(4)], quick=True).masks).any()


def test_a_gpu_that_computes_is_taken(monkeypatch: pytest.MonkeyPatch) -> None:
    ones = torch.ones
    monkeypatch.setattr("torch.cuda.is_available", lambda: True)
    monkeypatch.setattr("torch.ones", lambda size, device: ones(size))
    assert (
        select_device(Settings(device="auto"))
        == select_device(Settings(device="cuda"))
        == usable_device("cuda")
        == "cuda"
    )
    assert select_device(Settings(device="cpu")) == usable_device("cpu") == "cpu"


def test_ray_counts_gpus_that_torch_can_not_use(monkeypatch: pytest.MonkeyPatch) -> None:
    def node(name: str, *, alive: bool = True, **has: float) -> dict[str, object]:
        return {"NodeID": name, "Alive": alive, "Resources": has}

    def usable(nodes: list[dict[str, object]], computes_on_gpu: Callable[[], bool]) -> list[Node]:
        monkeypatch.setattr("ray.nodes", lambda: nodes)
        monkeypatch.setattr("tasks.compute.cluster._computes_on_gpu", lambda _: computes_on_gpu())
        return running_nodes(Settings())

    monkeypatch.setattr("ray.get_runtime_context", lambda: SimpleNamespace(get_node_id=lambda: "here"))
    nodes = [node("here", CPU=8, GPU=1), node("there", CPU=4, GPU=2), node("gone", alive=False, CPU=2)]
    assert usable(nodes, lambda: True) == [{"CPU": 8, "GPU": 1}, {"CPU": 4, "GPU": 2}]
    assert usable(nodes, lambda: False) == [{"CPU": 8, "GPU": 0}, {"CPU": 4, "GPU": 2}]
    assert usable(nodes[1:], lambda: pytest.fail("nobody asks")) == [{"CPU": 4, "GPU": 2}]
