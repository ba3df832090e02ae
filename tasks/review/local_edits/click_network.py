"""A small U-Net that predicts which pixels a click should change.

Its input is an ROI of the frame: the image, the editable pixels, the click position, each pixel's feature similarity
to the click, and the objectness prior. It was trained without labels, on masks from ``gwm segment`` with synthetic
errors (``recipes/click_network.py``).
"""

from __future__ import annotations

from functools import cache

import cv2
import torch
from jaxtyping import Bool, Float
from torch import Tensor
from torch.nn import functional as F

from model.masks.roi import Roi
from model.masks.shapes import Array, Pixel
from model.networks.unet import BlockUNet
from model.weights import load_state_dict
from tasks.weights.bundled import CLICK_NETWORK

_IN_CHANNELS = 8
_BASE_CHANNELS = 12
_CLICK_SIGMA = 10.0  # of the Gaussian that encodes the click, in pixels
_IMAGE_MEAN = 118.0
_IMAGE_STD = 60.0

CLICK_INPUT_SIZE = (128, 224)  # input height and width of the label-free click network


def build_network() -> BlockUNet:
    """Return the network with random weights."""
    return BlockUNet(base_channels=_BASE_CHANNELS, in_channels=_IN_CHANNELS)


@cache
def load_network() -> BlockUNet:
    """Return the network with the bundled weights."""
    network = build_network()
    network.load_state_dict({name: value.float() for name, value in load_state_dict(CLICK_NETWORK).items()})
    return network.eval()


def click_input(roi: Roi, frame: Array, interpolation: int = cv2.INTER_AREA) -> Array:
    """Return the ROI resized to ``CLICK_INPUT_SIZE``."""
    return cv2.resize(frame[roi.rows, roi.columns], CLICK_INPUT_SIZE[::-1], interpolation=interpolation)


def click_position(roi: Roi, point: Pixel) -> tuple[float, float]:
    """Return a point in the pixel coordinates of ``click_input``."""
    x, y = roi.normalise(point)
    return x * CLICK_INPUT_SIZE[1] - 0.5, y * CLICK_INPUT_SIZE[0] - 0.5


def network_inputs(
    image: Float[Tensor, "3 h w"],
    editable: Bool[Tensor, "h w"],
    point: tuple[float, float],
    features: Float[Tensor, "c r k"] | None,
    objectness: Float[Tensor, "r k"] | None,
    *,
    adds: bool,
) -> Float[Tensor, "8 h w"]:
    """Stack the input channels for an ROI of ``CLICK_INPUT_SIZE``.

    Args:
        image: RGB in 0..255.
        editable: The pixels that the click may change.
        point: The click position (x, y).
        features: Patch features of the ROI; None if the feature network is unavailable.
        objectness: Objectness of the same patches, or None.
        adds: Whether the click adds to a mask or removes from it.
    """
    x, y = point
    rows, columns = torch.arange(CLICK_INPUT_SIZE[0])[:, None], torch.arange(CLICK_INPUT_SIZE[1])[None]
    click = torch.exp(-((rows - y).square() + (columns - x).square()) / (2 * _CLICK_SIGMA**2))
    similarity = prior = torch.zeros(CLICK_INPUT_SIZE)
    if features is not None and objectness is not None:
        similarity = _upsample(_similarity(features, point))
        prior = _upsample(objectness) - 0.5
    sign = torch.full(CLICK_INPUT_SIZE, 1.0 if adds else -1.0)
    normalised = (image - _IMAGE_MEAN) / _IMAGE_STD
    return torch.cat([normalised, torch.stack([editable.float(), click, similarity, prior, sign])])


def _similarity(features: Float[Tensor, "c r k"], point: tuple[float, float]) -> Float[Tensor, "r k"]:
    """Return the cosine similarity between each patch and the clicked position, after centring the features."""
    centred = F.normalize(features - features.mean((1, 2), keepdim=True), dim=0)
    grid = torch.tensor([(at + 0.5) / size * 2 - 1 for at, size in zip(point, CLICK_INPUT_SIZE[::-1], strict=True)])
    clicked = F.grid_sample(centred[None], grid.view(1, 1, 1, 2).float(), padding_mode="border", align_corners=False)
    return torch.einsum("crk,c->rk", centred, F.normalize(clicked[0, :, 0, 0], dim=0))


def _upsample(patches: Float[Tensor, "r k"]) -> Float[Tensor, "h w"]:
    return F.interpolate(patches[None, None].float(), CLICK_INPUT_SIZE, mode="bilinear", align_corners=False)[0, 0]
