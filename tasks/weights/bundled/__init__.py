"""Paths of the checkpoints that ship with the package. README.md in this folder describes how each is trained."""

from __future__ import annotations

from pathlib import Path

from tasks.storage.location import Location, location

MOTION_MODEL = Path(__file__).with_name("motion_model")
"""Model folder of the network that segments moving objects in optical flow."""

THINGS_MODEL = Path(__file__).with_name("things_model")
"""Model folder of the objectness head that the click network reads."""

GWM_MODEL = Path(__file__).with_name("gwm_model")
"""Model folder of the head on DINOv2 that the default pipeline runs, and that the default training starts from."""

OBJECT_FEATURES = Path(__file__).with_name("object_features.safetensors")
"""Linear projection from DINOv2 features to the embeddings that separate object instances."""

DETECTOR_NETWORK = Path(__file__).with_name("detector_network.safetensors")
"""U-Net that finds masks, centres and boxes against a static camera's plate, also as ``realtime``."""


FOLLOWING_NETWORK = Path(__file__).with_name("following_network.safetensors")
"""U-Net that finds masks against a plate that follows a moving camera."""

INSTANCE_NETWORK = Path(__file__).with_name("instance_network.safetensors")
"""Detector that tells the objects in that foreground apart."""

CLOSE_UP_NETWORK = Path(__file__).with_name("close_up_network.safetensors")
"""The same detector, trained further on large and near objects."""

MASK_REFINER = Path(__file__).with_name("mask_refiner.safetensors")
"""U-Net that aligns a coarse mask with the edges of its image."""

CLICK_NETWORK = Path(__file__).with_name("click_network.safetensors")
"""U-Net that turns a click on the review page into the region to correct."""


def model_location(path: str) -> Location:
    """Return the location of a model folder, redirecting the legacy paths of the bundled models.

    Scripts and stored results name ``tasks/tracking/motion_model`` and ``tasks/tracking/things_model``, relative or
    below any installation. Such a path means the bundled model, unless it holds a model of its own.
    """
    place = location(path)
    for bundled in (MOTION_MODEL, THINGS_MODEL):
        is_legacy = place.is_local and place.local_path.parts[-3:] == ("tasks", "tracking", bundled.name)
        if is_legacy and not (place / "model.json").exists():
            return location(str(bundled))
    return place
