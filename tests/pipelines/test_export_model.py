"""``gwm export-model``: the code in docs/serving.md, run without this project, gives the masks of the predictor."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import cv2
import numpy as np
import pytest
from typer.testing import CliRunner

from benchmarks.commands import untrained_student
from benchmarks.long_recording import traffic
from model.video import TrackFilter, presets
from pipelines.cli import app
from tasks.prediction import build_predictor
from tasks.tracking import load_model
from tests.architecture import LAYERS, ROOT
from tests.tasks.support.tiny_models import saved_model

WITHOUT_PROJECT = f"import sys; sys.modules.update(dict.fromkeys({(*LAYERS, 'torch')}))\n"
RUN = "np.save('masks.npy', list(segment('model.onnx', list(np.load('frames.npy')))))"


@pytest.fixture(scope="module")
def student(tmp_path_factory: pytest.TempPathFactory) -> str:
    return untrained_student(tmp_path_factory.mktemp("student"), max_pixels=100 * 180)


def test_the_documented_code_gives_the_same_masks_in_onnx_runtime(student: str, tmp_path: Path) -> None:
    result = CliRunner().invoke(app, ["export-model", student, "--out", str(tmp_path / "model.onnx")])
    assert result.exit_code == 0, result.output
    frames = [cv2.resize(frame, (400, 224)) for frame, _ in traffic(28, 5, speed_px=14)]
    np.save(tmp_path / "frames.npy", frames)
    (code,) = re.findall(r"```python\n(.*?)```", (ROOT / "docs/serving.md").read_text().partition("## ONNX")[2], re.S)
    environment = {**os.environ, "ORT_DISABLE_TELEMETRY": "1"}
    subprocess.run(
        [sys.executable, "-I", "-c", WITHOUT_PROJECT + code + RUN], cwd=tmp_path, env=environment, check=True
    )
    theirs = np.load(tmp_path / "masks.npy")
    unfiltered = replace(presets.REALTIME, track_filter=TrackFilter(min_area_fraction=0.0, min_seconds=0.0))
    ours = np.stack([each.mask for each in build_predictor(unfiltered, load_model(student), None).predict(frames)])
    assert ours.mean() > 0.01
    assert (ours & theirs).sum() > 0.995 * (ours | theirs).sum()  # the predictor also drops specks


def test_other_methods_and_folders_are_refused(student: str, tmp_path: Path) -> None:
    result = CliRunner().invoke(app, ["export-model", saved_model(tmp_path / "gwm"), "--out", str(tmp_path / "a.onnx")])
    assert (result.exit_code, (tmp_path / "a.onnx").exists()) == (1, False)
    assert "got a model of the method gwm" in result.output
    result = CliRunner().invoke(app, ["export-model", student, "--out", str(tmp_path)])
    assert result.exit_code == 1
    assert "is a folder: expected a file name" in result.output
