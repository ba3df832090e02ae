"""Tells whether footage resembles what a model of the default training has learned from.

A head that was trained under water has forgotten much about other subjects, so these get the default pipeline.
A detector has never seen them.
"""

from __future__ import annotations

from collections.abc import Sequence

from jaxtyping import Float
from torch import Tensor

from model.masks import Image
from model.methods import Method
from model.methods._internal import Detector, thumbnail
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


def is_another_field(images: Sequence[Image], detector: Detector, networks: Networks) -> bool:
    """Return whether a detector knows none of some frames. DINOv2 is loaded only if their camera is new."""
    if detector.views.is_empty or any(map(detector.scenery.shows, images)):
        return False
    default = networks.default()
    head = default.head() if default else None
    return head is not None and not any(detector.views.resemble(view_of(image, head)) for image in images)


def view_of(image: Image, head: Method) -> Float[Tensor, "1 rows columns c"]:
    """Return the DINOv2 tokens of a frame's thumbnail."""
    small = thumbnail(image)
    found = segment_at(head, as_tensor(small)[None], (small.shape[0], small.shape[1]), None)
    assert found.features is not None
    return found.features.movedim(1, -1)
