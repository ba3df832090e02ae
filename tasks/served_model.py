"""The pyfunc behind ``mlflow.pyfunc.load_model`` and ``mlflow models serve``. It reads no pickle.

Registered models name this module, so it must not be moved or renamed.
"""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Any

import numpy as np
import torch
from numpy.typing import NDArray

from tasks.errors import InputError
from tasks.prediction import build_predictor, preset_of_method
from tasks.tracking import LoadedModel, load_model

_BATCH_SIZE = 8


class ServedModel:
    """Segments single images exactly as ``gwm segment IMAGE --model MODEL`` does."""

    def __init__(self, loaded: LoadedModel) -> None:
        self.loaded = loaded
        self._predictor = build_predictor(preset_of_method(loaded.experiment.method), loaded, estimator=None)

    def predict(self, images: NDArray[np.uint8], params: Mapping[str, Any] | None = None) -> dict[str, NDArray[Any]]:
        """Segment RGB images, uint8 [n, H, W, 3], independently of each other.

        Returns ``masks``, bool [n, H, W], and the raw ``probabilities`` of the model's own network, float32
        [n, k, h, w]. ``params`` is part of MLflow's interface and is not used.
        """
        if not isinstance(images, np.ndarray) or images.dtype != np.uint8:
            raise InputError(f"predict({type(images).__name__}): expected a numpy array of uint8, RGB [n, H, W, 3]")
        if images.ndim != 4 or images.shape[-1] != 3 or not images.size:
            raise InputError(f"predict(images of shape {images.shape}): expected [n >= 1, H, W, 3]")
        masks = [each.mask for image in images for each in self._predictor.predict([image])]
        with torch.no_grad():
            batches = torch.from_numpy(images.copy()).permute(0, 3, 1, 2).split(_BATCH_SIZE)
            probabilities = torch.cat([self.loaded.method.segment(batch.float()).probabilities for batch in batches])
        return {"masks": np.stack(masks), "probabilities": probabilities.numpy()}


def _load_pyfunc(path: str) -> ServedModel:
    """Load the model folder below ``path``. MLflow calls this function by name."""
    folder = next(iter(sorted(Path(path).rglob("model.json"))), Path(path) / "model.json").parent
    return ServedModel(load_model(str(folder)))
