"""Background subtraction: with a static camera, a learned comparison with the empty scene finds small objects too."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from itertools import pairwise
from typing import ClassVar

import cv2
import numpy as np
import torch
from jaxtyping import Float, Int, UInt8
from torch import Tensor

from model.masks import Image
from model.masks.soft import resize_mask
from model.video._batching import batch_size, batches, run_batch
from model.video._chunk import Chunk, Stage
from model.video._flow import FrameBatch
from model.video._spool import ProbabilitySpool
from model.video.background import Background, estimate_background, is_featureless, network_input, warp_affine
from model.video.registration import displacement_px, register, relative
from model.video.stages._region_fusion import CellMaps, RegionFusion

_FRAMES = "background frames"
_CELL_PX = 4
_IDENTITY = np.eye(2, 3)


@dataclass(frozen=True, kw_only=True)
class BackgroundSubtraction(Stage):
    """Replaces the foreground if the camera is static or only shakes, and otherwise does nothing.

    The background model is a temporal median of the chunk that leaves out the foreground so far, so an object that
    pauses is not absorbed. ``ChangeNetwork`` fuses the difference to it with the differences to neighbouring frames and
    with that foreground. The model is then estimated again without the objects that the network found.
    ``RegionFusion`` keeps the earlier foreground in the regions in which that is more reliable.
    """

    relative_cost: ClassVar[float] = 1.0

    max_pixels: int = 240 * 426
    """Frames are resized to this many pixels."""
    max_enlargement: float = 2.0
    """Smaller frames are enlarged by at most this factor."""
    min_frames: int = 8
    """The median of a shorter chunk absorbs slow objects, so masks from reliable optical flow stay as they are."""
    num_samples: int = 24
    """Evenly spaced frames from which the background is estimated."""
    num_passes: int = 2
    """How often it is estimated. Four passes were 4 J worse than two."""
    max_shake: float = 0.025
    """The camera is static if 80 % of the samples are displaced by less than this fraction of the frame width."""
    max_drift_px: float = 2.0
    """A camera that moves steadily by more than this causes parallax, which looks like small objects. The stage then
    does nothing unless the earlier stages found something."""
    min_inliers: float = 0.1
    """A registration counts if this fraction of the corners agrees with it."""
    featureless_contrast: float = 8.0
    """A plate with a lower standard deviation, such as open water or sky, is valid however the camera moves ..."""
    featureless_spread: float = 16.0
    """... provided that the median spread around it is below this many grey levels."""
    neighbour_gap: int = 2
    """Frames are also compared with those this far before and after."""
    exclusion_margin_px: int = 2
    """Objects are dilated by this much before they are left out of the background."""
    flat_gradient: int = 4
    """An area is flat if its 3 x 3 neighbourhoods span at most this many grey levels after a slight blur."""
    min_flat_inside: float = 0.3
    """A flat area of which a mask covers less than this fraction is background."""
    min_support: float = 0.1
    """The background is unknown where it was visible in less than this fraction of the samples."""
    regions: RegionFusion = field(default_factory=RegionFusion)
    """Decides where the earlier foreground stays."""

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
        if chunk.networks.change is None or (len(frames) < self.min_frames and not _is_usable_burst(chunk)):
            return
        samples = np.unique(np.linspace(0, len(frames) - 1, self.num_samples).round().astype(int)).tolist()
        transforms = self._camera_motion(frames, samples, chunk.foreground(len(frames) // 2))
        if transforms is None and chunk.spacing.flow_fails and chunk.flow.camera_is_static:
            transforms = [_IDENTITY] * len(frames)  # in a dim scene, the corners lie on objects that jump
        if transforms is None:
            return
        if self._drifts([transforms[index] for index in samples], frames[0].shape) and not any(
            bool((mask > 0.5).any()) for mask in chunk.foregrounds()
        ):
            return
        priors = (resize_mask(mask, frames[0].shape[:2]) for mask in chunk.foregrounds())
        if len(frames) < self.min_frames and chunk.keyframes is None:  # failed flow also marks where an object was
            priors = (torch.zeros_like(mask) for mask in priors)
        chunk.set_foreground(map(self._without_halo, priors, frames))
        background = self._background(chunk, frames, transforms, samples)
        masks = map(
            self._without_halo, self._segment(chunk, frames, transforms, background, range(len(frames))), frames
        )
        if self._fuse(chunk, masks, frames, background) < 0.5:  # a close-up needs refinement and tracking by appearance
            chunk.static_frames, chunk.is_refined = frames, True
        chunk.weak_motion = chunk.warning = None

    def _background(
        self, chunk: Chunk, frames: Sequence[Image], transforms: Sequence[np.ndarray], samples: list[int]
    ) -> Background:
        to_reference = [relative(transforms[index], _IDENTITY) for index in samples]
        aligned = np.stack(
            [warp_affine(frames[index], back) for index, back in zip(samples, to_reference, strict=True)]
        )
        priors = found = [chunk.foreground(index) for index in samples]
        margin = 0 if chunk.spacing.is_burst else self.exclusion_margin_px  # a burst has no samples to spare
        kernel = np.ones((2 * margin + 1,) * 2, np.uint8)
        for remaining in reversed(range(self.num_passes)):
            masks = (((prior > 0.5) | (mask > 0.5)).byte().numpy() for prior, mask in zip(priors, found, strict=True))
            excluded = [
                warp_affine(cv2.dilate(mask, kernel), back) for mask, back in zip(masks, to_reference, strict=True)
            ]
            background = estimate_background(aligned, np.stack(excluded) > 0)
            if remaining:
                found = list(self._segment(chunk, frames, transforms, background, samples))
        return background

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
        is_valid = is_featureless(stack, self.featureless_contrast, self.featureless_spread)
        return [_IDENTITY] * len(frames) if is_valid else None

    def _drifts(self, transforms: Sequence[np.ndarray], size: tuple[int, ...]) -> bool:
        known = [each for each in transforms if each is not _IDENTITY] or [_IDENTITY]  # without failed registrations
        path = sum(displacement_px(relative(*pair), size) for pair in pairwise(known))
        return displacement_px(relative(known[0], known[-1]), size) > max(self.max_drift_px, path / 2)

    def _segment(
        self,
        chunk: Chunk,
        frames: Sequence[Image],
        transforms: Sequence[np.ndarray],
        background: Background,
        indices: Sequence[int],
    ) -> Iterator[Float[Tensor, "h w"]]:
        network, device, gap = chunk.networks.change, chunk.networks.device, self.neighbour_gap
        assert network is not None

        def inputs_of(index: int) -> UInt8[Tensor, "11 h w"]:
            others = (
                _nearest_two(index, len(frames)) if chunk.spacing.is_stills else _neighbours(index, len(frames), gap)
            )
            neighbours = [
                warp_affine(frames[other], relative(transforms[other], transforms[index])) for other in others
            ]
            prior = chunk.foreground(index).numpy()
            return torch.from_numpy(
                network_input(frames[index], neighbours, background.warped(transforms[index]), prior)
            )

        for batch in batches(indices, batch_size(device, frames[0].shape)):
            masks = run_batch(lambda inputs: network(inputs).sigmoid(), [[inputs_of(index)] for index in batch], device)
            if len(indices) == len(frames):
                chunk.on_progress((batch[-1] + 1) / len(frames))
            yield from masks

    def _fuse(self, chunk: Chunk, masks: Iterable[Tensor], frames: Sequence[Image], background: Background) -> float:
        """Set the foreground to ``masks`` or the prior, by region. Return the fraction that is a close-up."""
        changes = ProbabilitySpool(mask[None] for mask in masks)
        maps = CellMaps(
            change=np.stack([_cells(255 * (mask[0] > 0.5).byte().numpy()) for mask in changes]),
            prior=np.stack([_cells(255 * (mask > 0.5).byte().numpy()) for mask in chunk.foregrounds()]),
            edges=np.stack([_cells(_gradient(frame)) for frame in frames]),
            plate_edges=_cells(_gradient(background.plate)),
            hidden=_cells(background.support) < 255 * self.min_support,
        )
        takes_prior, close_up = self.regions.select(maps, is_stills=chunk.spacing.is_stills)
        size = frames[0].shape[1::-1]
        chosen = (cv2.resize(each.view(np.uint8), size, interpolation=cv2.INTER_NEAREST) > 0 for each in takes_prior)
        sources = zip(chosen, chunk.foregrounds(), changes, strict=True)
        chunk.set_foreground(torch.where(torch.from_numpy(where), prior, change[0]) for where, prior, change in sources)
        return close_up

    def _flat_areas(self, frame: Image) -> Int[np.ndarray, "h w"]:
        """Label the connected areas without any edge; 0 elsewhere."""
        is_flat = _gradient(np.asarray(cv2.GaussianBlur(frame, (0, 0), 1.0), np.uint8)) <= self.flat_gradient
        return np.asarray(cv2.connectedComponents(is_flat.view(np.uint8), connectivity=4)[1])

    def _without_halo(self, mask: Float[Tensor, "h w"], frame: Image) -> Float[Tensor, "h w"]:
        """Remove the parts of a mask that no edge separates from a flat background, such as asphalt or sky."""
        inside = (mask > 0.5).numpy()
        if not inside.any():
            return mask
        areas = self._flat_areas(frame)
        sizes = np.bincount(areas.ravel())
        keep = np.bincount(areas[inside], minlength=len(sizes)) >= self.min_flat_inside * sizes
        keep[0] = True
        return mask * torch.from_numpy(keep[areas])


def _is_usable_burst(chunk: Chunk) -> bool:
    """Return whether objectness has located the objects, or else three frames must do without motion masks."""
    if chunk.keyframes is not None:
        return chunk.num_frames >= 2
    is_empty = not any(bool((mask > 0.5).any()) for mask in chunk.foregrounds())
    return chunk.num_frames >= 3 and (is_empty or chunk.spacing.flow_fails)


def _neighbours(index: int, num_frames: int, gap: int) -> list[int]:
    """Return an earlier and a later frame. At an end of the chunk, the one on the other side stands in."""
    return [index + step if 0 <= index + step < num_frames else index - step for step in (-gap, gap)]


def _nearest_two(index: int, num_frames: int) -> list[int]:
    """Return two other stills, which differ if possible: the objects of one that is used twice would look present."""
    others = [index + step for step in (-1, 1, -2, 2) if 0 <= index + step < num_frames]
    return (others * 2)[:2]


def _gradient(image: Image) -> UInt8[np.ndarray, "h w"]:
    red, green, blue = cv2.split(cv2.morphologyEx(image, cv2.MORPH_GRADIENT, np.ones((3, 3), np.uint8)))
    return np.asarray(cv2.max(cv2.max(red, green), blue), np.uint8)


def _cells(image: UInt8[np.ndarray, "H W"]) -> UInt8[np.ndarray, "h w"]:
    size = [max(1, side // _CELL_PX) for side in image.shape[::-1]]
    return np.asarray(cv2.resize(image, size, interpolation=cv2.INTER_AREA), np.uint8)
