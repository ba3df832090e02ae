"""The default training preset of each method."""

from __future__ import annotations

from typing import Literal, NamedTuple

from tasks.base.errors import WeightsError
from tasks.base.settings import Settings

AUTO = "auto"
"""In place of a preset's name: the flow chooses one."""


MethodName = Literal["gwm", "amd", "imas"]


class _Presets(NamedTuple):
    for_gpu: str | None
    on_dinov2: str
    without_features: str


_PRESETS = {
    "gwm": _Presets(None, "gwm", "gwm_unet_davis16"),
    "amd": _Presets("amd", "amd_dinov2", "amd_davis16"),
    "imas": _Presets("imas", "imas_dinov2", "imas_davis16"),
}


def default_preset(settings: Settings, method: MethodName = "gwm") -> str:
    """Return the preset of a method to train when the user names none.

    This is one on the DINOv2 weights, which are downloaded here. With ``GWM_FEATURES=none`` it is a small network from
    scratch, which is less accurate. AMD and IMAS get their paper's preset with a local GPU or ``GWM_DEVICE=cuda``.

    Raises:
        WeightsError: if the download fails. A fallback would decide the preset of all later retrainings.
    """
    from tasks.compute.devices import select_device  # torch takes seconds to import
    from tasks.weights.catalogue import DINOV2_WEIGHTS
    from tasks.weights.fetch import fetch_weights

    presets = _PRESETS[method]
    if presets.for_gpu and "cuda" in (select_device(settings), settings.device):
        return presets.for_gpu
    if settings.features == "none":
        return presets.without_features
    try:
        fetch_weights(DINOV2_WEIGHTS, cache=settings.weights_path)
    except WeightsError as error:
        raise WeightsError(f"{error}; or set GWM_FEATURES=none to train a far less accurate model") from error
    return presets.on_dinov2
