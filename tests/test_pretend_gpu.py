"""The default predictor, training and gate on a pretend GPU, which refuses mixed devices as a real one does."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import numpy as np
import pytest

from tests.architecture import ROOT
from tests.shared import SHARED, shared_or_skip


def check(folder: Path) -> None:
    """Runs in a process of its own, because the pretend GPU patches torch."""
    from pretend_gpu import CUDA, Mode, syncs

    from pipelines.runtime import EXPERIMENTS
    from tasks.compute import _devices
    from tasks.dataset import open_dataset
    from tasks.distillation import label_datasets
    from tasks.experiment import load_experiment
    from tasks.ingest_options import RecipeRequest
    from tasks.prediction import PredictorSpec, memory_clip, predict_clip
    from tasks.promotion import judge_training
    from tasks.settings import Settings
    from tasks.training import train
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
        with Mode():
            found = masks(str(CUDA), frames)
        assert (found & expected).sum() > 0.9 * (found | expected).sum()

    videos = [str(write(folder / f"{name}.mp4", frames)) for name, frames in (("moving", moving), ("static", static))]
    ingest(videos, folder / "dataset", RecipeRequest(excerpts=True, estimator="dis"))
    pin = open_dataset(str(folder / "dataset")).pin
    settings = Settings(home=folder / "home", device="auto", ingest_actors=0, train_workers=0)
    experiment = load_experiment("gwm", EXPERIMENTS, ["optimisation.num_steps=2", "optimisation.global_batch_size=2"])
    _devices.usable = lambda device: str(CUDA)
    with Mode():
        label_datasets(experiment, [pin], settings)
        syncs.clear()
        result = train(experiment, pin.uri, pin.version, settings)
        assert any("loop/_step.py" in place for place in syncs)  # the steps ran on the GPU
        assert judge_training(result, settings).evidence.clips
        detector = load_experiment("detector", EXPERIMENTS, ["optimisation.num_steps=2", "method.crop_px=64"])
        assert judge_training(train(detector, pin.uri, pin.version, settings), settings).evidence.clips


@pytest.mark.shared
@pytest.mark.minutes(cpu=3)
@pytest.mark.timeout(1200)
@pytest.mark.usefixtures("pretrained_weights")
def test_the_default_predictor_training_and_gate_run_on_one_device(tmp_path: Path) -> None:
    tools = shared_or_skip(SHARED / "tools" / "pretend_gpu.py").parent
    code = f"import sys, pathlib; from {__name__} import check; check(pathlib.Path(sys.argv[1]))"
    environment = {**os.environ, "PYTHONPATH": os.pathsep.join([str(tools), str(ROOT)])}
    subprocess.run([sys.executable, "-c", code, tmp_path], cwd=ROOT, env=environment, check=True)
