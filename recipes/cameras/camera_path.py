"""A camera that pans, zooms, flies or walks through a scene, with the parallax, blur and captions that come with it."""

from __future__ import annotations

import string

import cv2
import numpy as np
from jaxtyping import Float, UInt8

from model.masks.regions import components
from model.video.registration import Homography
from recipes.cameras.material import Material
from recipes.cameras.noise import COLUMNS, GRID, ROWS, SIZE, MovingNoise, coloured, log_uniform
from recipes.sprites import Array

_MIN_LAYER_PX = 70  # a smaller piece that slides over the background could not be told from an object
_LETTERS = list(string.ascii_letters + 3 * string.digits + "  :.-")


class CameraPath:
    """Films a scene that repeats in all directions, so that the camera can travel any distance.

    A homography moves the scene's main plane. If the camera also travels, a depth map deforms the background, and near
    layers slide over it: all along the same lines, which are parallel or meet in the focus of expansion. That focus
    lies in the frame of a camera that ``drives``.
    """

    def __init__(
        self, rng: np.random.Generator, material: Material, num_frames: int, *, travels: bool, drives: bool = False
    ) -> None:
        frames = np.arange(num_frames)[:, None]
        swings = np.cos(frames * log_uniform(rng, 0.01, 0.2) * rng.uniform(0.5, 1.5, 4) + rng.uniform(0, 7, 4))
        pan_px = log_uniform(rng, 0.2, 9)
        peaks = (pan_px, pan_px * rng.uniform(0, 0.7), log_uniform(rng, 0.02, 0.4, 0.6), log_uniform(rng, 5e-4, 0.01))
        self._speeds = swings * peaks  # per frame: columns, rows, degrees, and the logarithm of the zoom
        if drives:
            self._speeds *= (0.15, 0.1, 0.2, 0)
            self._speeds[:, 3] = log_uniform(rng, 0.002, 0.018)
        self._speeds[:, :2] += rng.normal(0, log_uniform(rng, 0.1, 1.5, 0.5), (num_frames, 2))
        self._places = self._speeds.cumsum(0) - self._speeds.cumsum(0).mean(0)
        self._shutter = rng.uniform(0.2, 0.8) * (rng.random() < 0.4)
        self._caption = _caption(rng) if rng.random() < 0.2 else None

        parallax_px = log_uniform(rng, 0.05, 3.5) * travels
        self._travel = parallax_px * (frames[:, 0] - num_frames / 2) * rng.choice([-1, 1])
        self._bob = parallax_px * log_uniform(rng, 0.5, 3, 0.4) * np.sin(frames[:, 0] * rng.uniform(0.2, 0.7))
        distance_px = rng.uniform(0, 50) if drives else log_uniform(rng, 40, 3000)
        angle = np.pi * rng.integers(2) + rng.normal(0, 0.7)
        focus = np.array([COLUMNS / 2 + distance_px * np.cos(angle), ROWS / 2 + distance_px * np.sin(angle)])
        self._directions = ((GRID - focus) / max(distance_px, 100, parallax_px * num_frames)).astype(np.float32)
        slope = (GRID - rng.uniform(0, (COLUMNS, ROWS))) @ rng.normal(0, (0.005, 0.01))
        relief = MovingNoise(rng, 6)() * rng.uniform(0, 0.4) / max(1, parallax_px)
        self._nearness = ((slope.clip(rng.choice([-1, 0]), 1) + relief) * (rng.random() < 0.7)).astype(np.float32)
        count = rng.choice(4, p=(0.25, 0.45, 0.22, 0.08)) if parallax_px else 0
        self._layers = [(nearness, _layer(rng, material)) for nearness in np.sort(rng.uniform(0.3, 1.8, count))]
        visible = np.abs(self._nearness)
        for nearness, layer in self._layers:
            visible[layer[..., 3] < 0.5] = nearness
        self.parallax_px = parallax_px * float(np.quantile(visible, 0.7))
        """Per frame, about as ``CameraStep.error_px`` measures it."""

    def pose(self, index: int) -> Homography:
        """Return the homography from the scene to a frame."""
        across, down, degrees, zoom = self._places[index]
        turn = cv2.getRotationMatrix2D((COLUMNS / 2, ROWS / 2), degrees, np.exp(zoom))
        return np.asarray(np.vstack([turn, (0, 0, 1)]) @ np.array([[1, 0, across], [0, 1, down], [0, 0, 1]]))

    def add_parallax(self, image: Array, index: int) -> Array:
        """Return the background as the camera sees it from its place in a frame."""
        if not self._travel.any():
            return image
        offsets = self._directions * np.float32(self._travel[index])
        offsets[..., 1] += self._bob[index]
        image = _displaced(image, offsets * cv2.merge([self._nearness] * 2))
        for nearness, layer in self._layers:
            image = _covered(image, _displaced(layer, offsets * np.float32(nearness)))
        return image

    def film(
        self, image: Array, labels: UInt8[np.ndarray, "h w c"], index: int
    ) -> tuple[Array, UInt8[np.ndarray, "h w c"]]:
        """Return the camera's view of the scene and of its labels."""
        pose = self.pose(index)[:2]
        image = np.asarray(cv2.warpAffine(image, pose, (COLUMNS, ROWS), None, cv2.INTER_CUBIC, cv2.BORDER_WRAP))
        labels = np.asarray(cv2.warpAffine(labels, pose, (COLUMNS, ROWS), None, cv2.INTER_NEAREST, cv2.BORDER_WRAP))
        if self._shutter:
            across, down = 0.3 * self._shutter * np.abs(self._speeds[index, :2]) + 0.1
            image = np.asarray(cv2.GaussianBlur(image, (0, 0), across, None, down))
        if self._caption is not None:
            image = _covered(image, self._caption)
            labels[self._caption[..., 3] < 0.5] = 0
        return image, labels


