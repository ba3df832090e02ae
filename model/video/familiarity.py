"""Tells whether footage resembles what a model of the default training has learned from.

A head that was trained under water has forgotten much about other subjects, so these get the default pipeline.
A detector has never seen them, and mistakes the plants and particles of a new camera for objects. So it is used on
the cameras that it was trained on, and on others of its field only if it has been shown to hold there.
"""

from __future__ import annotations

from collections.abc import Sequence

from jaxtyping import Float
from torch import Tensor

from model.masks.shapes import Image
from model.methods.base import Method
from model.methods.detector import Detector
from model.methods.known_scenery import thumbnail
from model.video.chunk import Networks
from model.video.masks import as_tensor
from model.video.tokens import segment_at

UNFAMILIAR = (
    "the footage resembles none that the model was trained on, so the default pipeline segmented it: "
    "add such footage to the model with gwm retrain"
)
NEW_CAMERA = (
    "the footage resembles none of the cameras that the detector was trained on, and it has not been shown to hold on "
    "others, so the default pipeline segmented it: add such footage to the model with gwm retrain"
)
UNTESTED = (
    "the camera is new to the detector, and DINOv2 is not available, so the pipeline without features segmented it: "
    "add such footage to the model with gwm retrain, or see gwm doctor about DINOv2"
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


def why_unsuited(images: Sequence[Image], detector: Detector, networks: Networks) -> str | None:
    """Return why a detector must not segment these frames of a scene; None if it may. Its cameras need no DINOv2."""
    if any(map(detector.scenery.shows, images)):
        return None
    if not detector.scenery.holds_on_new_cameras or detector.views.is_empty:
        return NEW_CAMERA
    default = networks.default()
    if (head := default.head() if default else None) is None:
        return UNTESTED
    return None if any(detector.views.resemble(view_of(image, head)) for image in images) else UNFAMILIAR


def view_of(image: Image, head: Method) -> Float[Tensor, "1 rows columns c"]:
    """Return the DINOv2 tokens of a frame's thumbnail."""
    small = thumbnail(image)
    found = segment_at(head, as_tensor(small)[None], (small.shape[0], small.shape[1]), None)
    assert found.features is not None
    return found.features.movedim(1, -1)
