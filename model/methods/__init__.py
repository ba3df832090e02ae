"""The methods that can be trained. A new one is one line in ``METHODS``, one file beside this one and one preset."""

from __future__ import annotations

from collections.abc import Callable

from model.methods.amd import Amd, AmdConfig
from model.methods.base import Method, MethodConfig
from model.methods.detector import Detector, DetectorConfig
from model.methods.first_student import FirstStudent, FirstStudentConfig
from model.methods.gwm import Gwm, GwmConfig
from model.methods.gwm_cue import GwmCue, GwmCueConfig
from model.methods.imas import Imas, ImasConfig
from model.methods.motion import Motion, MotionConfig
from model.methods.on_dino import AmdDino, AmdDinoConfig, ImasDino, ImasDinoConfig
from model.methods.realtime import RealtimeConfig, RealtimeModel
from model.methods.things import Things, ThingsConfig

METHODS: dict[str, tuple[type[MethodConfig], Callable[..., Method]]] = {
    "gwm": (GwmConfig, Gwm),
    "amd": (AmdConfig, Amd),
    "amd_dino": (AmdDinoConfig, AmdDino),
    "imas": (ImasConfig, Imas),
    "imas_dino": (ImasDinoConfig, ImasDino),
    "motion_network": (MotionConfig, Motion),
    "gwm_cue": (GwmCueConfig, GwmCue),
    "things": (ThingsConfig, Things),
    "realtime": (RealtimeConfig, RealtimeModel),
    "first_student": (FirstStudentConfig, FirstStudent),
    "detector": (DetectorConfig, Detector),
}
"""Config class and network class of each method, by name. The first is the default."""


def build_method(config: MethodConfig) -> Method:
    """Build the method that ``config`` describes, with random weights."""
    return METHODS[config.name][1](config)
