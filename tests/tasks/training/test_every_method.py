"""Every method from a dataset to masks: a killed training ends alike, and its model is scored and segments."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import cv2
import numpy as np
import pytest
from numpy.typing import NDArray

from model.optical_flow.dis import DisEstimator
from tasks.evaluation.benchmarks import open_benchmark
from tasks.evaluation.evaluate import evaluate
from tasks.evaluation.job import EvaluationJob
from tasks.evaluation.scores import LABEL_FREE
from tasks.experiment.config import resolve_experiment
from tasks.registry.model_files import load_model
from tasks.segmentation.runs.segment import segment
from tasks.training.driver.train import train
from tests.tasks.support import training_data
from tests.tasks.support.moving_square import HEIGHT, WIDTH, square_clip, write_davis
from tests.tasks.support.predictors import in_memory
from tests.tasks.support.small_images import write_images
from tests.tasks.support.training_data import local_settings, write_dataset
from tests.tasks.training.test_train import Interrupt, curves, run_of, weights

FRAME_PAIRS = {"image_size": [64, 96], "crop_size": [64, 96], "width_divisor": 16}
SMALL_VIT = {"backbone": "dino-vit-s8", "train_backbone": True, "width_divisor": 6, "channels": 32, "num_heads": 4}
METHODS: dict[str, dict[str, Any]] = {
    "amd": {"name": "amd", "flow_size": [64, 64], **FRAME_PAIRS},
    "imas": {"name": "imas", **FRAME_PAIRS},
    "maskformer": {
        "network": "maskformer",
        "num_segments": 3,
        "image_size": [32, 56],
        "flow_size": [32, 56],
        "maskformer": {"feedforward_channels": 64, "num_decoder_layers": 2, **SMALL_VIT},
    },
}


def sliding_texture(clip: int, index: int) -> NDArray[np.uint8]:
    """A smooth pattern that moves right by two columns a frame: AMD can learn nothing from noise."""
    rows, columns = np.mgrid[: training_data.HEIGHT, : training_data.WIDTH]
    columns = columns - 2 * index
    waves = [60 * np.sin(columns / width + clip) + 40 * np.cos(rows / 5 + columns / 9) for width in (3, 4, 5)]
    return (127 + np.stack(waves, axis=2)).clip(0, 255).astype(np.uint8)


@pytest.mark.slow
@pytest.mark.parametrize("name", METHODS)
def test_a_method_trains_resumes_is_scored_and_segments(
    name: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(training_data, "frame_of", sliding_texture)
    optimisation = {"num_steps": 12, "global_batch_size": 2, "learning_rate": 1e-3, "warmup_steps": 0}
    optimisation["motion_mask_weight"] = 1.0 if name == "amd" else 0.0  # which itself reads no optical flow
    recording = {"log_every_steps": 4, "checkpoint_every_steps": 6, "pictures_every_steps": 1000}
    tree = {"name": "tiny", "method": METHODS[name], "data": {"gaps": [1]}, "recording": recording}
    experiment = resolve_experiment({**tree, "optimisation": {**optimisation, "gradient_clip_norm": 1.0}})
    dataset = write_dataset(tmp_path / "dataset", num_frames=(1, 8, 6))  # one frame makes no pair and is passed over
    settings = local_settings(tmp_path)
    whole = train(experiment, dataset, None, settings, training_id="whole")
    losses = [loss for _, loss in curves(settings, whole.run_id)["train/loss"]]
    assert losses[-1] < losses[0]
    with pytest.raises(KeyboardInterrupt):
        train(experiment, dataset, None, settings, training_id="broken", on_progress=Interrupt(8))
    assert train(experiment, dataset, None, settings, training_id="broken").resumed_from_step == 6
    assert weights(run_of(settings, "broken")) == weights(run_of(settings, "whole"))

    davis = write_davis(tmp_path / "davis", {"dog": square_clip(4)})
    report = evaluate(EvaluationJob(model_uri=whole.model_uri), open_benchmark("davis16", str(davis))).report
    assert 0 <= report.headline.value <= 1
    write_images(tmp_path, "duts", ["a", "b"], height=64, width=96)
    saliency = evaluate(EvaluationJob(model_uri=whole.model_uri), open_benchmark("duts", str(tmp_path))).report
    assert all(0 <= saliency.score(measure, "images", LABEL_FREE).value <= 1 for measure in ("F_beta", "MAE"))
    footage = [str(davis / "JPEGImages/480p/dog")]
    model = load_model(whole.model_uri)
    segment(footage, in_memory(model, DisEstimator("ultrafast")), tmp_path / "out")
    masks = [cv2.imread(str(path), cv2.IMREAD_UNCHANGED) for path in (tmp_path / "out/dog/masks").iterdir()]
    assert [mask.shape for mask in masks] == [(HEIGHT, WIDTH)] * 4
