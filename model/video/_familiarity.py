"""Tells whether footage resembles what a model of the default training has learned from.

A head that was trained under water has forgotten much about other subjects, so these get the default pipeline.
"""

from __future__ import annotations

from collections.abc import Sequence

from model.masks import Image
from model.video._chunk import Networks
from model.video._masks import as_tensor
from model.video._tokens import segment_at

UNFAMILIAR = (
    "the footage resembles none that the model was trained on, so the default pipeline segmented it: "
    "add such footage to the model with gwm retrain"
)


def is_unfamiliar(images: Sequence[Image], networks: Networks) -> bool:
    """Return whether the user's model knows neither the middle, the first nor the last frame."""
    model = networks.cue
    if model is None or model._views is None or model._views.is_empty:
        return False
    assert model.frozen_tokens
    for frame in dict.fromkeys((len(images) // 2, 0, len(images) - 1)):
        image = images[frame]
        size = model.frozen_tokens.input_size(*image.shape[:2])
        found = segment_at(model, as_tensor(image)[None], size, networks.cache)
        assert found.features is not None
        if model._views.resemble(found.features.movedim(1, -1)):
            return False
    return True
