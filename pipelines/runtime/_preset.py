"""The default training preset for this machine's hardware."""

from __future__ import annotations

from contextlib import suppress
from typing import Literal, NamedTuple

from tasks.errors import WeightsError
from tasks.settings import Settings

AUTO = "auto"
"""In place of a preset's name: the flow chooses one."""


MethodName = Literal["gwm", "amd", "imas"]


class _Presets(NamedTuple):
    for_gpu: str
    for_cpu: str
    without_features: str


_PRESETS = {
    "gwm": _Presets("gwm_unet", "things", "gwm_unet_davis16"),
    "amd": _Presets("amd", "amd_dinov2", "amd_davis16"),
    "imas": _Presets("imas", "imas_dinov2", "imas_davis16"),
}


def default_preset(settings: Settings, method: MethodName = "gwm") -> str:
    """Return the preset of a method to train when the user names none.

    With a GPU or a cluster this is the paper's. On a CPU, and with ``GWM_DEVICE=cpu`` also on a cluster, it is one that
    trains in minutes on the DINOv2 weights (downloaded here); without them it is a small network from scratch, which
    takes longer and is less accurate.
    """
    from tasks.compute import select_device  # torch takes seconds to import
    from tasks.weights import THINGS_FEATURES, fetch_weights

    presets = _PRESETS[method]
    if (settings.ray_address and settings.device != "cpu") or select_device(settings) == "cuda":
        return presets.for_gpu
    if settings.features == "auto":
        with suppress(WeightsError):
            fetch_weights(THINGS_FEATURES, cache=settings.weights_path)
            return presets.for_cpu
    return presets.without_features
