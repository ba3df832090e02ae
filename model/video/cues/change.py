"""Background subtraction: the network of the real-time model, with what only a whole clip allows."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field, replace

import cv2
import numpy as np
import torch
from jaxtyping import Float
from torch import Tensor

from model.masks import Image, components, resize_fast, resize_linear
from model.masks.soft import resize_mask
from model.networks.foreground_network import ForegroundNetwork
from model.video._chunk import Chunk, OnProgress
from model.video._spool import FrameSpool, ProbabilitySpool
from model.video.background import estimate_background, evenly_spaced
from model.video.camera import CameraEstimation, CameraMotion, Stretch
from model.video.foreground import Detection, ForegroundDetection, ForegroundDetector
from model.video.scene_context import SceneContext

_STILL_SECONDS = 0.5  # the time that is assumed between stills
_MOSTLY = 0.8  # of the prior


@dataclass(frozen=True, kw_only=True, eq=False)
class Change:
    """The foreground of a chunk according to background subtraction."""

    camera: CameraMotion
    """The chunk's, with its images at the resolution of ``masks``."""
    masks: ProbabilitySpool
    sharp_frames: frozenset[int] = frozenset()
    """The frames whose masks come from the plate. The others show a close-up or a moving camera, and need refining."""


@dataclass(frozen=True, kw_only=True)
class BackgroundSubtraction:
    """Runs ``ForegroundDetector`` over each static stretch, first alone and then with the other cues as its prior.

    The first run unites a forward and a backward pass that each start without a plate, because an object that one pass
    misses is learned as background. The second starts from the temporal median of the stretch without the objects found
    so far, and also goes both ways. Starting from the plain median was 8 J worse, because it absorbs slow objects.
    """

    detection: ForegroundDetection = field(default_factory=ForegroundDetection)
    """The working resolution, and which parts of a frame the network skips."""
    min_object_px: float = 8.0
    """If the typical object is smaller than a square of this side at the working resolution, that is raised."""
    close_up_area: float = 0.01
    """A stretch keeps the prior if most of that, and this fraction of the frame, hides unseen background, unless
    the first run found the objects without it."""

    def find(self, chunk: Chunk, network: ForegroundNetwork) -> Change:
        """Return what the network finds without a prior; nothing while the camera moves."""
        change = self._find(chunk, chunk.camera, network)
        size, images = chunk.camera.stretches[0].images[0].shape, chunk.images
        zoom = images[0].shape[1] / size[1] if self.detection.zooms else 1.0
        if zoom < 1.4 or (typical := _typical_size_px(change.masks)) >= self.min_object_px:
            return change
        pixels = round(size[0] * size[1] * min(zoom, 2 * self.min_object_px / typical) ** 2)
        larger = replace(self.detection, max_pixels=pixels).working_size(*images[0].shape[:2])
        return self._find(chunk, _resized(chunk.camera, images, larger), network)

    def _find(self, chunk: Chunk, camera: CameraMotion, network: ForegroundNetwork) -> Change:
        masks, seconds = ProbabilitySpool(), _frame_seconds(chunk)
        for stretch in camera.stretches:
            images = stretch.images
            if not stretch.is_static:
                masks.extend([torch.zeros(images[0].shape[:2])] * len(images))
                continue
            backward = ProbabilitySpool(self._masks(images[::-1], seconds, network))
            forward = enumerate(self._masks(images, seconds, network), 1)
            masks.extend(torch.maximum(mask, backward.group(-count)) for count, mask in forward)
        return Change(camera=camera, masks=masks)

    def _masks(self, images: Sequence[Image], seconds: float, network: ForegroundNetwork) -> Iterator[Tensor]:
        detector = self._detector(network)
        return (torch.from_numpy(detector.update(image, seconds).probability) for image in images)

    def complete(
        self, chunk: Chunk, first: Change, prior: Float[Tensor, "t h w"], network: ForegroundNetwork, done: OnProgress
    ) -> Change:
        """Return the foreground of every frame, given that of ``find`` and that of the other cues."""
        masks, sharp = ProbabilitySpool(), set[int]()
        for stretch in first.camera.stretches:
            size, own = stretch.images[0].shape[:2], prior[stretch.frames.start : stretch.frames.stop]
            detections = self._both_ways(chunk, stretch, first, own, network) if stretch.is_static else None
            for frame, mask in zip(stretch.frames, own, strict=True):
                if detections is None:
                    masks.extend([resize_mask(mask, size)])
                else:
                    masks.extend([next(detections)])
                    sharp.add(frame)
                done(len(masks) / len(chunk))
        return Change(camera=first.camera, masks=masks, sharp_frames=frozenset(sharp))

    def _both_ways(
        self, chunk: Chunk, stretch: Stretch, first: Change, prior: Float[Tensor, "t h w"], network: ForegroundNetwork
    ) -> Iterator[Float[Tensor, "H W"]] | None:
        """Return the mean masks of a backward and a forward run; None for a close-up."""
        context, images = SceneContext(stretch), stretch.images

        def prior_at(index: int) -> Float[np.ndarray, "H W"]:
            return resize_linear(prior[index].numpy(), first.masks.frame_shape[1:])

        known = [prior_at(index) > 0.5 for index in context.samples]
        found = [first.masks.group(stretch.frames[index]).numpy() > 0.5 for index in context.samples]
        samples, objects = context.aligned_samples(list(np.logical_or(known, found)), has_margin=not chunk.is_burst)
        background = estimate_background(samples, objects)
        is_hidden = (np.array(known) & (background.support == 0)).mean() > max(self.close_up_area, np.mean(known) / 2)
        if is_hidden and np.logical_and(known, found).sum() < _MOSTLY * np.sum(known):
            return None

        def run(indices: Sequence[int]) -> Iterator[Detection]:
            detector, seconds = self._detector(network), _frame_seconds(chunk)
            detector.start_from(background, zip(samples, objects, strict=True), images[indices[0]])
            return (detector.update(images[index], seconds, prior_at(index)) for index in indices)

        backward = ProbabilitySpool(torch.from_numpy(each.probability) for each in run(range(len(images))[::-1]))
        forward = enumerate(run(range(len(images))), 1)
        return ((torch.from_numpy(each.probability) + backward.group(-count)) / 2 for count, each in forward)

    def _detector(self, network: ForegroundNetwork) -> ForegroundDetector:
        return ForegroundDetector(network, self.detection, CameraEstimation())


