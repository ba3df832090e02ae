"""The default predictor, training and gate on an imitated GPU, which refuses mixed devices as a real one does."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import numpy as np
import pytest

from tests.architecture import ROOT


def check(folder: Path) -> None:
    """Runs in a process of its own, because the imitated GPU patches torch."""
    from tests.imitated_gpu import DEVICE, OnDevice, waits  # isort: skip

    from pipelines.runtime.environment import EXPERIMENTS
    from tasks.base.options import RecipeRequest
    from tasks.base.settings import Settings
    from tasks.compute import allocation
    from tasks.dataset.catalog import open_dataset
    from tasks.experiment.config import load_experiment
    from tasks.labelling import label_datasets
    from tasks.prediction.clips import memory_clip, predict_clip
    from tasks.prediction.spec import PredictorSpec
    from tasks.promotion.verdict import judge_training
    from tasks.training.driver.train import train
    from tests.model.video.staged_clips import CLIPS
    from tests.tasks.ingest.test_excerpts import ingest
    from tests.tasks.segmentation.runs.test_without_model import MOVING, scene, write

    def masks(device: str, frames) -> np.ndarray:
        predictor = PredictorSpec.choose().load(device).predictor
        return np.stack([found.ids > 0 for _, found in predict_clip(predictor, memory_clip(frames, 25))])

    moving = [scene(MOVING, num_objects=2).frame(time) for time in range(12)]
    static = list(CLIPS["long pause"].render()[0][:12])
    for frames in (moving, static, moving[:1]):
        expected = masks("cpu", frames)
        with OnDevice():
            found = masks(str(DEVICE), frames)
        assert (found & expected).sum() > 0.9 * (found | expected).sum()

    videos = [str(write(folder / f"{name}.mp4", frames)) for name, frames in (("moving", moving), ("static", static))]
    ingest(videos, folder / "dataset", RecipeRequest(excerpts=True, estimator="dis"))
    pin = open_dataset(str(folder / "dataset")).pin
    settings = Settings(home=folder / "home", device="auto", ingest_actors=0, train_workers=0)
    experiment = load_experiment("gwm", EXPERIMENTS, ["optimisation.num_steps=2", "optimisation.global_batch_size=2"])
    allocation.usable_device = lambda device: str(DEVICE)
    with OnDevice():
        label_datasets(experiment, [pin], settings)
        waits.clear()
        result = train(experiment, pin.uri, pin.version, settings)
        assert any("loop/step.py" in place for place in waits)  # the steps ran on the GPU
        assert judge_training(result, settings).evidence.clips
        detector = load_experiment("detector", EXPERIMENTS, ["optimisation.num_steps=2", "method.crop_px=64"])
        assert judge_training(train(detector, pin.uri, pin.version, settings), settings).evidence.clips


def check_refusals() -> None:
    import torch

    from tests.imitated_gpu import DEVICE, OnDevice, waits

    with OnDevice():
        here, there = torch.ones(2), torch.ones(2, device=DEVICE)
        for refused in (lambda: here + there, lambda: here[there.long()], lambda: torch.stack([here[0], there[0]])):
            with pytest.raises(RuntimeError, match="on the CPU"):
                refused()
        assert (there * here[0] + 1).sum().item() == 4
    assert waits.total() == 1


@pytest.mark.slow
def test_the_imitation_refuses_mixed_devices() -> None:
    subprocess.run(
        [sys.executable, "-c", f"from {__name__} import check_refusals; check_refusals()"], cwd=ROOT, check=True
    )


@pytest.mark.minutes(cpu=6)
@pytest.mark.timeout(1200)
@pytest.mark.usefixtures("pretrained_weights")
def test_the_default_predictor_training_and_gate_run_on_one_device(tmp_path: Path) -> None:
    code = f"import sys, pathlib; from {__name__} import check; check(pathlib.Path(sys.argv[1]))"
    subprocess.run([sys.executable, "-c", code, tmp_path], cwd=ROOT, check=True)
