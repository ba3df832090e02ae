"""The motion network: a U-Net that segments independently moving objects from optical flow alone.

Its input has no appearance, so training on rendered scenes with exact masks transfers to real footage without human
labels. The idea follows Motion Grouping (Yang et al., ICCV 2021) and OCLR (Xie et al., NeurIPS 2022); the input
encoding and the network differ. Each flow field gives one mask; callers average the masks of several frame gaps.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import ClassVar, Literal

import torch
from jaxtyping import Bool, Float, Num
from torch import Tensor
from torch.nn import functional as F

from model.errors import InputError
from model.foreground.saliency import global_motion
from model.images import resize_flow, similar_size
from model.methods.base import Method, MethodConfig, PredictorKind
from model.networks.unet import BlockUNet
from model.segments import soft_iou
from model.types import FramePair, LossTerms, PairPart, Segmentation

NUM_CHANNELS = 8
NOISE_PX = 0.05
"""Motion below this is the estimator's noise: DIS errs by about 0.1 px at twice the network's resolution."""

_FIT_SHRINK = 4  # the camera's motion is smooth, so averages of 4x4 vectors fit it as well, 16 times as fast
_PERCENTILE = 0.95  # flow is normalised by this percentile of its magnitude
_MAX_NORMALISED = 4.0  # normalised flow is clipped to this
_NUM_REWEIGHTINGS = 6
_SALIENCY_WEIGHT = 0.4
"""Weight of plain motion saliency in the masks; its errors differ from the network's. Below 0.5, so that saliency alone
never makes a pixel foreground."""

_PARALLAX_CAP = 0.85
"""Maximum probability where parallax could explain the flow: enough for a mask, too low to count as proof of motion.
Lower values lose objects that move in the same direction as the background."""

_MIN_CAMERA_MOTION = 0.5  # pixels per frame; below it the direction of the camera's motion is noise

_VOTES_OF_NOISE = 0.01
_VOTES_OF_LENGTH = 1.0
"""Squared normalised magnitude above which vectors weigh the same in the epipole fit; shorter ones weigh less. The
network was trained with the first value, at which thousands of noisy vectors outweigh a few long ones."""
_SALIENT = 1.15  # times the 95th percentile: counts as fully salient
_MIN_SIDE = 32  # the U-Net downsamples five times


@dataclass(frozen=True, kw_only=True)
class MotionConfig(MethodConfig):
    """Settings of the motion network."""

    name: Literal["motion_network"] = "motion_network"
    num_segments: int = 2
    """Always 2: background and moving objects."""
    image_size: tuple[int, int] = (128, 224)
    """Rows and columns of the input in training. At inference, other aspect ratios get as many pixels."""
    base_channels: int = 16
    """Width of the U-Net at full resolution."""

    def __post_init__(self) -> None:
        if self.num_segments != 2:
            raise InputError(f"num_segments={self.num_segments}: the motion network has 2, background and foreground")
        if min(self.image_size) < _MIN_SIDE:
            raise InputError(f"image_size={self.image_size}: expected {_MIN_SIDE} rows and columns at least")

    @property
    def predictor(self) -> PredictorKind:
        """The network's input is optical flow."""
        return "motion"


