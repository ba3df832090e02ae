"""GWM, "Guess What Moves" (Choudhury et al., BMVC 2022): segmentation by anticipating motion.

A network splits a single image into K segments such that a parametric motion model explains the optical flow inside
each. Flow is needed in training only, and no labels are used.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from typing import Literal

import torch
from jaxtyping import Float, Num
from torch import Tensor, nn

from model.errors import InputError
from model.images import Normalisation, resize_flow, resize_image
from model.losses.flow_reconstruction import FoldedFlow, blended_loss, fold_flow, mixture_loss, unexplained_motion
from model.losses.motion_models import MotionModelName
from model.methods.base import FetchBackbone, Method, MethodConfig
from model.networks.dino_segmenter import DinoConfig, DinoSegmenter, FrozenTokens, mask_size
from model.networks.maskformer import MaskFormer, MaskFormerConfig
from model.networks.unet import UNet
from model.types import FramePair, LossTerms, Segmentation

MIN_SIDE = 16  # minimum image side: the U-Net downsamples four times


@dataclass(frozen=True, kw_only=True)
class GwmConfig(MethodConfig):
    """Settings of GWM. Defaults follow the paper unless a field says otherwise."""

    name: Literal["gwm"] = "gwm"
    network: Literal["unet", "maskformer", "dino"] = "unet"
    """unet: paper, Table 1, from scratch; maskformer: the paper's main model, sized by ``maskformer``; dino: a light
    decoder on cached tokens of a frozen ViT, sized by ``dino``, which is not in the paper."""
    num_segments: int = 4
    """K (paper, Table 2: 4 is best on DAVIS)."""
    base_channels: int = 64
    """Width of the U-Net at full resolution."""
    bilinear: bool = False
    """Bilinear instead of transposed upsampling in the U-Net."""
    maskformer: MaskFormerConfig = field(default_factory=MaskFormerConfig)
    """Backbone and head of the MaskFormer."""
    dino: DinoConfig = field(default_factory=DinoConfig)
    """Frozen backbone and decoder of the network ``dino``."""
    objective: Literal["mixture", "blended", "blended_then_mixture"] = "mixture"
    """mixture: the paper's Eq. 3. blended: the loss of the released code. blended_then_mixture: blended, which fits
    better but spreads an object over several segments, followed by mixture, which gathers it again."""
    mixture_share: float = 0.1
    """Fraction of the steps, at the end, in which blended_then_mixture uses the mixture loss."""
    motion_model: MotionModelName = "quadratic"
    image_size: tuple[int, int] = (128, 224)
    """Rows and columns of the network's input (section 4.1)."""
    flow_size: tuple[int, int] = (480, 854)
    """Rows and columns at which flow is compared (released code)."""
    flow_resize: Literal["nearest", "area"] = "nearest"
    """How stored flow is resized to flow_size: nearest as in the released code, or area for small sizes."""
    flow_clip_px: float = 20.0
    """Flow components are clipped to this many pixels at flow_size (released code; the paper is silent)."""
    flow_scaling: Literal["none", "residual"] = "none"
    """none: as published. residual: divide each sample's flow by the RMS residual of one global motion model, so that
    slow and fast clips weigh the same."""
    flow_scaling_floor_px: float = 0.1
    """Minimum divisor of ``flow_scaling``, in pixels at flow_size; smaller residuals are estimator noise."""
    loss_weight: float = 0.03
    """Multiplier of the loss (released code)."""

    def __post_init__(self) -> None:
        if self.num_segments < 2:
            raise InputError(f"num_segments={self.num_segments}: expected 2 or more, foreground and background")
        if self.base_channels < 1:
            raise InputError(f"base_channels={self.base_channels}: expected 1 or more")
        if min(self.image_size) < MIN_SIDE:
            raise InputError(
                f"image_size={self.image_size}: the U-Net halves four times, so {MIN_SIDE} rows and columns at least"
            )
        for name, given in (("maskformer", self.maskformer), ("dino", self.dino)):
            if self.network != name and given != type(given)():
                raise InputError(
                    f"{name}={given} has no effect on network={self.network!r}: expected network={name!r} with it"
                )
        if min(self.flow_size) < 8:
            raise InputError(f"flow_size={self.flow_size}: expected at least 8 rows and columns")
        if not 0 < self.mixture_share < 1:
            raise InputError(f"mixture_share={self.mixture_share}: expected a fraction of the steps between 0 and 1")
        for limit in ("flow_clip_px", "flow_scaling_floor_px"):
            if getattr(self, limit) <= 0:
                raise InputError(f"{limit}={getattr(self, limit)}: expected a positive number of pixels")

    @property
    def evaluates_at_full_size(self) -> bool:
        """True for a MaskFormer, as in the released evaluation. A U-Net fails far from its training resolution."""
        return self.network == "maskformer"

    @property
    def frozen_tokens(self) -> FrozenTokens | None:
        """One token per patch of ``image_size``."""
        return FrozenTokens.at(self.dino, self.image_size) if self.network == "dino" else None

    @property
    def max_training_frames(self) -> int | None:
        """``dino.num_frames`` if tokens are cached."""
        return self.dino.num_frames if self.network == "dino" else None

    def pinned(self, hash_of: Callable[[str], str]) -> GwmConfig:
        """Return these settings with the hash of the frozen backbone, if there is one."""
        return replace(self, dino=self.dino.pinned(hash_of)) if self.network == "dino" else self


