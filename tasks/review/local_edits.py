"""Turns a click into a region with label-free networks. Used when SAM 2 is disabled or unavailable.

A small U-Net predicts which pixels a click should change. Its input is an ROI of the frame: the image, the editable
pixels, the click position, each pixel's feature similarity to the click, and the objectness prior. It was trained
without labels, on masks from ``gwm segment`` with synthetic errors (``recipes/click_network.py``).
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from functools import cache, cached_property

import cv2
import numpy as np
import torch
from jaxtyping import Bool, Float
from torch import Tensor
from torch.nn import functional as F

from model.errors import WeightsError
from model.masks.resize import resize_linear
from model.masks.roi import Roi, scaled_roi
from model.masks.shapes import CLICK_RADIUS, Array, Ids, Image, Mask, Pixel, click_disc, component_at
from model.methods.things import Things
from model.networks.unet import BlockUNet
from model.weights import load_state_dict
from tasks.base.settings import Settings
from tasks.registry.model_files import load_things_model
from tasks.weights.bundled import CLICK_NETWORK

_IN_CHANNELS = 8
_BASE_CHANNELS = 12
_CLICK_SIGMA = 10.0  # of the Gaussian that encodes the click, in pixels
_IMAGE_MEAN = 118.0
_IMAGE_STD = 60.0

CLICK_INPUT_SIZE = (128, 224)  # input height and width of the label-free click network

_THRESHOLD = 0.5
_RELATIVE_THRESHOLD = 0.7  # of the probability at the click, if that is lower: every click must change something
_ROI_AREA_RANGE = (0.5, 1.3)  # if the region's own ROI differs more from the first ROI, the network runs again on it
_FLOOD_TOLERANCE = 6  # grey levels between neighbouring pixels of a uniform area
_MIN_FLOOD_COVERAGE = 0.9  # fraction of the region that the uniform area must cover
_MAX_FLOOD_GROWTH = 5  # a flood fill this many times larger than the region has leaked, unless edges enclose it
_NUM_PATCHES = 252  # per ROI; more patches gain little accuracy and make every click much slower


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


class LabelFreeClicks:
    """Predicts the region that a click refers to. It also works, less accurately, without the feature network.

    Args:
        on_fallback: Gets the reason if that network cannot be loaded.
    """

    def __init__(self, on_fallback: Callable[[WeightsError], None] = lambda error: None) -> None:
        self._on_fallback = on_fallback

    @cached_property
    def _objectness_model(self) -> Things | None:
        if Settings().features != "auto":
            return None
        try:
            model = load_things_model()
        except WeightsError as error:
            self._on_fallback(error)
            return None
        model.config = replace(model.config, segment_cells=_NUM_PATCHES)
        return model

    def region(self, image: Image, ids: Ids, point: Pixel, target: int) -> Mask:
        """Return the pixels that a click assigns to the object ``target``, or to the background if that is 0.

        All of them currently have the id under the click. ``image`` is the frame, at any resolution.
        """
        image = np.require(resize_linear(image, ids.shape), requirements=["C", "W"])  # OpenCV needs a writable array
        clicked = int(ids[point[::-1]])
        if clicked == target:
            return np.zeros(ids.shape, bool)
        editable = ids == clicked
        if clicked and not target and (component := _minor_component(editable, point)) is not None:
            return component
        roi = _initial_roi(ids, point)
        region = self._predict(image, editable, point, roi, adds=clicked == 0)
        fitted = scaled_roi(region)
        low, high = (factor * roi.area for factor in _ROI_AREA_RANGE)
        if not low < fitted.area < high:
            region = self._predict(image, editable, point, fitted, adds=clicked == 0)
        return _fill_uniform_area(image, region, editable, point)

    def _predict(self, image: Image, editable: Mask, point: Pixel, roi: Roi, *, adds: bool) -> Mask:
        model = self._objectness_model
        crop = torch.from_numpy(click_input(roi, image)).permute(2, 0, 1).float()
        features, objectness = (None, None) if model is None else roi_features(model, image, roi)
        editable_crop = torch.from_numpy(click_input(roi, editable.astype(np.float32)) > 0.5)
        inputs = network_inputs(crop, editable_crop, click_position(roi, point), features, objectness, adds=adds)
        with torch.no_grad():
            logits, _ = load_network()(inputs[None])
        return _threshold(roi.paste(logits[0, 0].sigmoid().numpy(), editable.shape), editable, point)


def roi_features(model: Things, image: Image, roi: Roi) -> tuple[Float[Tensor, "c r k"], Float[Tensor, "r k"]]:
    """Return the patch features and the objectness of an ROI."""
    output = model.segment(torch.from_numpy(roi.crop(image)).permute(2, 0, 1)[None])
    assert output.features is not None, "the objectness model always returns features"
    return output.features[0], output.probabilities[0, 1]


def _minor_component(mask: Mask, point: Pixel) -> Mask | None:
    """Return the clicked connected component, unless it is the largest, which is probably only partly wrong."""
    _, labels, stats, _ = cv2.connectedComponentsWithStats(mask.view(np.uint8), connectivity=4)
    label = labels[point[::-1]]
    return None if label == 1 + stats[1:, cv2.CC_STAT_AREA].argmax() else labels == label


def _initial_roi(ids: Ids, point: Pixel) -> Roi:
    """Return the clicked object's ROI, else the smallest object ROI that contains the click, else the whole frame."""
    if clicked := ids[point[::-1]]:
        return scaled_roi(ids == clicked)
    rois = (scaled_roi(ids == object_id) for object_id in np.unique(ids[ids > 0]))
    frame = Roi(slice(0, ids.shape[0]), slice(0, ids.shape[1]))
    return min((roi for roi in rois if roi.contains(point)), key=lambda roi: roi.area, default=frame)


def _fill_uniform_area(image: Image, region: Mask, editable: Mask, point: Pixel) -> Mask:
    """Grow a region to the uniformly coloured area that contains it, as in drawings, unless the flood fill leaks."""
    uniform = _flood_fill(image, editable, point)
    if (region & uniform).sum() <= _MIN_FLOOD_COVERAGE * region.sum() or uniform.sum() <= region.sum():
        return region
    unconfined = _flood_fill(image, np.ones_like(editable), point)
    is_enclosed = not (unconfined[[0, -1]].any() or unconfined[:, [0, -1]].any())
    return uniform if is_enclosed or uniform.sum() < _MAX_FLOOD_GROWTH * region.sum() else region


def _flood_fill(image: Image, allowed: Mask, point: Pixel) -> Mask:
    filled = np.pad((~allowed).astype(np.uint8), 1)
    flags = 4 | cv2.FLOODFILL_MASK_ONLY | (2 << 8)
    cv2.floodFill(np.array(image), filled, point, 0, (_FLOOD_TOLERANCE,) * 3, (_FLOOD_TOLERANCE,) * 3, flags)
    return np.equal(filled[1:-1, 1:-1], 2)


def _threshold(probability: Float[np.ndarray, "H W"], editable: Mask, point: Pixel) -> Mask:
    """Return the confident pixels that are connected to the click, and at least a small disc."""
    x, y = point
    at_click = float(probability[max(0, y - CLICK_RADIUS) : y + CLICK_RADIUS + 1, x].max())
    confident = probability > min(_THRESHOLD, _RELATIVE_THRESHOLD * at_click)
    return component_at((confident | click_disc(point, editable.shape)) & editable, point)
