"""The real-time model (method ``realtime``): a ``ForegroundNetwork`` that segments a stream against its plate.

The bundled model ``realtime`` is one. Releases 0.4.0 and 0.5.0 fine-tuned it on a teacher's masks, and such students
still run. The preset ``realtime`` trains a detector.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, ClassVar, Literal

import torch
from jaxtyping import Num
from torch import Tensor

from model.errors import InputError
from model.methods.base import Method, MethodConfig, PredictorKind
from model.networks.foreground_network import ForegroundNetwork, InstanceNetwork
from model.types import FramePair, LossTerms, PairPart, Segmentation

NOT_TRAINABLE = "models of the method realtime can only segment: gwm train --experiment realtime trains a detector"


@dataclass(frozen=True, kw_only=True)
class StudentConfig(MethodConfig):
    """What a stored student of either network records."""

    num_segments: int = 2
    """Background and objects."""
    teacher: str = "default"
    """What computed its pseudo-labels: a preset of ``gwm segment``, or a model. ``default-sam2`` is not label-free."""
    max_pixels: int | None = None
    """Frames are resized to about this many pixels; None keeps the network's default."""

    @property
    def predictor(self) -> PredictorKind:
        """The network compares frames with a background plate."""
        return "student"


@dataclass(frozen=True, kw_only=True)
class RealtimeConfig(StudentConfig):
    """Settings of a real-time model."""

    name: Literal["realtime"] = "realtime"
    network: Literal["causal"] = "causal"
    """Tells its record from that of a ``FirstStudent``."""
    sees_faint: bool = False
    """Report only objects of which the network is sure, because in hazy footage specks and plants move too."""
    crowds: int | None = None
    """Pasted crowds per episode of its training. Without any, the model uses the bundled instance network."""

    @property
    def is_causal(self) -> bool:
        """The network sees past frames only."""
        return True


class InferenceOnly(Method):
    """A method that stored models need, and that no preset trains."""

    foreground: tuple[int, ...] = (1,)
    reads: ClassVar[tuple[PairPart, ...]] = ("image",)

    def prepare(self, pair: FramePair) -> dict[str, Tensor]:
        """Raise InputError."""
        raise InputError(NOT_TRAINABLE)

    def training_loss(self, batch: Mapping[str, Tensor], progress: float = 1.0) -> LossTerms:
        """Raise InputError."""
        raise InputError(NOT_TRAINABLE)


class RealtimeModel(InferenceOnly):
    """Stores a ``ForegroundNetwork`` as a model, with an ``InstanceNetwork`` if it was trained on crowds.

    The network's input depends on its own output for earlier frames, so ``model.video.realtime.Stream`` runs it.
    """

    def __init__(self, config: RealtimeConfig) -> None:
        super().__init__(config)
        self.config = config
        self.network = ForegroundNetwork()
        self.instances = InstanceNetwork(for_cameras=True) if config.crowds else None

    def segment(self, images: Num[Tensor, "b 3 H W"], flow: Num[Tensor, "b 2 Hf Wf"] | None = None) -> Segmentation:
        """Return only background: each image is the first frame of a stream, and so its own plate."""
        objects = torch.zeros_like(images[:, 0], dtype=torch.float32)
        return Segmentation(probabilities=torch.stack([1 - objects, objects], 1))


def upgraded_student(method: Mapping[str, Any]) -> Mapping[str, Any]:
    """Drop the training settings of a stored student, and give the first network its own name. Others are unchanged."""
    if method.get("name") != "realtime":
        return method
    removed = {
        "labelled_frames",
        "video_fraction",
        "episode_frames",
        "bundled_fraction",
        "crop_size",
        "context_dropout",
    }
    if method.get("network") != "causal":
        method = {**method, "name": "first_student"}
        removed |= {"network", "sees_faint", "crowds"}
    return {key: value for key, value in method.items() if key not in removed}