def confirmed_motion(motion: Float[Tensor, "t h w"], change: Change) -> tuple[Tensor, Tensor]:
    """Return the motion masks without the regions in which the network sees nothing, and its masks at their size.

    Optical flow also marks foliage, rain and insects. It adds the parts of an object that the plate has absorbed.
    """
    kept, changes = motion.clone(), motion.clone()
    for frame in (frame for stretch in change.camera.stretches if stretch.is_static for frame in stretch.frames):
        changes[frame] = resize_mask(change.masks.group(frame), motion.shape[1:])
        labels = cv2.connectedComponents((motion[frame] > 0.5).numpy().view(np.uint8))[1].ravel()
        is_kept = 10 * np.bincount(labels, (changes[frame] > 0.5).numpy().ravel()) > np.bincount(labels)
        is_kept[0] = True
        kept[frame] *= torch.from_numpy(is_kept[labels]).view(motion.shape[1:])
    return kept, changes


def _frame_seconds(chunk: Chunk) -> float:
    return max(1 / chunk.frame_rate, _STILL_SECONDS * chunk.is_burst)


def _typical_size_px(masks: ProbabilitySpool) -> float:
    """Return the side of a square with the area of the component that holds the median foreground pixel."""
    regions = (components(masks.group(index).numpy() > 0.5, 4)[1] for index in evenly_spaced(len(masks)))
    areas = np.sort([region.area for each in regions for region in each])
    return float(areas[np.searchsorted(areas.cumsum(), areas.sum() / 2)] ** 0.5) if len(areas) else float("inf")


def _resized(camera: CameraMotion, images: Sequence[Image], size: tuple[int, int]) -> CameraMotion:
    frames, scale = FrameSpool(as_jpeg=False), np.divide(size, camera.stretches[0].images[0].shape[:2])[::-1]
    for image in images:
        frames.append(resize_fast(image, size))
    factors = scale[:, None] / np.append(scale, 1)
    return CameraMotion(
        tuple(
            Stretch(
                frames=each.frames,
                images=frames[each.frames.start : each.frames.stop],
                samples=each.samples and {index: transform * factors for index, transform in each.samples.items()},
            )
            for each in camera.stretches
        )
    )
