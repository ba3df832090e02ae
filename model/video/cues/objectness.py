"""Objectness prior: a small head on frozen DINOv2 features scores how likely each patch shows a movable object."""

from __future__ import annotations

import math
from collections.abc import Iterable
from dataclasses import dataclass, field

import cv2
import numpy as np
import torch
from jaxtyping import Float, UInt8
from torch import Tensor
from torch.nn import functional as F

from model.errors import InputError
from model.images import similar_size
from model.masks.shapes import Image
from model.masks.soft import WHOLE_FRAME, roi_slices
from model.networks.dino_segmenter import PATCH_PX
from model.video.batching import batch_size, batches, on_device
from model.video.cache import segment_with_both
from model.video.chunk import Chunk, Networks, OnProgress, frames_in
from model.video.keyframes import Keyframes, RoiSelection, mean_of_heads
from model.video.masks import Cue, logit_mean


@dataclass(frozen=True, kw_only=True)
class FeatureDiffusion:
    """A random walk that replaces each patch's probability by the mean over the patches that look like it.

    Reflections, smoke and shadows resemble the water, air and ground around them, so the background dilutes them. The
    patches of an object resemble only each other.
    """

    temperature: float = 0.1
    """Of the softmax over cosine similarities that gives the transition probabilities."""
    num_steps: int = 3
    """Steps of the walk."""
    gain: float = 3.0
    """Factor on the logits afterwards, because averaging draws all probabilities towards their mean."""
    label_temperature: float = 0.17
    """The temperature for pseudo-labels, whose features are centred so that what the whole scene shares is ignored."""
    label_threshold: float = 0.33
    """The mean of pseudo-labels that becomes probability 0.5."""

    def diffuse(
        self,
        masks: Float[Tensor, "n rows columns"],
        features: Float[Tensor, "n c rows columns"],
        *,
        are_labels: bool = False,
    ) -> Float[Tensor, "n rows columns"]:
        """Return the diffused masks, on the CPU. Walking across neighbouring keyframes too gained nothing."""
        results = torch.empty(len(masks), masks[0].numel())  # a list would fragment the heap
        mean = features.mean((0, 2, 3), dtype=torch.float32)[:, None] if are_labels else 0.0
        temperature, threshold = (
            (self.label_temperature, self.label_threshold) if are_labels else (self.temperature, 0.5)
        )
        for result, mask, patches in zip(results, masks.flatten(1), features.flatten(2), strict=True):
            unit = F.normalize(patches.float() - mean, dim=0)
            transitions = torch.softmax(unit.T @ unit / temperature, 1)
            walked = mask.to(unit.device)
            for _ in range(self.num_steps):
                walked = transitions @ walked
            result[:] = walked.cpu()
        logits = torch.logit(results, 1e-4) - math.log(threshold / (1 - threshold))
        return torch.sigmoid(self.gain * logits).view_as(masks)


_PATCH_PX = 14
_MAX_OBJECTNESS = 0.93  # so that the absence of motion outvotes it, as on a parked car
_CROP_PATCHES = 8  # per side
_MAX_KEYFRAMES = 500  # the features of one take 1 MB
_TOO_MANY_STILLS = (
    "the frames are too far apart for optical flow, so most masks are displaced: segment them in parts of at most "
    f"{_MAX_KEYFRAMES} frames, in which each frame is segmented on its own"
)