class Gwm(Method):
    """GWM around one segmentation network."""

    def __init__(self, config: GwmConfig) -> None:
        super().__init__(config)
        self.config = config
        self.network = _build_network(config)
        self.has_stable_roles = config.network == "dino"
        self._mask_size = mask_size(config.image_size) if config.network == "dino" else config.image_size
        self._normalise = Normalisation()

    def prepare(self, pair: FramePair) -> dict[str, Tensor]:
        """Resize image and flow; for the mixture objective also fold the flow onto the network's grid.

        Returns ``image`` uint8 [3, h, w] and either ``flow`` [2, Hf, Wf] or ``products`` [2, p, h, w] with ``energy``;
        with both objectives ``flow`` only, which is then folded in the step. The network ``dino`` adds ``tokens``.
        The image is rounded to whole levels, at most half a level from the released code's.
        """
        config = self.config
        if isinstance(self.network, DinoSegmenter):
            sample = self.network.prepare(pair.image, config.image_size, pair.tokens)
        else:
            sample = {"image": resize_image(pair.image[None].float(), config.image_size)[0].round().to(torch.uint8)}
        flow = resize_flow(pair.flow, config.flow_size, config.flow_resize)
        flow = flow.nan_to_num(0.0).clamp(-config.flow_clip_px, config.flow_clip_px)
        if config.flow_scaling == "residual":
            flow = flow / unexplained_motion(flow[None], config.motion_model).clamp_min(config.flow_scaling_floor_px)
        if config.objective != "mixture":
            return {**sample, "flow": flow}
        folded = fold_flow(flow[None], self._mask_size, config.motion_model)
        return {**sample, "products": folded.products[0], "energy": folded.energy[0]}

    def training_loss(self, batch: Mapping[str, Tensor], progress: float = 1.0) -> LossTerms:
        """Return the weighted flow reconstruction loss; ``parts`` holds it unweighted, in px^2."""
        images = batch["image"].float()
        tokens = batch.get("tokens")
        logits, _ = self.network(self._normalise(images)) if tokens is None else self.network(images, tokens)
        with torch.autocast(logits.device.type, enabled=False):  # bf16 moments cost 8 to 200 % of the gradient
            loss = self._flow_reconstruction(logits.float(), batch, progress)
            return LossTerms(
                total=(self.config.loss_weight * loss).float(),
                parts={"flow_reconstruction": loss.detach().float()},
                images=images,
                masks=logits.float().softmax(1),
                tokens=tokens,
            )

    @torch.no_grad()
    def segment(self, images: Num[Tensor, "b 3 H W"], flow: Num[Tensor, "b 2 Hf Wf"] | None = None) -> Segmentation:
        """Split RGB images in 0..255 into K soft segments at ``image_size`` (``dino``: half of it); ignore ``flow``.

        The features are the U-Net decoder's last map, or the deepest map of the backbone.
        """
        return self.segment_at(images, self.config.image_size)

    @torch.no_grad()
    def segment_at(self, images: Num[Tensor, "b 3 H W"], size: tuple[int, int]) -> Segmentation:
        """Like ``segment``, with the input resized to ``size`` (rows, columns, at least 16 each)."""
        if min(size) < MIN_SIDE:
            raise InputError(f"size={size}: the network halves four times, so {MIN_SIDE} rows and columns at least")
        if isinstance(self.network, DinoSegmenter):
            return self.network.segment(images, size)
        logits, features = self.network(self._normalise(resize_image(images.float(), size)))
        return Segmentation(probabilities=logits.float().softmax(1), features=features.float())

    def attach_backbone(self, fetch: FetchBackbone) -> None:
        """Load the frozen backbone of the network ``dino``."""
        if isinstance(self.network, DinoSegmenter):
            self.network.attach_backbone(fetch(self.config.dino.features, self.config.dino.features_sha256, ()))

    def load_pretrained(self, fetch: FetchBackbone) -> None:
        """Load the backbone that ``maskformer.backbone_weights`` names; a U-Net starts from random weights.

        Raises InputError for a frozen backbone without weights, which would stay random.
        """
        wanted = self.config.maskformer
        if not isinstance(self.network, MaskFormer):
            return
        if wanted.backbone_weights is not None:
            # Architectures are recognised by their published width, which a narrowed network does not have.
            networks = (wanted.backbone,) if wanted.width_divisor == 1 else ()
            state = fetch(wanted.backbone_weights, wanted.backbone_sha256, networks)
            self.network.backbone.load_pretrained(state, wanted.backbone_weights)
        elif not wanted.train_backbone:
            raise InputError(
                "method.maskformer.backbone_weights is unset and train_backbone is false: the backbone would stay "
                "random. Name its weights, start from an initial model, or set train_backbone=true"
            )

    def rate_factors(self, backbone: float) -> Mapping[str, float]:
        """Give the pretrained backbone its own learning rate."""
        return {"network.backbone.": backbone}

    def _flow_reconstruction(
        self, logits: Float[Tensor, "b k h w"], batch: Mapping[str, Tensor], progress: float
    ) -> Float[Tensor, ""]:
        config = self.config
        in_last_phase = progress >= 1 - config.mixture_share
        if config.objective == "blended" or (config.objective == "blended_then_mixture" and not in_last_phase):
            return blended_loss(logits, batch["flow"], config.motion_model)
        if "products" in batch:
            folded = FoldedFlow(products=batch["products"], energy=batch["energy"], flow_size=config.flow_size)
        else:
            folded = fold_flow(batch["flow"], self._mask_size, config.motion_model)
        return mixture_loss(logits.softmax(1), folded, config.motion_model)


def _build_network(config: GwmConfig) -> nn.Module:
    if config.network == "unet":
        return UNet(num_segments=config.num_segments, base_channels=config.base_channels, bilinear=config.bilinear)
    if config.network == "dino":
        return DinoSegmenter(config.dino, config.num_segments)
    from model.networks.backbones import build_backbone  # timm takes seconds to import, and a U-Net does without

    return MaskFormer(
        backbone=build_backbone(config.maskformer), num_segments=config.num_segments, config=config.maskformer
    )
