"""Alpha matting: turns the binary masks of a clip into cut-outs with soft edges, at the full resolution of the frames.

Masks are computed at a lower resolution, so their boundary is a few pixels off, has steps, and jitters. In a narrow
band around it, alpha combines two estimates:

- the mask's contour, smoothed in space and, along the optical flow, in time;
- a local linear colour model, as in the fast guided filter (He and Sun, 2015), but fitted by Fisher's discriminant to
  the pixels on both sides of the band. Its weight falls where foreground and background have similar colours.

The background's share is then removed from the colours, as in Blur-Fusion (Forte and Pitié, 2021). Nothing is learned.
"""

from __future__ import annotations

import math
from dataclasses import dataclass

import cv2
import numpy as np
from jaxtyping import Bool, Float, UInt8

from model.optical_flow.dis import MIN_SIDE_PX, DisEstimator
from model.optical_flow.warp import warp_mask

_Image = UInt8[np.ndarray, "h w 3"]
_Map = Float[np.ndarray, "h w"]
_Box = tuple[slice, slice]

_FLOW = DisEstimator("light")
_ROWS, _COLUMNS = np.triu_indices(3)
_SYMMETRIC = [[0, 1, 2], [1, 3, 4], [2, 4, 5]]  # where each entry of a 3 x 3 matrix lies in its upper triangle
_REMAP_WIDTH = 4096  # cv2.remap takes fewer than 32767 rows and columns


@dataclass(frozen=True, kw_only=True)
class MattingConfig:
    """The thresholds of ``VideoMatting``. Lengths are in pixels of the working resolution."""

    max_side_px: int = 960
    """The working resolution, at which the contour and the colour model are estimated."""
    band_px: int = 3
    """Farther than this from the mask's boundary, alpha equals the mask."""
    window_px: int = 7
    """Side of the box filter that, applied twice, collects the colour statistics."""
    smoothing_px: float = 1.8
    """Standard deviation of the Gaussian that smooths the contour."""
    feather_px: float = 1.5
    """Width of the edge where colours do not tell the two sides apart."""
    noise_levels: float = 3.0
    """Least standard deviation of a colour, in grey levels."""
    colour_tolerance: float = 0.25
    """Standard deviation of the colour model's alpha at which that model and the contour have equal weight."""
    history_weight: float = 0.7
    """Weight of the previous frame's contour where the optical flow is exact; 0 treats each frame alone."""
    flow_tolerance_levels: float = 12.0
    """Photometric error of the flow, in grey levels, at which that weight is halved."""


class VideoMatting:
    """Cuts out the frames of one clip, which must be passed in order."""

    def __init__(self, config: MattingConfig | None = None) -> None:
        self._config = config or MattingConfig()
        self._previous: tuple[_Image, _Map] | None = None

    def cut_out(self, image: UInt8[np.ndarray, "H W 3"], mask: Bool[np.ndarray, "H W"]) -> UInt8[np.ndarray, "H W 4"]:
        """Return RGBA with straight alpha. Outside the soft edge, colours are those of ``image``."""
        config = self._config
        binary = mask.view(np.uint8) * np.uint8(255)
        rgba = np.asarray(cv2.cvtColor(image, cv2.COLOR_RGB2RGBA), np.uint8)
        rgba[..., 3] = binary
        scale = max(1.0, max(mask.shape) / config.max_side_px)
        size = (max(1, round(mask.shape[1] / scale)), max(1, round(mask.shape[0] / scale)))
        small, coverage = (cv2.resize(each, size, interpolation=cv2.INTER_AREA) for each in (image, binary))
        left, top, width, height = cv2.boundingRect(coverage)
        if not width:
            self._previous = None
            return rgba
        margin = config.band_px + 2 * config.window_px
        box = np.s_[max(0, top - margin) : top + height + margin, max(0, left - margin) : left + width + margin]
        maps, band = _edge_maps(small[box], coverage[box], self._contour(small, coverage, box), config)
        in_band = np.zeros(coverage.shape, np.uint8)
        in_band[box] = band
        points = cv2.findNonZero(cv2.resize(in_band, mask.shape[::-1], interpolation=cv2.INTER_NEAREST_EXACT))
        if points is not None:
            x, y = points.reshape(-1, 2).T
            columns = (x + 0.5) * size[0] / mask.shape[1] - 0.5 - box[1].start
            rows = (y + 0.5) * size[1] / mask.shape[0] - 0.5 - box[0].start
            rgba[y, x] = _unmix(image[y, x].astype(np.float32), *(_sample(each, columns, rows) for each in maps))
        return rgba

    def _contour(self, image: _Image, coverage: UInt8[np.ndarray, "h w"], box: _Box) -> Float[np.ndarray, "r c"]:
        """Return the blurred mask inside ``box``, averaged recursively with those of earlier frames."""
        config = self._config
        whole = np.zeros(coverage.shape, np.float32)
        contour = _blur(coverage[box] / np.float32(255), config.smoothing_px)
        if not config.history_weight:
            return contour
        if self._previous and self._previous[1].shape == whole.shape and min(contour.shape) >= MIN_SIDE_PX:
            before, earlier = (each[box] for each in self._previous)
            now, then = (cv2.cvtColor(each, cv2.COLOR_RGB2GRAY) for each in (image[box], before))
            flow = _FLOW.flow([(now, then)])[0]
            error = _blur(np.abs(warp_mask(then.astype(np.float32), flow) - now), config.smoothing_px)
            change = warp_mask(earlier, flow) - contour
            weight = config.history_weight / (1 + np.square(error / config.flow_tolerance_levels))
            contour += weight * (1 - np.square(change)) * change  # a region that appears or vanishes does so at once
        whole[box] = contour
        self._previous = image, whole
        return contour


