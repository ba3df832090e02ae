"""Exports the network of a ``realtime`` model or a detector as ONNX; docs/serving.md describes its use."""

from __future__ import annotations

import io
import warnings

import torch
from jaxtyping import Float
from torch import Tensor, nn
from torch.nn import functional as F

from model.methods.detector import Detector, FrameDetector, decoded_cells
from model.methods.realtime import RealtimeModel
from model.networks.foreground_network import CELL_PX, NUM_FEATURES, ForegroundNetwork
from model.networks.small_unet import folded
from model.video.foreground import ForegroundDetection
from tasks.base.errors import InputError
from tasks.base.release import VERSION
from tasks.registry.model_files import LoadedModel
from tasks.storage.location import Location

_OPSET = 17
_SIDES = {1: "height", 2: "width"}
_AXES = {
    "features": {0: "batch", **_SIDES},
    "probability": {0: "batch", **_SIDES},
    "stale": {0: "batch", 1: "rows", 2: "columns"},
    "distances": {0: "batch", 2: "rows", 3: "columns"},
}

_CELLS = {0: "batch", 1: "rows", 2: "columns"}
_DETECTOR_AXES = {
    **dict.fromkeys(("frame", "plate", "probability"), _AXES["features"]),
    **dict.fromkeys(("scores", "boxes"), _CELLS),
}


class _WithSigmoids(nn.Module):
    def __init__(self, network: ForegroundNetwork) -> None:
        super().__init__()
        self.network = network

    def forward(self, features: Float[Tensor, "b H W c"]) -> tuple[Tensor, Tensor, Tensor]:
        found = self.network(features)
        return found.logits.sigmoid(), found.stale_logits.sigmoid(), found.distances_px


class _Detections(nn.Module):
    """A detector with the decoding of its cells. Only non-maximum suppression is left to the caller."""

    def __init__(self, network: FrameDetector) -> None:
        super().__init__()
        self.network = network

    def forward(
        self, frame: Float[Tensor, "b H W 3"], plate: Float[Tensor, "b H W 3"]
    ) -> tuple[Tensor, Tensor, Tensor]:
        found = self.network.find(frame, plate)
        centres, quality, distances_px = decoded_cells(found.cells)
        scores = (centres.sigmoid() * quality.sigmoid()).sqrt()
        ones = torch.ones_like(scores)
        columns, rows = (CELL_PX * (ones.cumsum(axis) - 0.5) for axis in (2, 1))
        left, top, right, bottom = distances_px.unbind(1)
        boxes = torch.stack([columns - left, rows - top, columns + right, rows + bottom], 3)
        return found.logits.sigmoid(), scores * (scores >= F.max_pool2d(scores[:, None], 3, 1, 1)[:, 0]), boxes


def export_onnx(model: LoadedModel, target: Location) -> dict[str, str]:
    """Write the model's network to the file ``target``, atomically, and return the metadata stored in it.

    Raises:
        InputError: if the model is not of the method ``realtime`` or ``detector``, or ``target`` is a folder.
    """
    import onnx  # only this command needs it

    more = {}
    if isinstance(method := model.method, Detector):
        network: nn.Module = _Detections(folded(method.network).cpu())
        examples: tuple[Tensor, ...] = torch.zeros(1, 80, 112, 3), torch.ones(1, 80, 112, 3)
        axes = _DETECTOR_AXES
        max_pixels = int(method.max_pixels)
        more = {"threshold": f"{float(method.threshold):.3f}"}
    elif isinstance(method, RealtimeModel):
        network = _WithSigmoids(method.network.folded().cpu())
        examples = (torch.zeros(1, 80, 112, NUM_FEATURES),)
        axes = _AXES
        max_pixels = method.config.max_pixels or ForegroundDetection.max_pixels
    else:
        raise InputError(
            f"got a model of the method {model.experiment.method.name}, whose masks need more than one network pass: "
            "expected realtime, or a model of gwm train --experiment realtime or detector. Serve this one with MLflow"
        )
    if target.is_folder():
        raise InputError(f"{target.uri} is a folder: expected a file name, such as {(target / 'model.onnx').uri}")
    stream = io.BytesIO()
    with warnings.catch_warnings():
        # The tracing exporter is deprecated. Its successor takes ten times as long, and needs two more packages.
        warnings.simplefilter("ignore")
        torch.onnx.export(
            network.eval(),
            examples,
            stream,  # type: ignore[arg-type]
            dynamo=False,
            opset_version=_OPSET,
            input_names=[*axes][: len(examples)],
            output_names=[*axes][len(examples) :],
            dynamic_axes=axes,
        )
    graph = onnx.load_from_string(stream.getvalue())
    metadata = {
        "max_pixels": str(max_pixels),
        "weights_sha256": model.weights_sha256,
        "gwm_version": VERSION,
        **more,
    }
    onnx.helper.set_model_props(graph, metadata)
    target.write_bytes(graph.SerializeToString())
    return metadata
