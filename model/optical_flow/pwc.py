"""Optical flow of PWC-Net and of ARFlow, with the weights of their authors.

A frame's feature pyramid is computed once and shared by all its pairs. Both networks need sides that are multiples of
64, so frames are resized, and the flow is resized and rescaled back to the frame's resolution.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import torch
from jaxtyping import Float, UInt8
from torch import Tensor
from torch.nn import functional as F

from model.errors import InputError
from model.optical_flow.pwc_checkpoints import convert_arflow_checkpoint, convert_pwc_checkpoint
from model.optical_flow.pwc_networks import OUTPUT_STRIDE, PYRAMID_STRIDE, PwcLite, PwcNet, enlarge_flow
from model.weights import fit_state_dict, load_state_dict, sha256_of

ARFLOW_SIZE = (384, 640)
"""Rows and columns that ARFlow's authors recommend for their KITTI models; for their Sintel models it is 448x1024."""


@dataclass(frozen=True, kw_only=True, eq=False)
class EncodedFrame:
    """A frame after ``encode``.

    levels: feature pyramid, coarse to fine, each (1, c, h, w). size: rows and columns of the frame.
    """

    levels: tuple[Tensor, ...]
    size: tuple[int, int]


class _PyramidEstimator(ABC):
    """Base class of both estimators: encodes frames, and estimates flow one pair at a time."""

    def __init__(self, name: str, network: PwcNet | PwcLite, weights_sha256: str | None, device: str | torch.device):
        self.name = name
        self.weights_sha256 = weights_sha256
        self.device = torch.device(device)
        self._network: Any = network.eval().requires_grad_(False).to(self.device)

    @torch.no_grad()
    def encode(self, frame: UInt8[Tensor, "3 H W"]) -> EncodedFrame:
        """Run the pyramid on an RGB frame in 0..255, resized as the authors do."""
        image = self._resized(frame[None].to(self.device, torch.float32) / 255)
        return EncodedFrame(levels=tuple(self._network.encode(image)), size=(frame.shape[-2], frame.shape[-1]))

    @torch.no_grad()
    def flow(self, pairs: Sequence[tuple[object, object]]) -> Float[Tensor, "n 2 H W"]:
        """Return displacements in pixels from the first to the second encoded frame of each pair, on the CPU."""
        return torch.cat([self._flow_of_pair(*_checked_pair(first, second)).cpu() for first, second in pairs])

    @abstractmethod
    def _resized(self, image: Float[Tensor, "1 3 H W"]) -> Float[Tensor, "1 3 h w"]:
        """Resize an image in 0..1 to an input size of the network."""

    @abstractmethod
    def _flow_of_pair(self, first: EncodedFrame, second: EncodedFrame) -> Float[Tensor, "1 2 H W"]:
        """Estimate the optical flow of one pair, px at the frames' own size."""


class PwcNetEstimator(_PyramidEstimator):
    """Optical flow by PWC-Net (Sun et al., CVPR 2018), trained on synthetic scenes with known flow."""

    def __init__(
        self,
        state: Mapping[str, Tensor],
        *,
        source: str = "state dict",
        weights_sha256: str | None = None,
        device: str | torch.device = "cpu",
    ) -> None:
        """Build the network from a state dict in the names of NVlabs/PWC-Net, sniklaus/pytorch-pwc or ours.

        ``source`` names the weights in error messages. Raises WeightsError if they belong to another network.
        """
        network = PwcNet()
        fit_state_dict(network, convert_pwc_checkpoint(state), source)
        super().__init__("pwc", network, weights_sha256, device)

    @classmethod
    def from_file(cls, path: Path, *, device: str | torch.device = "cpu") -> PwcNetEstimator:
        """Load weights written by ``torch.save`` or as ``.safetensors``."""
        return cls(load_state_dict(path), source=str(path), weights_sha256=sha256_of(path), device=device)

    def _resized(self, image: Float[Tensor, "1 3 H W"]) -> Float[Tensor, "1 3 h w"]:
        """Enlarge to the next multiples of 64; the network was trained on BGR (both ports)."""
        enlarged = [side + -side % PYRAMID_STRIDE for side in image.shape[-2:]]
        return F.interpolate(image.flip(1), enlarged, mode="bilinear", align_corners=False)

    def _flow_of_pair(self, first: EncodedFrame, second: EncodedFrame) -> Float[Tensor, "1 2 H W"]:
        return _resized_to_frame(self._network(first.levels, second.levels), first, align_corners=False)