class Motion(Method):
    """The motion network."""

    reads: ClassVar[tuple[PairPart, ...]] = ("flow", "mask")
    foreground: tuple[int, ...] = (1,)

    def __init__(self, config: MotionConfig) -> None:
        super().__init__(config)
        self.config = config
        self.network = BlockUNet(base_channels=config.base_channels, in_channels=NUM_CHANNELS)

    def prepare(self, pair: FramePair) -> dict[str, Tensor]:
        """Return ``flow`` [2, h, w] in half precision and ``mask`` [h, w], the moving fraction of each pixel."""
        size = self.config.image_size
        mask = F.interpolate(pair.mask[None, None].float(), size=size, mode="area")[0, 0]
        return {"flow": resize_flow(pair.flow, size, "area").half(), "mask": mask}

    def training_loss(self, batch: Mapping[str, Tensor], progress: float = 1.0) -> LossTerms:
        """Return the cross entropy of the masks plus half of one minus their soft IoU."""
        with torch.no_grad(), torch.autocast(batch["flow"].device.type, enabled=False):
            motion = describe_motion(batch["flow"].float())
        logits = self._logits(motion)
        mask = batch["mask"]
        entropy = F.binary_cross_entropy_with_logits(logits, mask)
        iou = soft_iou(logits.sigmoid(), mask)
        return LossTerms(
            total=entropy + 0.5 * (1 - iou).mean(),
            parts={"cross_entropy": entropy.detach(), "soft_iou": iou.mean().detach()},
        )

    @torch.no_grad()
    def segment(self, images: Num[Tensor, "b 3 H W"], flow: Num[Tensor, "b 2 Hf Wf"] | None = None) -> Segmentation:
        """Return the background (segment 0) and moving objects (segment 1). Without flow, all is background."""
        size = similar_size(images.shape[-2], images.shape[-1], self.config.image_size)
        if flow is None:
            moves = torch.zeros(len(images), *size, device=images.device)
        else:
            reduced = torch.stack([resize_flow(field, size, "area") for field in flow.float()])
            motion = describe_motion(reduced).contiguous(memory_format=torch.channels_last)
            moves = (1 - _SALIENCY_WEIGHT) * self._logits(motion).sigmoid() + _SALIENCY_WEIGHT * _saliency(motion)
            moves = torch.where(_may_be_parallax(reduced, motion, moves), moves.clamp_max(_PARALLAX_CAP), moves)
        return Segmentation(probabilities=torch.stack([1 - moves, moves], 1))

    def _logits(self, motion: Float[Tensor, "b 8 h w"]) -> Float[Tensor, "b h w"]:
        return self.network(motion)[0][:, 0].float()


def _saliency(motion: Float[Tensor, "n 8 h w"]) -> Float[Tensor, "n h w"]:
    """Return in 0..1 how far each pixel departs from the camera's motion, from what ``describe_motion`` returned."""
    return torch.sigmoid(8 * ((motion[:, 2] / _SALIENT).clamp_max(1) - 0.5))


def _may_be_parallax(
    flow: Float[Tensor, "n 2 h w"], motion: Float[Tensor, "n 8 h w"], moves: Float[Tensor, "n h w"]
) -> Bool[Tensor, "n h w"]:
    """Return where the flow fits a near, stationary object and a moving camera: like the background's, but faster.

    An object that the camera follows has slower flow than the background instead.
    """
    still = (moves < 0.5)[:, None]
    scene = (flow * still).sum((2, 3), keepdim=True) / still.sum((2, 3), keepdim=True).clamp_min(1)
    travel = scene.square().sum(1, keepdim=True).sqrt()
    along = (motion[:, :2] * scene / travel.clamp_min(NOISE_PX)).sum(1)
    length = motion[:, 2]
    off_line = distance_from_parallax(motion[:, :2], _VOTES_OF_LENGTH)
    return (travel[:, 0] > _MIN_CAMERA_MOTION) & (along > 0.8 * length) & (off_line < 0.25 * length)


def describe_motion(flow: Float[Tensor, "n 2 h w"]) -> Float[Tensor, "n 8 h w"]:
    """Encode optical flow in pixels as the network's eight input channels.

    ========  =====================================================================================================
    0, 1      residual flow after the camera's motion (a robust quadratic fit), divided by its 95th percentile
    2         magnitude of that residual
    3         its component that parallax can not explain, on the same scale
    4, 5      flow minus its mean, divided by its 95th percentile
    6, 7      logarithms of both percentiles, without which noise would look like motion
    ========  =====================================================================================================
    """
    flow = flow.nan_to_num(0.0, 0.0, 0.0)
    own = flow - global_motion(flow, shrink=_FIT_SHRINK)
    whole = flow - flow.mean((2, 3), keepdim=True)
    own_scale, whole_scale = (_scale(field) for field in (own, whole))
    own = own / own_scale
    parts = [
        own,
        own.square().sum(1, keepdim=True).sqrt(),
        distance_from_parallax(own)[:, None],
        whole / whole_scale,
    ]
    logs = [scale.log().expand(-1, 1, *flow.shape[-2:]) for scale in (own_scale, whole_scale)]
    return torch.cat([*(part.clamp(-_MAX_NORMALISED, _MAX_NORMALISED) for part in parts), *logs], 1)


