"""Evidence for an object before a travelling camera, whose motion against the scene is too weak for a mask."""

from __future__ import annotations

import cv2
import numpy as np
import torch
from jaxtyping import Float
from torch import Tensor

from model.masks.resize import resize_area
from model.masks.shapes import Image
from model.video.camera import CameraMotion
from model.video.chunk import Chunk, frames_in
from model.video.registration import travels

_TRACKED_SECONDS = 1 / 6
_PERSISTENCE_WEIGHT = 0.5
_WINDOW_PX = (15, 15)


def weak_motion(
    chunk: Chunk, camera: CameraMotion, motion: Float[Tensor, "t h w"], frame: int
) -> Float[np.ndarray, "h w"]:
    """Return by how much each pixel of a frame moves or persists more than the scene. ``camera`` must be registered.

    On water or in smoke, optical flow has no background to measure motion against. An object then shows by keeping its
    texture while the scene does not.
    """
    (stretch,) = (each for each in camera.stretches if frame in each.frames)
    position = stretch.frames.index(frame)
    reach = frames_in(0.5, chunk.frame_rate)
    steps = stretch.steps[max(0, position - reach) : position + reach]
    if not travels(steps, stretch.images[0].shape, chunk.frame_rate):  # then change is the better evidence
        return np.zeros(motion.shape[1:], np.float32)
    moving = motion[frame].numpy()
    return np.maximum(moving - moving.mean(), _PERSISTENCE_WEIGHT * _persistence(chunk, frame, moving.shape))


def _persistence(chunk: Chunk, frame: int, size: tuple[int, ...]) -> Float[np.ndarray, "h w"]:
    """Return the local correlation of a frame with a nearby one that is warped to it, minus that of the whole frame."""
    direction = 1 if 2 * frame > len(chunk) else -1
    count = min(frames_in(_TRACKED_SECONDS, chunk.frame_rate), (len(chunk) - 1) // 2)
    start = frame - direction * count
    warped = torch.from_numpy(_texture(chunk.images[start], size))
    for each in range(start, frame, direction):
        warped = chunk.flow.propagate(warped, each, direction)
    own = _texture(chunk.images[frame], size)
    products = 2 * own * warped.numpy()
    energies = np.square(own) + np.square(warped.numpy()) + 1e-3
    local = cv2.blur(products, _WINDOW_PX) / cv2.blur(energies, _WINDOW_PX)
    return np.asarray(local - products.sum() / energies.sum(), np.float32)


def _texture(image: Image, size: tuple[int, ...]) -> Float[np.ndarray, "h w"]:
    grey = resize_area(cv2.cvtColor(image, cv2.COLOR_RGB2GRAY).astype(np.float32), size)
    return np.asarray(cv2.GaussianBlur(grey, (0, 0), 1) - cv2.blur(grey, (9, 9)), np.float32)