class ArflowEstimator(_PyramidEstimator):
    """Optical flow by ARFlow's network for two frames (Liu et al., CVPR 2020), trained without labels."""

    def __init__(
        self,
        state: Mapping[str, Tensor],
        *,
        size: tuple[int, int] = ARFLOW_SIZE,
        source: str = "state dict",
        weights_sha256: str | None = None,
        device: str | torch.device = "cpu",
    ) -> None:
        """Build the network from a state dict in the names of lliuz/ARFlow or ours.

        ``size`` is the network's input size (rows, columns); ``source`` names the weights in error messages. Raises
        InputError unless both sides are multiples of 64, and WeightsError for weights of another network.
        """
        if min(size) < PYRAMID_STRIDE or any(side % PYRAMID_STRIDE for side in size):
            raise InputError(
                f"ArflowEstimator(size={size}): expected rows and columns in multiples of {PYRAMID_STRIDE}, "
                f"such as {ARFLOW_SIZE}"
            )
        network = PwcLite()
        fit_state_dict(network, convert_arflow_checkpoint(state), source)
        name = "arflow" if size == ARFLOW_SIZE else f"arflow-{size[0]}x{size[1]}"
        super().__init__(name, network, weights_sha256, device)
        self.size = size

    @classmethod
    def from_file(
        cls, path: Path, *, size: tuple[int, int] = ARFLOW_SIZE, device: str | torch.device = "cpu"
    ) -> ArflowEstimator:
        """Load weights written by ``torch.save`` or as ``.safetensors``."""
        state = load_state_dict(path)
        return cls(state, size=size, source=str(path), weights_sha256=sha256_of(path), device=device)

    def _resized(self, image: Float[Tensor, "1 3 H W"]) -> Float[Tensor, "1 3 h w"]:
        """Resize without keeping the aspect ratio, with antialiasing as in the authors' scikit-image call."""
        return F.interpolate(image, self.size, mode="bilinear", align_corners=False, antialias=True)

    def _flow_of_pair(self, first: EncodedFrame, second: EncodedFrame) -> Float[Tensor, "1 2 H W"]:
        finest = self._network(first.levels, second.levels)[-1]
        return _resized_to_frame(enlarge_flow(finest, OUTPUT_STRIDE), first, align_corners=True)


def _checked_pair(first: object, second: object) -> tuple[EncodedFrame, EncodedFrame]:
    if not isinstance(first, EncodedFrame) or not isinstance(second, EncodedFrame):
        raise InputError(f"got a pair of {type(first).__name__}, {type(second).__name__}: expected results of encode()")
    if first.size != second.size:
        raise InputError(f"got a pair of frames of {first.size} and {second.size}: expected frames of one size")
    return first, second


def _resized_to_frame(
    flow: Float[Tensor, "1 2 h w"], frame: EncodedFrame, *, align_corners: bool
) -> Float[Tensor, "1 2 H W"]:
    """Resize flow to the frame's resolution, and rescale it from the network's input pixels to the frame's."""
    height, width = frame.size
    network_height, network_width = (PYRAMID_STRIDE * side for side in frame.levels[0].shape[-2:])
    resized = F.interpolate(flow, frame.size, mode="bilinear", align_corners=align_corners)
    per_axis = resized.new_tensor([width / network_width, height / network_height])
    return resized * per_axis[:, None, None]