def _displaced(image: Array, offsets: Float[np.ndarray, "h w 2"]) -> Array:
    return np.asarray(cv2.remap(image, GRID + offsets, None, cv2.INTER_LINEAR, None, cv2.BORDER_REFLECT), np.float32)


def _covered(image: Array, layer: Array) -> Array:
    """Draw a layer, which has premultiplied colours and then its transparency."""
    return np.asarray(image * coloured(layer[..., 3]) + cv2.cvtColor(layer, cv2.COLOR_RGBA2RGB))


def _layer(rng: np.random.Generator, material: Material) -> Array:
    """Return something near that stands still: bushes, a part of a photograph, walls, or poles and frames."""
    photo = material.random_crop(rng).astype(np.float32)
    kind = rng.choice(["bushes", "part", "walls", "frames"])
    if kind == "bushes":
        ragged = rng.uniform(0.05, 0.5) * MovingNoise(rng, int(rng.integers(2, 5)))()
        alpha = 8 * (MovingNoise(rng, 6)() + ragged - rng.uniform(0.2, 1))
    elif kind == "part":
        levels = cv2.GaussianBlur(photo @ rng.normal(0, 1, 3), (0, 0), rng.uniform(3, 8))
        alpha = levels - np.quantile(levels, rng.uniform(0.5, 0.85))
    else:
        canvas = np.zeros(SIZE, np.uint8)
        for _ in range(rng.integers(1, 4)):
            sides = rng.permutation([log_uniform(rng, 6, 80), log_uniform(rng, 90 if kind == "walls" else 25, 300)])
            box = rng.uniform(0, (COLUMNS, ROWS)).tolist(), sides.tolist(), rng.normal(0, rng.choice([2, 25]))
            thickness = -1 if kind == "walls" else int(log_uniform(rng, 1, 6))
            cv2.drawContours(canvas, [cv2.boxPoints(box).astype(np.int32)], 0, (255,), thickness, cv2.LINE_AA)
        alpha = canvas / 255
        photo += rng.uniform(0, 1) ** 0.5 * (255 * rng.beta(0.6, 0.6) + rng.normal(0, 20, 3) - photo)
    alpha = np.clip(alpha, 0, 1)[..., None]
    for part in components(alpha[..., 0] > 0, 1)[1]:
        if kind != "frames" and max(part.mask.shape) < _MIN_LAYER_PX:
            alpha[part.box][part.mask] = 0
    return np.dstack([photo * alpha, 1 - alpha]).astype(np.float32)


def _caption(rng: np.random.Generator) -> Array:
    """Return a layer that is fixed to the frame: text, with or without a panel, and at times a black bar."""
    colours = np.zeros((*SIZE, 3), np.uint8)
    alpha = np.zeros(SIZE, np.uint8)
    for _ in range(rng.integers(1, 4)):
        text = "".join(rng.choice(_LETTERS, rng.integers(3, 18)))
        style = int(rng.integers(5)), log_uniform(rng, 0.2, 0.6)
        (width, height), _ = cv2.getTextSize(text, *style, 1)
        left, bottom = rng.integers((-20, 5), (COLUMNS - 20, ROWS)).tolist()
        if rng.random() < 0.55:
            across, down = rng.integers(2, (20, 8)).tolist()
            corners = (left - across, bottom - height - down), (left + width + across, bottom + down)
            cv2.rectangle(colours, *corners, (255 * rng.beta(0.6, 1.2, 3)).tolist(), -1)
            cv2.rectangle(alpha, *corners, (255,), -1)
        cv2.putText(colours, text, (left, bottom), *style, (255 * rng.beta(3, 0.5, 3)).tolist(), 1, cv2.LINE_AA)
        cv2.putText(alpha, text, (left, bottom), *style, (255,), 1, cv2.LINE_AA)
    if rng.random() < 0.3:
        side, width = rng.integers((0, 1), (4, 14)).tolist()
        np.rot90(colours, side)[:width] = 0
        np.rot90(alpha, side)[:width] = 255
    opacity = min(1.0, rng.uniform(0.5, 1.6))
    return np.dstack([colours * opacity, 1 - alpha * (opacity / 255)]).astype(np.float32)