def distance_from_parallax(
    residual: Float[Tensor, "n 2 h w"], votes: float = _VOTES_OF_NOISE
) -> Float[Tensor, "n h w"]:
    """Return the part of each vector that parallax can not explain, in the vectors' unit.

    With a translating camera, stationary points off the dominant depth have residual flow along lines through the
    epipole e (homogeneous; at infinity for sideways motion). So the residual r at a point x satisfies e . (x x r) = 0.
    A robust fit finds e, and flow that leaves its epipolar line is independent motion.
    """
    small = F.avg_pool2d(residual, _FIT_SHRINK)
    triple, gradients = _epipolar_terms(small)
    square = small.square().sum(1).flatten(1)
    weights = 1 / (square + votes)
    epipole = _fit_epipole(triple, gradients, weights)
    for _ in range(_NUM_REWEIGHTINGS):
        left = _squared_distance(triple, gradients, epipole)
        scale = left.median(dim=1, keepdim=True).values.clamp_min(1e-4)
        epipole = _fit_epipole(triple, gradients, (scale / (scale + left)).square() / (square + votes))
    full = _squared_distance(*_epipolar_terms(residual), epipole)
    return full.sqrt().unflatten(1, tuple(residual.shape[-2:]))


def _epipolar_terms(residual: Float[Tensor, "n 2 h w"]) -> tuple[Float[Tensor, "n m 3"], Float[Tensor, "2 m 3"]]:
    """Return x x r at every point, and its derivatives along both components of r; points are centred."""
    height, width = residual.shape[-2:]
    y = (torch.arange(height, device=residual.device) + 0.5 - height / 2) / (width / 2)
    x = (torch.arange(width, device=residual.device) + 0.5 - width / 2) / (width / 2)
    y, x = (grid.flatten() for grid in torch.meshgrid(y, x, indexing="ij"))
    zero = torch.zeros_like(x)
    one = torch.ones_like(x)
    u, v = residual.flatten(2).unbind(1)
    gradients = torch.stack([zero, one, -y, -one, zero, x]).view(2, 3, -1)
    return torch.stack([-v, u, x * v - y * u], 1).mT, gradients.mT  # the long axis is contiguous, for speed


def _fit_epipole(
    triple: Float[Tensor, "n m 3"], gradients: Float[Tensor, "2 m 3"], weights: Float[Tensor, "n m"]
) -> Float[Tensor, "n 3"]:
    """Minimise the weighted squares of e . triple relative to those of its gradient (Taubin's distance)."""
    cost = ((triple.mT * weights[:, None]) @ triple).double()
    norm = ((gradients.mT * weights[:, None, None]) @ gradients).sum(1).double()
    identity = torch.eye(3, dtype=torch.float64, device=norm.device)
    factor = torch.linalg.cholesky(norm + 1e-9 * norm.diagonal(dim1=1, dim2=2).sum(1)[:, None, None] * identity)
    half = torch.linalg.solve_triangular(factor, cost, upper=False)
    whitened = torch.linalg.solve_triangular(factor, half.mT, upper=False)
    smallest = torch.linalg.eigh((whitened + whitened.mT) / 2).eigenvectors[..., :1]
    return torch.linalg.solve_triangular(factor.mT, smallest, upper=True)[..., 0].float()


def _squared_distance(
    triple: Float[Tensor, "n m 3"], gradients: Float[Tensor, "2 m 3"], epipole: Float[Tensor, "n 3"]
) -> Float[Tensor, "n m"]:
    steepness = (epipole @ gradients.mT).square().sum(0)
    return (epipole[:, None] @ triple.mT)[:, 0].square() / steepness.clamp_min(1e-12)


def _scale(field: Float[Tensor, "n 2 h w"]) -> Float[Tensor, "n 1 1 1"]:
    """Return the 95th percentile of the vectors' lengths, at least the noise."""
    lengths = F.avg_pool2d(field, 2).square().sum(1).sqrt().flatten(1)
    return lengths.quantile(_PERCENTILE, dim=1).clamp_min(NOISE_PX)[:, None, None, None]
