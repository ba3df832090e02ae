"""GWM as a cue of the default pipeline: the method of the default training.

The network and its loss are GWM's, on a frozen DINOv2. Pseudo-labels make the last segment the foreground, and leave
the others free to explain the background's motion. ``model/video/cues/trained.py`` applies the model.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import ClassVar, Literal

import torch
from jaxtyping import Float, Num
from torch import Tensor, nn
from torch.nn import functional as F

from model.errors import InputError
from model.methods.base import PredictorKind, TrainingViews
from model.methods.gwm import Gwm, GwmConfig
from model.networks.dino_segmenter import DinoSegmenter, FrozenTokens
from model.types import LossTerms, Segmentation


class AnchoredLinear(nn.Linear):
    """A layer that weight decay pulls back to its initial weights instead of to zero (L2-SP, Li et al., 2018).

    ``weight`` and ``bias`` are frozen. Training changes a correction, which starts at zero.
    """

    optional_state: ClassVar[tuple[str, ...]] = ("weight_change", "bias_change")

    def __init__(self, anchor: nn.Linear) -> None:
        super().__init__(anchor.in_features, anchor.out_features)
        self.load_state_dict(anchor.state_dict())
        self.requires_grad_(False)
        self.weight_change = nn.Parameter(torch.zeros_like(self.weight))
        self.bias_change = nn.Parameter(torch.zeros_like(self.bias))

    def forward(self, input: Float[Tensor, "*b c"]) -> Float[Tensor, "*b k"]:
        """Apply the corrected weights."""
        return F.linear(input, self.weight + self.weight_change, self.bias + self.bias_change)


@dataclass(frozen=True, kw_only=True)
class GwmCueConfig(GwmConfig):
    """Settings of GWM, of which ``image_size`` only sets the grid on which training samples are batched."""

    name: Literal["gwm_cue"] = "gwm_cue"  # type: ignore[assignment]
    network: Literal["dino"] = "dino"
    num_patches: int = 480
    """Patches that the backbone spends on a frame or a crop, whatever its aspect ratio."""
    starts_from_bundled: bool = True
    """Start from the bundled head, if it has the same backbone and decoder."""
    learns_from_footage: bool = False
    """Also learn from what moves or is quiet outside the teacher's masks, and stay close to the initial head where the
    footage says nothing. Without it a head only copies its teacher, as the bundled one does."""

    def __post_init__(self) -> None:
        super().__post_init__()
        if self.num_patches < 4:
            raise InputError(f"num_patches={self.num_patches}: expected 4 or more")

    @property
    def predictor(self) -> PredictorKind:
        """A cue of the default pipeline."""
        return "cue"

    @property
    def frozen_tokens(self) -> FrozenTokens:
        """``num_patches`` tokens of the backbone."""
        return FrozenTokens(self.dino, self.num_patches)


class GwmCue(Gwm):
    """GWM whose last segment is the foreground."""

    def __init__(self, config: GwmCueConfig) -> None:
        super().__init__(config)
        self.foreground = (config.num_segments - 1,)
        self._tokens = config.frozen_tokens
        if config.learns_from_footage and config.starts_from_bundled and config.dino.decoder != "convolutional":
            assert isinstance(self.network, DinoSegmenter)
            self.network.requires_grad_(False)  # only the linear layer adapts
            self.network.embed = AnchoredLinear(self.network.embed)
            self._views = TrainingViews(config.dino.channels)

    def training_loss(self, batch: Mapping[str, Tensor], progress: float = 1.0) -> LossTerms:
        """Return GWM's loss. A model that adapts the bundled head also records what its samples look like."""
        if self._views is not None:
            self._views.add(batch["tokens"])
        return super().training_loss(batch, progress)

    def segment(self, images: Num[Tensor, "b 3 H W"], flow: Num[Tensor, "b 2 Hf Wf"] | None = None) -> Segmentation:
        """Segment images at their own aspect ratio; ``flow`` is ignored."""
        return self.segment_at(images, self._tokens.input_size(images.shape[-2], images.shape[-1]))
