"""Exports the network of a ``realtime`` model as ONNX; docs/serving.md describes its input and output."""

from __future__ import annotations

import io
import warnings

import torch
from jaxtyping import Float
from torch import Tensor, nn

from model.methods import LegacyStudent, Student
from model.networks.foreground_network import NUM_FEATURES, ForegroundNetwork
from model.video.foreground import ForegroundDetection
from tasks.errors import InputError
from tasks.prediction._former import legacy_graph
from tasks.registry import LoadedModel
from tasks.release import VERSION
from tasks.storage import Location

_OPSET = 17
_SIDES = {1: "height", 2: "width"}
_AXES = {
    "features": {0: "batch", **_SIDES},
    "probability": {0: "batch", **_SIDES},
    "stale": {0: "batch", 1: "rows", 2: "columns"},
    "distances": {0: "batch", 2: "rows", 3: "columns"},
}


class _WithSigmoids(nn.Module):
    def __init__(self, network: ForegroundNetwork) -> None:
        super().__init__()
        self.network = network

    def forward(self, features: Float[Tensor, "b H W c"]) -> tuple[Tensor, Tensor, Tensor]:
        found = self.network(features)
        return found.logits.sigmoid(), found.stale_logits.sigmoid(), found.distances_px


def export_onnx(model: LoadedModel, target: Location) -> dict[str, str]:
    """Write the model's network to the file ``target``, atomically, and return the metadata stored in it.

    Raises:
        InputError: if the model is not of the method ``realtime``, or ``target`` is a folder.
    """
    import onnx  # only this command needs it

    if isinstance(student := model.method, LegacyStudent):
        network, example, axes, max_pixels = legacy_graph(student)
    elif isinstance(student, Student):
        network = _WithSigmoids(student.network.folded().cpu())
        example = torch.zeros(1, 80, 112, NUM_FEATURES)
        axes = _AXES
        max_pixels = student.config.max_pixels or ForegroundDetection.max_pixels
    else:
        raise InputError(
            f"got a model of the method {model.experiment.method.name}, whose masks need more than one network pass: "
            "expected realtime, or a model of gwm train --experiment realtime. Serve this one with MLflow"
        )
    if target.is_folder():
        raise InputError(f"{target.uri} is a folder: expected a file name, such as {(target / 'model.onnx').uri}")
    stream = io.BytesIO()
    input_name, *output_names = axes
    with warnings.catch_warnings():
        # The tracing exporter is deprecated. Its successor takes ten times as long, and needs two more packages.
        warnings.simplefilter("ignore")
        torch.onnx.export(
            network.eval(),
            (example,),
            stream,  # type: ignore[arg-type]
            dynamo=False,
            opset_version=_OPSET,
            input_names=[input_name],
            output_names=output_names,
            dynamic_axes=axes,
        )
    graph = onnx.load_from_string(stream.getvalue())
    metadata = {
        "max_pixels": str(max_pixels),
        "weights_sha256": model.weights_sha256,
        "gwm_version": VERSION,
    }
    onnx.helper.set_model_props(graph, metadata)
    target.write_bytes(graph.SerializeToString())
    return metadata
