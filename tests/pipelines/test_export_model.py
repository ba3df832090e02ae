"""``gwm export-model``: the code in docs/serving.md, run without this project, gives the masks of the predictor."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from pathlib import Path

import cv2
import numpy as np
import onnx
import pytest
import torch
from typer.testing import CliRunner

from benchmarks.long_recording import traffic
from model.video.background import IDENTITY
from model.video.realtime import Stream
from pipelines.cli import app
from tasks.prediction.networks import bundled_foreground
from tests.architecture import LAYERS, ROOT
from tests.tasks.support.tiny_models import saved_model

WITHOUT_PROJECT = f"import sys; sys.modules.update(dict.fromkeys({(*LAYERS, 'torch')}))\n"
RUN = "np.save('masks.npy', list(segment('model.onnx', list(np.load('frames.npy')))))"
TENSORRT_OPERATORS = {
    *("Abs", "Add", "Cast", "Clip", "Concat", "Constant", "ConstantOfShape", "Conv", "DepthToSpace", "Div", "Exp"),
    *("Gather", "Identity", "Mul", "Pad", "ReduceMax", "Relu", "Reshape", "Resize", "Shape", "Sigmoid", "Slice"),
    *("Split", "Sqrt", "Sub", "Transpose", "Unsqueeze"),
}
"""Some of the operators that ``docs/operators.md`` of onnx-tensorrt lists as supported."""


@pytest.fixture(scope="module")
def exported(tmp_path_factory: pytest.TempPathFactory) -> str:
    folder = tmp_path_factory.mktemp("onnx")
    path = str(folder / "model.onnx")
    result = CliRunner(env={"GWM_HOME": str(folder)}).invoke(app, ["export-model", "realtime", "--out", path])
    assert result.exit_code == 0, result.output
    return path


@pytest.mark.slow
def test_the_documented_code_gives_the_masks_of_a_stream(exported: str) -> None:
    folder = Path(exported).parent
    frames = [frame[:64, :128] for frame, _ in traffic(28, 6, speed_px=14)]
    np.save(folder / "frames.npy", frames)
    (code,) = re.findall(r"```python\n(.*?)```", (ROOT / "docs/serving.md").read_text().partition("## ONNX")[2], re.S)
    environment = {**os.environ, "ORT_DISABLE_TELEMETRY": "1"}
    subprocess.run([sys.executable, "-I", "-c", WITHOUT_PROJECT + code + RUN], cwd=folder, env=environment, check=True)
    theirs = np.load(folder / "masks.npy")
    with pytest.MonkeyPatch.context() as patch:  # the documented code neither aligns nor skips
        patch.setattr("model.video.follower.Stabiliser.update", lambda self, image: IDENTITY)
        patch.setattr("model.video.foreground.windows_around", lambda tiles: [(slice(0, 96), slice(0, 192))])
        stream = Stream(bundled_foreground(), 25.0)
        ours = np.stack([cv2.resize(stream.update(frame).probability, (128, 64)) > 0.5 for frame in frames])
    assert ours.mean() > 0.01
    assert (ours & theirs).sum() > 0.99 * (ours | theirs).sum()


def test_onnx_runtime_and_opencv_agree_with_torch(exported: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("ORT_DISABLE_TELEMETRY", "1")
    import onnxruntime

    session = onnxruntime.InferenceSession(exported)
    opencv = cv2.dnn.readNetFromONNX(exported)
    names = [each.name for each in session.get_outputs()]
    for batch, rows, columns in ((1, 48, 80), (2, 64, 96)):
        found = bundled_foreground()(inputs := torch.randn(batch, rows, columns, 15))
        expected = [found.logits.sigmoid(), found.stale_logits.sigmoid(), found.distances_px]
        opencv.setInput(inputs.numpy())
        for outputs in (session.run(None, {"features": inputs.numpy()}), opencv.forward(names)):
            for output, wanted in zip(outputs, expected, strict=True):
                np.testing.assert_allclose(output, wanted, atol=1e-7, rtol=1e-3)


def test_the_graph_has_nothing_that_tensorrt_is_known_to_refuse(exported: str) -> None:
    graph = onnx.shape_inference.infer_shapes(onnx.load(exported), strict_mode=True).graph
    types = {each.name: each.type.tensor_type.elem_type for each in (*graph.value_info, *graph.output)}
    assert {types[each] for node in graph.node for each in node.output} == {
        onnx.TensorProto.FLOAT,
        onnx.TensorProto.INT64,
    }
    assert {node.op_type for node in graph.node} <= TENSORRT_OPERATORS
    assert {node.input[1] for node in graph.node if node.op_type == "Conv"} <= {each.name for each in graph.initializer}


def test_other_methods_and_folders_are_refused(tmp_path: Path) -> None:
    result = CliRunner().invoke(app, ["export-model", saved_model(tmp_path / "gwm"), "--out", str(tmp_path / "a.onnx")])
    assert (result.exit_code, (tmp_path / "a.onnx").exists()) == (1, False)
    assert "got a model of the method gwm" in result.output
    result = CliRunner().invoke(app, ["export-model", "realtime", "--out", str(tmp_path)])
    assert result.exit_code == 1
    assert "is a folder: expected a file name" in result.output
