"""Optical flow of PWC-Net and of ARFlow, with the weights of their authors.

A frame's feature pyramid is computed once and shared by all its pairs. Both networks need sides that are multiples of
64, so frames are resized, and the flow is resized and rescaled back to the frame's resolution.

Tables map the layer names of released checkpoints to ours. A name that is in no table is kept, so our own checkpoints
pass unchanged and loading reports any unexpected key.
"""

from __future__ import annotations

import re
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
from model.optical_flow.pwc_networks import (
    CONTEXT_CHANNELS,
    DENSE_CHANNELS,
    OUTPUT_STRIDE,
    PYRAMID_STRIDE,
    PwcLite,
    PwcNet,
    enlarge_flow,
)
from model.weights import fit_state_dict, load_state_dict, sha256_of

_NUMERALS = ("One", "Two", "Thr", "Fou", "Fiv", "Six")  # of sniklaus/pytorch-pwc
_COARSE_TO_FINE = (6, 5, 4, 3, 2)  # both ports count levels by the logarithm of their stride
_LAST_CONTEXT_LAYER = len(CONTEXT_CHANNELS)


def convert_pwc_checkpoint(state: Mapping[str, Tensor]) -> dict[str, Tensor]:
    """Rename a checkpoint of NVlabs/PWC-Net or sniklaus/pytorch-pwc to ``PwcNet``'s state dict."""
    tables = _nvlabs_layers() | _sniklaus_layers()
    renamed = {}
    for name, tensor in state.items():
        plain = re.sub(r"\bmodule(?=[A-Z])", "net", name.removeprefix("module."))  # older files of the second port
        if not plain.startswith("deconv2."):  # upsamples the finest flow, which nothing reads
            renamed[_renamed(plain, tables)] = tensor
    return renamed


def convert_arflow_checkpoint(state: Mapping[str, Tensor]) -> dict[str, Tensor]:
    """Rename a checkpoint of lliuz/ARFlow to ``PwcLite``'s, or AMD's motion network to ``SegmentFlow``'s state dict."""
    table = _arflow_layers()
    return {_renamed(name.removeprefix("module."), table): tensor for name, tensor in state.items()}


def _renamed(name: str, table: Mapping[str, str]) -> str:
    layer, _, parameter = name.rpartition(".")
    return f"{table.get(layer, layer)}.{parameter}"


def _nvlabs_layers() -> dict[str, str]:
    names = {"dc_conv7": f"context.{_LAST_CONTEXT_LAYER}"}
    names |= {f"dc_conv{index + 1}.0": f"context.{index}.0" for index in range(_LAST_CONTEXT_LAYER)}
    for level in range(1, 7):
        letters = ("aa", "a", "b") if level == 6 else ("a", "aa", "b")
        names |= {f"conv{level}{letter}.0": f"pyramid.levels.{level - 1}.{i}.0" for i, letter in enumerate(letters)}
    for index, level in enumerate(_COARSE_TO_FINE):
        for i in range(len(DENSE_CHANNELS)):
            names[f"conv{level}_{i}.0"] = f"decoders.{index}.convolutions.{i}.0"
        names[f"predict_flow{level}"] = f"decoders.{index}.head"
        names[f"deconv{level}"] = f"flow_upsamplings.{index}"
        names[f"upfeat{level}"] = f"feature_upsamplings.{index}"
    return names


def _sniklaus_layers() -> dict[str, str]:
    names = {f"netRefiner.netMain.{2 * i}": f"context.{i}.0" for i in range(_LAST_CONTEXT_LAYER)}
    names[f"netRefiner.netMain.{2 * _LAST_CONTEXT_LAYER}"] = f"context.{_LAST_CONTEXT_LAYER}"
    for level, numeral in enumerate(_NUMERALS):
        names |= {f"netExtractor.net{numeral}.{2 * i}": f"pyramid.levels.{level}.{i}.0" for i in range(3)}
    for index, level in enumerate(_COARSE_TO_FINE):
        decoder = f"net{_NUMERALS[level - 1]}"
        for i in range(len(DENSE_CHANNELS)):
            names[f"{decoder}.net{_NUMERALS[i]}.0"] = f"decoders.{index}.convolutions.{i}.0"
        names[f"{decoder}.netSix.0"] = f"decoders.{index}.head"
        # that port counts an upsampling layer to the level that it feeds
        names[f"{decoder}.netUpflow"] = f"flow_upsamplings.{index - 1}"
        names[f"{decoder}.netUpfeat"] = f"feature_upsamplings.{index - 1}"
    return names


def _arflow_layers() -> dict[str, str]:
    names = {"flow_estimators.predict_flow.0": "head"}
    names |= {"flow_estimators.predict_flow1.0": "head.0.0", "flow_estimators.predict_flow2.0": "head.1"}  # AMD
    names[f"context_networks.convs.{_LAST_CONTEXT_LAYER}.0"] = f"context.{_LAST_CONTEXT_LAYER}"
    for i in range(_LAST_CONTEXT_LAYER):
        names[f"context_networks.convs.{i}.0"] = f"context.{i}.0"
    for level in range(6):
        for i in range(2):
            names[f"feature_pyramid_extractor.convs.{level}.{i}.0"] = f"matcher.pyramid.levels.{level}.{i}.0"
    for i in range(5):
        names[f"conv_1x1.{i}.0"] = f"matcher.reductions.{i}.0"
        names[f"flow_estimators.conv{i + 1}.0"] = f"matcher.estimator.convolutions.{i}.0"
    return names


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
