"""Exports the network of a ``realtime`` model as ONNX; docs/serving.md describes its input and output."""

from __future__ import annotations

import io
import warnings
from copy import deepcopy

import torch
from jaxtyping import Float, UInt8
from torch import Tensor, nn

from model.methods import LegacyStudent
from model.networks.student import NUM_CHANNELS, StudentNetwork
from tasks.errors import InputError
from tasks.registry import LoadedModel
from tasks.release import VERSION
from tasks.storage import Location

_OPSET = 17
_AXES = {"inputs": {0: "batch", 2: "height", 3: "width"}, "probability": {0: "batch", 1: "height", 2: "width"}}


class _Portable(nn.Module):
    """Computes the student's probabilities without the two constructs that common ONNX runtimes mishandle.

    TensorRT refuses intermediate tensors of type uint8, so the input is cast first. OpenCV 5.0 silently miscomputes the
    ``Reshape`` nodes of a pixel unshuffle, so that and the following 1 x 1 convolution become one of stride 2.
    """

    def __init__(self, network: StudentNetwork) -> None:
        super().__init__()
        self.network = deepcopy(network).cpu()
        self.network.unshuffle = nn.Identity()
        first = next(layer for layer in self.network.stem.modules() if isinstance(layer, nn.Conv2d))
        first.weight, first.stride = nn.Parameter(first.weight.reshape(first.out_channels, -1, 2, 2)), (2, 2)

    def forward(self, inputs: UInt8[Tensor, "b 10 h w"]) -> Float[Tensor, "b h w"]:
        return self.network(inputs.float()).sigmoid()


def export_onnx(model: LoadedModel, target: Location) -> dict[str, str]:
    """Write the model's network to the file ``target``, atomically, and return the metadata stored in it.

    Raises:
        InputError: if the model is not of the method ``realtime``, or ``target`` is a folder.
    """
    import onnx  # only this command needs it

    if not isinstance(student := model.method, LegacyStudent):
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
            _Portable(student.network).eval(),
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
        "max_pixels": str(student.max_pixels),
        "weights_sha256": model.weights_sha256,
        "gwm_version": VERSION,
    }
    onnx.helper.set_model_props(graph, metadata)
    target.write_bytes(graph.SerializeToString())
    return metadata
