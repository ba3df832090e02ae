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
import onnx
import pytest
import torch
from typer.testing import CliRunner

from benchmarks.commands import untrained_student
from benchmarks.long_recording import traffic
from model.video import TrackFilter, presets
from model.video.camera import CameraEstimation
from model.video.scene_context import SceneContext
from pipelines.cli import app
from tasks.prediction import build_predictor, export_onnx
from tasks.registry import load_model
from tasks.storage import location
from tests.architecture import LAYERS, ROOT
from tests.tasks.support.tiny_models import saved_model
from tests.tasks.support.trained_student import bundled_student

WITHOUT_PROJECT = f"import sys; sys.modules.update(dict.fromkeys({(*LAYERS, 'torch')}))\n"
RUN = "np.save('masks.npy', list(segment('model.onnx', list(np.load('frames.npy')))))"
TENSORRT_OPERATORS = {
    *(
        "Abs",
        "Add",
        "Cast",
        "Concat",
        "Constant",
        "ConstantOfShape",
        "Conv",
        "DepthToSpace",
        "Div",
        "Gather",
        "Identity",
    ),
    *("Mul", "Pad", "ReduceMax", "Relu", "Reshape", "Resize", "Shape", "Sigmoid", "Slice", "Split", "Sqrt", "Sub"),
    *("Transpose", "Unsqueeze"),
}
"""Some of the operators that ``docs/operators.md`` of onnx-tensorrt lists as supported."""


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
    unfiltered = replace(presets.LEGACY_REALTIME, track_filter=TrackFilter(min_area_fraction=0.0, min_seconds=0.0))
    ours = np.stack([each.mask for each in build_predictor(unfiltered, load_model(student), None).predict(frames)])
    assert ours.mean() > 0.01
    assert (ours & theirs).sum() > 0.995 * (ours | theirs).sum()  # the predictor also drops specks


@pytest.fixture(scope="module")
def exported(student: str, tmp_path_factory: pytest.TempPathFactory) -> str:
    path = str(tmp_path_factory.mktemp("onnx") / "model.onnx")
    export_onnx(replace(load_model(student), method=bundled_student()), location(path))
    return path


def test_onnx_runtime_and_opencv_agree_with_torch(exported: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("ORT_DISABLE_TELEMETRY", "1")
    import onnxruntime

    context = SceneContext(
        *CameraEstimation().estimate([frame for frame, _ in traffic(24, 6, speed_px=16)], 24.0).stretches
    )
    background, network = context.background(), bundled_student().network
    frames = np.stack([context.inputs(index, background) for index in (10, 12, 14)])
    session, opencv = onnxruntime.InferenceSession(exported), cv2.dnn.readNetFromONNX(exported)
    for inputs in map(np.ascontiguousarray, (frames[:1], frames[:, :, :96, :160], frames[:2, :, :101, :177])):
        with torch.no_grad():
            expected = network(torch.from_numpy(inputs)).sigmoid().numpy()
        assert (expected > 0.5).mean() > 0.005
        np.testing.assert_allclose(session.run(None, {"inputs": inputs})[0], expected, atol=1e-4)
        opencv.setInput(inputs)
        np.testing.assert_allclose(opencv.forward(), expected, atol=1e-4)


def test_the_graph_has_nothing_that_tensorrt_is_known_to_refuse(exported: str) -> None:
    graph = onnx.shape_inference.infer_shapes(onnx.load(exported), strict_mode=True).graph
    types = {each.name: each.type.tensor_type.elem_type for each in (*graph.value_info, *graph.output)}
    assert {types[name] for node in graph.node for name in node.output} == {
        onnx.TensorProto.FLOAT,
        onnx.TensorProto.INT64,
    }
    assert [node.op_type for node in graph.node if "inputs" in node.input] == ["Cast"]
    assert {node.op_type for node in graph.node} <= TENSORRT_OPERATORS
    assert {node.input[1] for node in graph.node if node.op_type == "Conv"} <= {each.name for each in graph.initializer}


def test_other_methods_and_folders_are_refused(student: str, tmp_path: Path) -> None:
    result = CliRunner().invoke(app, ["export-model", saved_model(tmp_path / "gwm"), "--out", str(tmp_path / "a.onnx")])
    assert (result.exit_code, (tmp_path / "a.onnx").exists()) == (1, False)
    assert "got a model of the method gwm" in result.output
    result = CliRunner().invoke(app, ["export-model", student, "--out", str(tmp_path)])
    assert result.exit_code == 1
    assert "is a folder: expected a file name" in result.output
