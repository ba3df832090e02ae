"""The objectness head (method ``things``): scores how likely each patch of a single image shows a movable object.

A small MLP on frozen self-supervised ViT features learns which patches moved in the training footage. It therefore
finds stationary people, animals and vehicles, and rejects smoke, water and leaves, which move only at times.

The head has no loss of its own: it trains on pseudo-labels from the motion network (``model/objective.py``). The ViT
is not stored with the model, only its name and hash (see ``attach_backbone``).
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from typing import ClassVar, Literal

import torch
from jaxtyping import Float, Num
from torch import Tensor, nn
from torch.nn import functional as F

from model.errors import InputError, WeightsError
from model.methods.base import FetchBackbone, Method, MethodConfig, PredictorKind
from model.networks.frozen_vit import PatchFeatures
from model.types import FramePair, LossTerms, PairPart, Segmentation

_SHAPE = (9, 16)  # aspect ratio that samples are resized to, so that they can be batched


@dataclass(frozen=True, kw_only=True)
class ThingsConfig(MethodConfig):
    """Settings of the backbone and the objectness head."""

    name: Literal["things"] = "things"
    num_segments: int = 2
    """Always 2: background and objects."""
    features: str = "dinov2-vit-s14"
    """Name, path or URI of any vision transformer's weights; ``gwm weights`` lists the names."""
    features_sha256: str | None = None
    """SHA-256 of that file; recorded when training starts, so that the model always loads the same backbone."""
    channels: int = 384
    """Feature dimension: 384 for a ViT-S, 768 for a ViT-B."""
    hidden_channels: int = 32
    dropout: float = 0.3
    num_cells: int = 576
    """Patches per frame in training; 576 are 18x32."""
    segment_cells: int | None = None
    """Patches per frame at inference; None uses ``num_cells``. More patches find smaller objects and take longer."""
    num_frames: int = 240
    """Number of evenly spaced training frames. Their features are computed once and kept in memory, not in the dataset:
    they take 0.4 s of a CPU core and 0.44 MB per frame, six times the stored frame, and hardly compress."""

    def __post_init__(self) -> None:
        if self.num_segments != 2:
            raise InputError(f"num_segments={self.num_segments}: expected 2, background and objects")
        if not 0 <= self.dropout < 1:
            raise InputError(f"dropout={self.dropout}: expected a probability below 1")
        for count in ("channels", "hidden_channels", "num_cells", "segment_cells", "num_frames"):
            if getattr(self, count) is not None and getattr(self, count) < 1:
                raise InputError(f"{count}={getattr(self, count)}: expected 1 or more")

    @property
    def predictor(self) -> PredictorKind:
        """The head replaces the bundled one in the default pipeline."""
        return "objectness"

    @property
    def max_training_frames(self) -> int:
        """See ``num_frames``."""
        return self.num_frames

    def pinned(self, hash_of: Callable[[str], str]) -> ThingsConfig:
        """Return these settings with the hash of the features."""
        return self if self.features_sha256 else replace(self, features_sha256=hash_of(self.features))


class ObjectnessHead(nn.Module):
    """An MLP from patch features to objectness logits."""

    def __init__(self, channels: int = 384, hidden_channels: int = 32, dropout: float = 0.3) -> None:
        super().__init__()
        self.layers = nn.Sequential(
            nn.LayerNorm(channels),
            nn.Dropout(dropout),
            nn.Linear(channels, hidden_channels),
            nn.GELU(),
            nn.Linear(hidden_channels, 1),
        )

    def forward(self, features: Float[Tensor, "b c h w"]) -> Float[Tensor, "b h w"]:
        """Return one logit per patch, independently of the other patches."""
        return self.layers(features.movedim(1, -1))[..., 0]


class Things(Method):
    """The objectness head with its frozen backbone."""

    reads: ClassVar[tuple[PairPart, ...]] = ("image",)
    foreground: tuple[int, ...] = (1,)
    has_own_loss: ClassVar[bool] = False

    def __init__(self, config: ThingsConfig) -> None:
        super().__init__(config)
        self.config = config
        self.head = ObjectnessHead(config.channels, config.hidden_channels, config.dropout)
        self._backbone: tuple[PatchFeatures, ...] = ()  # the tuple hides it from parameters() and state_dict()

    def attach_backbone(self, fetch: FetchBackbone) -> None:
        """Load the backbone. Raises WeightsError if it is unavailable or does not match the config."""
        config = self.config
        backbone = PatchFeatures.from_state(fetch(config.features, config.features_sha256, ()), config.features)
        if backbone.num_channels != config.channels:
            raise WeightsError(
                f"{config.features} has {backbone.num_channels} channels, the head expects {config.channels}: "
                f"set method.channels={backbone.num_channels}, or name other features"
            )
        self._backbone = (backbone,)

    def prepare(self, pair: FramePair) -> dict[str, Tensor]:
        """Return ``features`` [c, h, w] of the first frame in half precision, computed on the head's device."""
        features = self._features(pair.image[None], self.config.num_cells)
        size = self._backbone[0].grid(*_SHAPE, self.config.num_cells)
        return {"features": F.interpolate(features, size, mode="area")[0].half().cpu()}

    def training_loss(self, batch: Mapping[str, Tensor], progress: float = 1.0) -> LossTerms:
        """Return the masks with a zero loss; ``Objective`` adds the pseudo-label loss."""
        masks = self._masks(batch["features"].float())
        return LossTerms(total=0 * masks.sum(), masks=masks)

    @torch.no_grad()
    def segment(self, images: Num[Tensor, "b 3 H W"], flow: Num[Tensor, "b 2 Hf Wf"] | None = None) -> Segmentation:
        """Return the background (segment 0) and the objectness (segment 1); ``flow`` is ignored."""
        return self.segment_patches(images, self.config.segment_cells or self.config.num_cells)

    @torch.no_grad()
    def segment_patches(self, images: Num[Tensor, "b 3 H W"], num_cells: int) -> Segmentation:
        """Like ``segment``, with about this many patches."""
        features = self._features(images, num_cells)
        return Segmentation(probabilities=self._masks(features), features=features)

    def _masks(self, features: Float[Tensor, "b c h w"]) -> Float[Tensor, "b 2 h w"]:
        objectness = self.head(features).float().sigmoid()
        return torch.stack([1 - objectness, objectness], 1)

    def _features(self, images: Num[Tensor, "b 3 H W"], num_cells: int) -> Float[Tensor, "b c h w"]:
        if not self._backbone:
            raise WeightsError(f"the features {self.config.features} are not loaded: call attach_backbone first")
        device = next(self.head.parameters()).device
        backbone = self._backbone[0].to(device)
        return backbone(images.to(device), backbone.grid(images.shape[-2], images.shape[-1], num_cells))
