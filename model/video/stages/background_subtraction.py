"""Background subtraction: with a static camera, a learned comparison with the empty scene finds small objects too."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import ClassVar

import cv2
import numpy as np
import torch
from jaxtyping import Bool, Float
from torch import Tensor

from model.video._chunk import Chunk, Stage
from model.video._flow import FrameBatch
from model.video._masks import Image, resize_mask
from model.video.background import Background, estimate_background, network_input, warp_affine
from model.video.registration import displacement_px, register, relative

_FRAMES = "background frames"
_IDENTITY = np.eye(2, 3)


@dataclass(frozen=True, kw_only=True)
class BackgroundSubtraction(Stage):
    """Replaces the foreground if the camera is static or only shakes, and otherwise does nothing.

    The background model is a temporal median of the chunk that leaves out the foreground so far, so an object that
    pauses is not absorbed. ``ChangeNetwork`` fuses the difference to it with the differences to neighbouring frames and
    with that foreground. The model is then estimated again without the objects that the network found.
    """

    relative_cost: ClassVar[float] = 1.0

    max_pixels: int = 240 * 426
    """Frames are resized to this many pixels."""
    max_enlargement: float = 2.0
    """Smaller frames are enlarged by at most this factor."""
    min_frames: int = 8
    """Shorter chunks have no usable median."""
    num_samples: int = 24
    """Evenly spaced frames from which the background is estimated."""
    num_passes: int = 2
    """How often it is estimated."""
    max_hidden_area: float = 0.02
    """The stage does nothing if the foreground so far covers this fraction of the frame in nine tenths of the samples,
    because the background there is unknown."""
    subject_area: float = 0.06
    """It also does nothing in a close-up of one subject that stays in place: a component with this median area,
    which is at least 80 % of the foreground and covers ``max_hidden_area`` in half of the samples."""
    max_shake: float = 0.025
    """The camera is static if 80 % of the samples are displaced by less than this fraction of the frame width."""
    min_inliers: float = 0.1
    """A registration counts if this fraction of the corners agrees with it."""
    featureless_contrast: float = 8.0
    """A plate with a lower standard deviation, such as open water or sky, is valid however the camera moves ..."""
    featureless_spread: float = 16.0
    """... provided that the median spread around it is below this many grey levels."""
    large_area: float = 0.02
    """The earlier stages judge regions of this fraction of the frame well ..."""
    min_accepted: float = 0.75
    """... so if such regions are common and those stages accept less than this fraction of them, they are smoke or
    light around an object, and the stage does nothing."""
    neighbour_gap: int = 2
    """Frames are also compared with those this far before and after."""
    exclusion_margin_px: int = 2
    """Objects are dilated by this much before they are left out of the background."""

    def observe(self, chunk: Chunk, batch: FrameBatch) -> None:
        """Keep every frame at the working resolution."""
        for index, image in batch.every(1):
            scale = min(self.max_enlargement, (self.max_pixels / (image.shape[0] * image.shape[1])) ** 0.5)
            size = [max(1, round(side * scale)) for side in image.shape[1::-1]]
            chunk.kept[_FRAMES][index] = np.asarray(
                cv2.resize(image, size, interpolation=cv2.INTER_AREA if scale < 1 else cv2.INTER_CUBIC), np.uint8
            )

    def run(self, chunk: Chunk) -> None:
        """Segment every frame against the background, and set ``chunk.static_frames``."""
        frames = list(chunk.kept.pop(_FRAMES).values())
        if chunk.networks.change is None or len(frames) < self.min_frames:
            return
        samples = np.unique(np.linspace(0, len(frames) - 1, self.num_samples).round().astype(int)).tolist()
        if self._is_close_up(np.stack([chunk.foreground(index).numpy() > 0.5 for index in samples])):
            return
        transforms = self._camera_motion(frames, samples, chunk.foreground(len(frames) // 2))
        if transforms is None:
            return
        to_reference = [relative(transforms[index], _IDENTITY) for index in samples]
        aligned = np.stack(
            [warp_affine(frames[index], back) for index, back in zip(samples, to_reference, strict=True)]
        )
        priors = found = [resize_mask(chunk.foreground(index), frames[0].shape[:2]) for index in samples]
        kernel = np.ones((2 * self.exclusion_margin_px + 1,) * 2, np.uint8)
        for remaining in reversed(range(self.num_passes)):
            masks = (((prior > 0.5) | (mask > 0.5)).byte().numpy() for prior, mask in zip(priors, found, strict=True))
            excluded = [
                warp_affine(cv2.dilate(mask, kernel), back) for mask, back in zip(masks, to_reference, strict=True)
            ]
            background = estimate_background(aligned, np.stack(excluded) > 0)
            if remaining:
                found = list(self._segment(chunk, frames, transforms, background, samples))
                if self._is_smoke(found, priors):
                    return
        chunk.set_foreground(self._segment(chunk, frames, transforms, background, range(len(frames))))
        chunk.static_frames, chunk.weak_motion = frames, None

    def _is_close_up(self, masks: Bool[np.ndarray, "n h w"]) -> bool:
        occupancy = masks.mean(0)
        areas = (cv2.connectedComponentsWithStats(mask.view(np.uint8))[2][1:, cv2.CC_STAT_AREA] for mask in masks)
        largest = float(np.median([each.max(initial=0) for each in areas])) / occupancy.size
        is_one_subject = largest >= max(self.subject_area, 0.8 * occupancy.mean())
        return bool((occupancy > (0.5 if is_one_subject else 0.9)).mean() > self.max_hidden_area)

    def _camera_motion(
        self, frames: Sequence[Image], samples: list[int], prior: Float[Tensor, "h w"]
    ) -> list[Float[np.ndarray, "2 3"]] | None:
        """Return the transform from the middle frame to every frame, or None for a moving camera."""
        reference, size = frames[len(frames) // 2], frames[0].shape
        # Corners on an object that the camera follows would make the camera seem static.
        is_background = cv2.dilate(resize_mask(prior, size[:2]).numpy(), np.ones((9, 9), np.uint8)) < 0.5

        def is_shake(transform: np.ndarray, inliers: float) -> bool:
            return inliers >= self.min_inliers and displacement_px(transform, size) < self.max_shake * size[1]

        sampled = list(register(reference, is_background, (frames[index] for index in samples)))
        if np.mean([is_shake(*each) for each in sampled]) >= 0.8:
            if not any(displacement_px(transform, size) for transform, _ in sampled):
                return [_IDENTITY] * len(frames)
            return [each[0] if is_shake(*each) else _IDENTITY for each in register(reference, is_background, frames)]
        stack = np.stack([frames[index] for index in samples[::2]])
        plain = estimate_background(stack, np.zeros(stack.shape[:3], bool))
        is_flat = plain.plate.std((0, 1)).max() < self.featureless_contrast
        return [_IDENTITY] * len(frames) if is_flat and np.median(plain.spread) < self.featureless_spread else None

    def _segment(
        self,
        chunk: Chunk,
        frames: Sequence[Image],
        transforms: Sequence[np.ndarray],
        background: Background,
        indices: Sequence[int],
    ) -> Iterator[Float[Tensor, "h w"]]:
        network, gap = chunk.networks.change, self.neighbour_gap
        assert network is not None
        for index in indices:
            others = [index + step if 0 <= index + step < len(frames) else index - step for step in (-gap, gap)]
            neighbours = [
                warp_affine(frames[other], relative(transforms[other], transforms[index])) for other in others
            ]
            prior = resize_mask(chunk.foreground(index), frames[index].shape[:2]).numpy()
            inputs = network_input(frames[index], neighbours, background.warped(transforms[index]), prior)
            with torch.no_grad():
                mask = network(torch.from_numpy(inputs)[None].to(chunk.networks.device))[0].sigmoid().cpu()
            if len(indices) == len(frames):
                chunk.on_progress((index + 1) / len(frames))
            yield mask

    def _is_smoke(self, masks: Sequence[Tensor], priors: Sequence[Tensor]) -> bool:
        large = accepted = 0.0
        for mask, prior in zip(masks, priors, strict=True):
            _, components, stats, _ = cv2.connectedComponentsWithStats((mask > 0.5).byte().numpy())
            is_large = (stats[:, cv2.CC_STAT_AREA] > self.large_area * mask.numel())[components] & (components > 0)
            large, accepted = large + is_large.mean(), accepted + (is_large & (prior.numpy() > 0.5)).mean()
        return bool(large > self.large_area * len(masks) and 0 < accepted < self.min_accepted * large)