def over_colour(rgba: UInt8[np.ndarray, "H W 4"], colour: tuple[int, int, int]) -> UInt8[np.ndarray, "H W 3"]:
    """Composite a cut-out over a plain background."""
    alpha = rgba[..., 3] / np.float32(255)
    plain = np.tile(np.array(colour, np.uint8), (*rgba.shape[:2], 1))
    return np.asarray(cv2.blendLinear(cv2.cvtColor(rgba, cv2.COLOR_RGBA2RGB), plain, alpha, 1 - alpha), np.uint8)


def _edge_maps(
    image: _Image, coverage: UInt8[np.ndarray, "h w"], contour: _Map, config: MattingConfig
) -> tuple[list[Float[np.ndarray, "h w c"]], Bool[np.ndarray, "h w"]]:
    """Return the arguments of ``_unmix`` as maps, and the band in which they apply."""
    disc = cv2.getStructuringElement(cv2.MORPH_ELLIPSE, (2 * config.band_px + 1,) * 2)
    square = np.ones((3, 3), np.uint8)
    cover = coverage / np.float32(255)
    lower = cv2.erode(cover, disc)
    upper = cv2.dilate(cover, disc)
    band = upper > lower
    near = cv2.dilate(band.view(np.uint8), square).view(bool)  # interpolation also reads the band's neighbours
    (front, front_spread), (back, back_spread) = (
        _colour_statistics(image, sure + 1e-3 * side, near, config.window_px)
        for sure, side in ((lower, cover), (1 - upper, 1 - cover))
    )
    covariance = (front_spread + back_spread) / 2 + config.noise_levels**2 * np.eye(3, dtype=np.float32)
    direction = np.linalg.solve(covariance, (front - back)[..., None])[..., 0]
    separation = (direction * (front - back)).sum(1)  # squared Mahalanobis distance, and the precision of alpha
    total = separation + config.colour_tolerance**-2
    slope = direction / total[:, None]
    weight = separation / total
    distance = (contour[near] - 0.5) * config.smoothing_px * math.sqrt(2 * math.pi)
    offset = 0.5 - (slope * (front + back)).sum(1) / 2 + (1 - weight) * distance / config.feather_px
    # Lines and gaps that the smoothing erases keep the mask's value.
    solid = (_blur(cover, config.smoothing_px) > 0.5).astype(np.float32)
    reach = np.ones((5, 5), np.uint8)
    lower = np.maximum(lower, cover - cv2.dilate(solid, reach))
    upper = np.minimum(upper, cover + 1 - cv2.erode(solid, reach))
    maps = [np.zeros((*near.shape, channels), np.float32) for channels in (4, 3, 3)]
    for each, values in zip(maps, (np.column_stack([slope, offset]), front, back), strict=True):
        each[near] = values
    return [*maps, np.dstack([lower, upper])], band


def _colour_statistics(
    image: _Image, weights: _Map, at: Bool[np.ndarray, "h w"], window_px: int
) -> tuple[Float[np.ndarray, "n 3"], Float[np.ndarray, "n 3 3"]]:
    """Return the weighted mean and covariance of the colours around the pixels ``at``."""
    window = (window_px, window_px)
    where = np.flatnonzero(at)

    def local_sum(values: _Map) -> Float[np.ndarray, " n"]:
        return np.take(cv2.blur(cv2.blur(values, window), window), where)

    planes = [plane.astype(np.float32) for plane in cv2.split(image)]
    weighted = [plane * weights for plane in planes]
    total = local_sum(weights).clip(1e-9)[:, None]
    mean = np.column_stack([local_sum(plane) for plane in weighted]) / total
    products = [local_sum(weighted[row] * planes[column]) for row, column in zip(_ROWS, _COLUMNS, strict=True)]
    return mean, (np.column_stack(products) / total)[:, _SYMMETRIC] - mean[:, :, None] * mean[:, None]


def _unmix(
    colours: Float[np.ndarray, "n 3"],
    model: Float[np.ndarray, "n 4"],
    front: Float[np.ndarray, "n 3"],
    back: Float[np.ndarray, "n 3"],
    bounds: Float[np.ndarray, "n 2"],
) -> UInt8[np.ndarray, "n 4"]:
    """Return RGBA of pixels, given alpha as an affine function of colour, the two sides' colours and alpha's range."""
    alpha = ((model[:, :3] * colours).sum(1) + model[:, 3]).clip(bounds[:, 0], bounds[:, 1])[:, None]
    residual = colours - alpha * front - (1 - alpha) * back
    foreground = np.where(alpha > 0, front + alpha / (alpha**2 + (1 - alpha) ** 2) * residual, colours)
    return np.column_stack([foreground, 255 * alpha]).round().clip(0, 255).astype(np.uint8)


def _sample(
    values: Float[np.ndarray, "h w c"], columns: Float[np.ndarray, " n"], rows: Float[np.ndarray, " n"]
) -> Float[np.ndarray, "n c"]:
    """Interpolate a map bilinearly at points."""
    shape = (math.ceil(len(rows) / _REMAP_WIDTH), min(len(rows), _REMAP_WIDTH))
    x, y = (np.resize(each.astype(np.float32), shape) for each in (columns, rows))
    sampled = cv2.remap(values, x, y, cv2.INTER_LINEAR, borderMode=cv2.BORDER_REPLICATE)
    return sampled.reshape(-1, values.shape[2])[: len(rows)]


def _blur(values: _Map, sigma: float) -> _Map:
    return cv2.GaussianBlur(values, (0, 0), sigma)
