"""Exports the network of a ``realtime`` model as ONNX; docs/serving.md describes its input and output."""

from __future__ import annotations

import io
import warnings

import torch
from torch import nn

from model.methods import Student
from model.networks.student import NUM_CHANNELS
from tasks.errors import InputError
from tasks.release import VERSION
from tasks.storage import Location
from tasks.tracking import LoadedModel

_OPSET = 17
_AXES = {"inputs": {0: "batch", 2: "height", 3: "width"}, "probability": {0: "batch", 1: "height", 2: "width"}}


def export_onnx(model: LoadedModel, target: Location) -> dict[str, str]:
    """Write the model's network to the file ``target``, atomically, and return the metadata stored in it.

    Raises:
        InputError: if the model is not of the method ``realtime``, or ``target`` is a folder.
    """
    import onnx  # only this command needs it

    if not isinstance(student := model.method, Student):
        raise InputError(
            f"got a model of the method {model.experiment.method.name}, whose masks need more than one network pass: "
            "expected a realtime model. Train one with gwm train --experiment realtime, or serve this one with MLflow"
        )
    if target.is_folder():
        raise InputError(f"{target.uri} is a folder: expected a file name, such as {(target / 'model.onnx').uri}")
    stream, example = io.BytesIO(), torch.zeros(1, NUM_CHANNELS, 70, 90, dtype=torch.uint8)
    with warnings.catch_warnings():
        # The tracing exporter is deprecated. Its successor takes ten times as long, and needs two more packages.
        warnings.simplefilter("ignore")
        torch.onnx.export(
            nn.Sequential(student.network, nn.Sigmoid()).eval(),
            (example,),
            stream,  # type: ignore[arg-type]
            dynamo=False,
            opset_version=_OPSET,
            input_names=["inputs"],
            output_names=["probability"],
            dynamic_axes=_AXES,
        )
    graph = onnx.load_from_string(stream.getvalue())
    metadata = {
        "max_pixels": str(student.config.max_pixels),
        "weights_sha256": model.weights_sha256,
        "gwm_version": VERSION,
    }
    onnx.helper.set_model_props(graph, metadata)
    target.write_bytes(graph.SerializeToString())
    return metadata
