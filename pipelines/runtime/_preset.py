"""The default training preset for this machine's hardware."""

from __future__ import annotations

from contextlib import suppress

from tasks.errors import WeightsError
from tasks.settings import Settings

AUTO = "auto"
"""In place of a preset's name: the flow chooses one."""


def default_preset(settings: Settings) -> str:
    """Return the preset to train when the user names none.

    With a GPU or a cluster this is the paper's U-Net. On a CPU, and with ``GWM_DEVICE=cpu`` also on a cluster, it is
    ``things``, which trains in minutes and needs the DINOv2 weights (downloaded here); without them it is a small
    U-Net, which takes most of an hour.
    """
    from tasks.compute import select_device  # torch takes seconds to import
    from tasks.weights import THINGS_FEATURES, fetch_weights

    if (settings.ray_address and settings.device != "cpu") or select_device(settings) == "cuda":
        return "gwm_unet"
    if settings.features == "auto":
        with suppress(WeightsError):
            fetch_weights(THINGS_FEATURES, cache=settings.weights_path)
            return "things"
    return "gwm_unet_davis16"
