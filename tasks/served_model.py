"""The pyfunc behind ``mlflow.pyfunc.load_model`` and ``mlflow models serve``. It reads no pickle.

Registered models name this module, so it must not be moved or renamed.
"""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Any

import numpy as np
import torch
from jaxtyping import Float
from numpy.typing import NDArray
from torch import Tensor

from model.video.pipelines import TrainedMethod
from tasks.errors import InputError
from tasks.prediction import build_predictor, preset_of_method
from tasks.registry import LoadedModel, load_model


class ServedModel:
    """Segments single images exactly as ``gwm segment IMAGE --model MODEL`` does, always on the CPU.

    A causal model finds nothing in a single image, so it takes the images of a request as one clip.
    """

    def __init__(self, loaded: LoadedModel) -> None:
        self.loaded = loaded
        self._predictor = build_predictor(preset_of_method(loaded.experiment.method), loaded, estimator=None)

    def predict(self, images: NDArray[np.uint8], params: Mapping[str, Any] | None = None) -> dict[str, NDArray[Any]]:
        """Segment RGB images, uint8 [n, H, W, 3]: independently, or for a causal model as consecutive frames.

        Returns ``masks``, bool [n, H, W], and the raw ``probabilities`` of the model's own network, float32
        [n, k, h, w]. ``params`` is part of MLflow's interface and is not used.
        """
        if not isinstance(images, np.ndarray) or images.dtype != np.uint8:
            raise InputError(f"predict({type(images).__name__}): expected a numpy array of uint8, RGB [n, H, W, 3]")
        if images.ndim != 4 or images.shape[-1] != 3 or not images.size:
            raise InputError(f"predict(images of shape {images.shape}): expected [n >= 1, H, W, 3]")
        is_clip = self._predictor.config.pipeline.is_causal
        masks, probabilities = zip(
            *(self._segment_clip(images) if is_clip else map(self._segment, images)), strict=True
        )
        return {"masks": np.stack(masks), "probabilities": torch.cat(probabilities).numpy()}

    def _segment_clip(self, frames: NDArray[np.uint8]) -> list[tuple[NDArray[np.bool_], Float[Tensor, "1 k h w"]]]:
        return [(each.mask, each.segments[None]) for each in self._predictor.predict(list(frames))]

    @torch.no_grad()
    def _network_output(self, image: NDArray[np.uint8]) -> Float[Tensor, "1 k h w"]:
        return self.loaded.method.segment(
            torch.from_numpy(image[None].copy()).permute(0, 3, 1, 2).float()
        ).probabilities

    def _segment(self, image: NDArray[np.uint8]) -> tuple[NDArray[np.bool_], Float[Tensor, "1 k h w"]]:
        outputs: list[Tensor] = []
        chunk = self._predictor.segment_chunk([image], on_batch=lambda _, found: outputs.append(found.probabilities))
        (prediction,) = self._predictor.render([chunk], [image])
        # Other pipelines run another network, or the model's own on another input.
        is_reusable = isinstance(self._predictor.config.pipeline, TrainedMethod)
        return prediction.mask, outputs[0] if is_reusable else self._network_output(image)


def _load_pyfunc(path: str) -> ServedModel:
    """Load the model folder below ``path``. MLflow calls this function by name."""
    folder = next(iter(sorted(Path(path).rglob("model.json"))), Path(path) / "model.json").parent
    return ServedModel(load_model(str(folder)))
