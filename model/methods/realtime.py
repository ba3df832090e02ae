"""The real-time student (method ``realtime``): ``ForegroundNetwork``, fine-tuned on the default pipeline's masks.

The bundled model ``realtime`` is such a student before fine-tuning. A student can surpass its teacher because the
teacher's errors vary from frame to frame, whereas the scene stays the same.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import ClassVar, Literal

import torch
from jaxtyping import Num
from torch import Tensor

from model.errors import InputError
from model.methods._frozen_statistics import freeze_statistics
from model.methods.base import Method, MethodConfig, PredictorKind
from model.networks.foreground_network import ForegroundNetwork
from model.networks.instance_network import InstanceNetwork
from model.types import FramePair, LossTerms, PairPart, Segmentation

_MAX_CROWDS = 256
_RATE_FACTORS = {"network.": 0.3, "instances.": 6.0}
_NO_PAIRS = "a realtime model learns from runs of frames, not from frame pairs: use gwm train --experiment realtime"


@dataclass(frozen=True, kw_only=True)
class StudentConfig(MethodConfig):
    """Settings of the student and of its pseudo-labels."""

    name: Literal["realtime"] = "realtime"
    num_segments: int = 2
    """Always 2: background and objects."""
    network: Literal["causal", "legacy"] = "legacy"
    """``causal`` is ``ForegroundNetwork``. The records of earlier releases lack this key, and mean ``legacy``."""
    teacher: str = "default"
    """What computes the pseudo-labels: a preset of ``gwm segment``, or a model of the default training, such as
    ``models:/birds@champion``. ``default-sam2`` is not label-free."""
    labelled_frames: int = 2400
    """Size of the sample of the dataset that gets pseudo-labels."""
    max_pixels: int | None = None
    """Frames are resized to about this many pixels, in training and afterwards; None keeps the network's default."""
    sees_faint: bool = False
    """Report only objects of which the network is sure, because specks and plants move too. The commands set this for
    a first model if most of the footage is hazy."""
    video_fraction: float = 0.6
    """Fraction of the episodes that play a pseudo-labelled video. The others are rendered scenes with exact masks."""
    episode_frames: int = 6
    """Consecutive frames of an episode that contribute to the loss."""
    crowds: int | None = None
    """Pasted crowds per episode, on which the instance network learns the cameras' objects. With 0, or None as in the
    records of earlier releases, the model uses the bundled one."""
    bundled_fraction: float | None = None
    """After the last step, the instance network moves back to the bundled weights by this fraction (WiSE-FT, Wortsman
    et al., 2022). It then splits fewer objects of a shape that its cut-outs lacked. None is 0."""
    crop_size: tuple[int, int] = (128, 160)
    """Legacy network only: rows and columns of the training crops."""
    context_dropout: float = 0.05
    """Legacy network only: how often a crop loses its plate and its frame differences."""

    def __post_init__(self) -> None:
        if self.num_segments != 2:
            raise InputError(f"num_segments={self.num_segments}: expected 2, background and objects")
        is_too_coarse = self.max_pixels is not None and self.max_pixels < 32 * 32
        if self.labelled_frames < 1 or is_too_coarse or min(self.crop_size) < 64:
            raise InputError(
                f"labelled_frames={self.labelled_frames}, max_pixels={self.max_pixels}, crop_size={self.crop_size}: "
                "expected at least 1 frame, 1024 pixels and crops of 64 x 64"
            )
        if not 1 <= self.episode_frames <= 12:
            raise InputError(f"episode_frames={self.episode_frames}: expected 1 to 12, which the shortest scene has")
        if not 0 <= (self.crowds or 0) <= _MAX_CROWDS:
            raise InputError(f"crowds={self.crowds}: expected 0 to {_MAX_CROWDS} per episode")
        for name in ("video_fraction", "context_dropout", "bundled_fraction"):
            if not 0 <= (getattr(self, name) or 0) <= 1:
                raise InputError(f"{name}={getattr(self, name)}: expected a probability from 0 to 1")

    @property
    def predictor(self) -> PredictorKind:
        """The network compares frames with a background plate."""
        return "student"

    @property
    def is_causal(self) -> bool:
        """Whether the network is ``ForegroundNetwork``."""
        return self.network == "causal"


class Student(Method):
    """Stores a ``ForegroundNetwork`` as a model, with an ``InstanceNetwork`` if it was trained on crowds.

    The network's input depends on its own output for earlier frames. So ``model.video.Stream`` runs it, and
    ``tasks.training.data.FineTuning`` supplies its samples and its loss.
    """

    foreground: tuple[int, ...] = (1,)
    has_own_loss: ClassVar[bool] = False
    reads: ClassVar[tuple[PairPart, ...]] = ("image",)

    def __init__(self, config: StudentConfig) -> None:
        super().__init__(config)
        self.config = config
        self.network = ForegroundNetwork()
        self.instances = InstanceNetwork(for_cameras=True) if config.crowds else None

    def rate_factors(self, backbone: float) -> Mapping[str, float]:
        """Favour the instance network, which has more to learn, and exact labels."""
        return _RATE_FACTORS if self.instances else {}

    def train(self, mode: bool = True) -> Student:
        """Keep the statistics of the batch normalisations frozen: a few episodes of a few cameras would skew them."""
        super().train(mode)
        freeze_statistics(self)
        return self

    def prepare(self, pair: FramePair) -> dict[str, Tensor]:
        """Raise InputError."""
        raise InputError(_NO_PAIRS)

    def training_loss(self, batch: Mapping[str, Tensor], progress: float = 1.0) -> LossTerms:
        """Raise InputError."""
        raise InputError(_NO_PAIRS)

    def segment(self, images: Num[Tensor, "b 3 H W"], flow: Num[Tensor, "b 2 Hf Wf"] | None = None) -> Segmentation:
        """Return only background: each image is the first frame of a stream, and so its own plate."""
        objects = torch.zeros_like(images[:, 0], dtype=torch.float32)
        return Segmentation(probabilities=torch.stack([1 - objects, objects], 1))