@dataclass(frozen=True, kw_only=True)
class ObjectnessPrior:
    """Runs DINOv2 and the objectness head on keyframes.

    Motion masks miss the parts of an object that stand still, and include its shadow, smoke and spray. The head
    learned from other footage what movable objects look like, but does not know which of them move here. It is the
    bundled one of the default training, or a user's model of the method ``things``.
    """

    keyframe_seconds: float = 0.5
    """Time between keyframes. Every frame of a burst or a time lapse is one."""
    min_keyframes: int = 14
    """A short chunk of a moving camera gets about this many keyframes, by a shorter interval."""
    roi: RoiSelection = field(default_factory=RoiSelection)
    """How the ROI is selected."""
    num_patches: int = 576
    """Patches that DINOv2 spends on a ROI; 18 x 32 if its shape is 16:9."""
    single_image_patches: int = 1296
    """The same for a chunk of one frame."""
    min_stationary_threshold: float = 0.2
    """Without motion, objectness is cut at Otsu's threshold, which is kept between this value and 0.5."""
    diffusion: FeatureDiffusion = field(default_factory=FeatureDiffusion)
    """Removes reflections, smoke and shadows from the objectness."""
    weight: float = 2.0
    """Weight of a cue that is diffused or self-trained; the plain objectness has 1."""

    def keyframes(self, chunk: Chunk) -> list[int]:
        """Return the indices of the keyframes. Each stretch of the camera begins with one."""
        indices = list[int]()
        stride = 1 if chunk.is_stills else frames_in(self.keyframe_seconds, chunk.frame_rate)
        if not chunk.camera.is_static:
            stride = min(stride, math.ceil(len(chunk) / self.min_keyframes))
        for stretch in chunk.camera.stretches:
            indices += stretch.frames[:: max(stride, math.ceil(len(chunk) / _MAX_KEYFRAMES))]
        return indices if chunk.is_stills else chunk.flow.nearest_computed(indices)

    def around(
        self, chunk: Chunk, seeds: Float[Tensor, "t h w"], networks: Networks, on_progress: OnProgress
    ) -> Keyframes:
        """Describe a ROI around the seeds in each keyframe."""
        indices = self.keyframes(chunk)
        size = (seeds.shape[1], seeds.shape[2])
        rois = self.roi.select(seeds, chunk.frame_rate)[indices]
        return self._describe(chunk, indices, rois, size, networks, on_progress)

    def whole_frames(self, chunk: Chunk, indices: list[int], size: tuple[int, int], networks: Networks) -> Keyframes:
        """Describe these frames without cropping them."""
        return self._describe(chunk, indices, WHOLE_FRAME.repeat(len(indices), 1), size, networks, lambda _: None)

    def cue(self, keyframes: Keyframes, motion: Cue, *, is_diffused: bool) -> Cue:
        """Return the objectness of the keyframes."""
        cue = Cue(keyframes.to_masks(keyframes.objectness.clamp(max=_MAX_OBJECTNESS)))
        if not is_diffused:
            return cue
        fused = keyframes.to_patches(logit_mean([cue, motion.at(keyframes.indices)]))
        return Cue(keyframes.to_masks(self.diffusion.diffuse(fused, keyframes.features)), self.weight)

    def _describe(
        self,
        chunk: Chunk,
        indices: list[int],
        rois: Float[Tensor, "n 4"],
        size: tuple[int, int],
        networks: Networks,
        on_progress: OnProgress,
    ) -> Keyframes:
        """Compute the patch features and the objectness of each ROI. All ROIs are resized to their median shape."""
        height, width = chunk.images[0].shape[:2]
        sides = (rois[:, 2:] - rois[:, :2]).median(0).values
        rows, columns = round(float(sides[1]) * height) or 1, round(float(sides[0]) * width) or 1
        num_patches = self.num_patches if len(chunk) > 1 else self.single_image_patches
        shape = similar_size(rows, columns, (_PATCH_PX, _PATCH_PX * num_patches), _PATCH_PX)
        count = batch_size(networks.device, shape)

        def segment(batch: list[tuple[int, Tensor]]) -> tuple[Tensor, ...]:
            crops = np.stack([_crop(chunk.images[index], roi, shape) for index, roi in batch])
            return _run_heads(torch.from_numpy(crops).permute(0, 3, 1, 2), networks)

        outputs = on_device(segment, batches(zip(indices, rois, strict=True), count), networks.device)
        features, objectness, *trained = _concatenated(outputs, len(indices), on_progress)
        return Keyframes(
            indices=indices,
            rois=rois,
            features=features,
            objectness=objectness.cpu().contiguous(),
            trained=trained[0].cpu().contiguous() if trained else None,
            size=size,
            warning=_TOO_MANY_STILLS if chunk.flow.fails and len(chunk) > _MAX_KEYFRAMES else None,
        )


def _concatenated(outputs: Iterable[tuple[Tensor, ...]], length: int, on_progress: OnProgress) -> list[Tensor]:
    """Join the maps of all batches as they arrive. A list of them would double the memory, and fragment the heap."""
    joined = list[Tensor]()
    done = 0
    for output in outputs:
        if not joined:  # with channels last, as the heads read them
            joined = [each.new_empty(length, *each.shape[2:], each.shape[1]).movedim(-1, 1) for each in output]
        for whole, part in zip(joined, output, strict=True):
            whole[done : done + len(part)] = part
        done += len(output[0])
        on_progress(done / length)
    return joined


def crop_objectness(image: Image, roi: Float[Tensor, " 4"], networks: Networks) -> Float[Tensor, "rows columns"]:
    """Return the objectness of a square ROI from few patches. A user's model counts half."""
    side_px = _CROP_PATCHES * _PATCH_PX
    crops = torch.from_numpy(_crop(image, roi, (side_px, side_px))).permute(2, 0, 1)[None]
    _, *heads = _run_heads(crops, networks, _CROP_PATCHES**2)
    return mean_of_heads(*heads)[0].cpu()


@torch.no_grad()
def _run_heads(
    crops: UInt8[Tensor, "b 3 H W"], networks: Networks, num_patches: int | None = None
) -> tuple[Tensor, ...]:
    """Return features and objectness, and the foreground of the user's model if it reads the same tokens."""
    rows, columns = (side // _PATCH_PX for side in crops.shape[2:])
    head = networks.bundled_cue() if networks.bundled_cue else None
    if head is None:
        if networks.objectness is None:
            raise InputError("the objectness prior got no network: set Networks.objectness, or choose another preset")
        prior = networks.objectness()
        found = prior.segment_patches(crops, num_patches) if num_patches else prior.segment(crops)
        assert found.features is not None
        return found.features, found.probabilities[:, 1]
    size = (max(2, rows) * PATCH_PX, max(2, columns) * PATCH_PX)
    found, *trained = segment_with_both(head, networks.cue, crops, size, networks.cache)
    assert found.features is not None
    objectness = F.adaptive_avg_pool2d(found.probabilities[:, -1], (found.features.shape[2], found.features.shape[3]))
    return found.features, objectness, *(each.probabilities[:, -1] for each in trained)


def _crop(image: Image, roi: Float[Tensor, " 4"], size: tuple[int, int]) -> Image:
    crop = image[roi_slices(image.shape, roi)]
    interpolation = cv2.INTER_AREA if crop.shape[0] > size[0] else cv2.INTER_CUBIC
    return np.asarray(cv2.resize(crop, size[::-1], interpolation=interpolation), np.uint8)
