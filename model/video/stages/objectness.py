"""Objectness prior: a small head on frozen DINOv2 features scores how likely each patch shows a movable object."""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import ClassVar

import cv2
import numpy as np
import torch
from jaxtyping import Bool, Float
from torch import Tensor

from model.errors import InputError
from model.images import similar_size
from model.masks import Image
from model.masks.soft import WHOLE_FRAME, crop_mask, paste_masks, roi_slices
from model.video._chunk import Chunk, Keyframes, Stage, decode_jpeg
from model.video._flow import FrameBatch
from model.video._masks import Cue, logit_mean, mask_area, motion_reliability, otsu_threshold, recentre
from model.video._roi import RoiSelection
from model.video.stages._bursts import changed_objects
from model.video.stages._diffusion import FeatureDiffusion
from model.video.stages.propagation import propagate_keyframes

_KEYFRAMES = "keyframes"
_JPEG_QUALITY = 95  # keyframes wait in memory until the motion is known
_BATCH_SIZE = 4
_PATCH_PX = 14
_MIN_THINNED = 5  # fewer keyframes are all used
_MAX_STILLS = 500  # the features of a keyframe take 1 MB
_TOO_MANY_STILLS = (
    "the frames are too far apart for optical flow, so most masks are displaced: segment them in parts of at most "
    f"{_MAX_STILLS} frames, in which each frame is segmented on its own"
)
_ADVICE = "run it again with --resting, which also segments stationary objects"
_WEAK = "the motion is weak, so the masks rest on appearance: check them in gwm review, as the object may be stationary"
_TOO_WEAK = f"an object was seen, but its motion is too weak to tell it from the camera's: if it moves, {_ADVICE}"


@dataclass(frozen=True, kw_only=True)
class ObjectnessPrior(Stage):
    """Runs DINOv2 and the objectness head on a ROI around the motion in each keyframe.

    Motion masks miss the parts of an object that stand still, and include its shadow, smoke and spray. The head
    (``model/methods/things.py``) learned from motion masks of other footage what movable objects look like, but does
    not know which of them move here. The stage provides ``chunk.keyframes`` with the cue ``objectness``, and adds the
    foreground so far to ``chunk.cues`` as ``motion``.

    With a static camera or weak motion, the cue is the fusion of objectness and motion after ``FeatureDiffusion``.

    Every frame of a burst or a time lapse is a keyframe. In a static camera's burst, the objects that differ between
    the stills replace the motion masks.
    """

    relative_cost: ClassVar[float] = 4.0

    keyframe_stride: int = 3
    """Every n-th frame is a keyframe."""
    long_chunk_frames: int = 128
    """Chunks with more frames use twice that stride."""
    static_keyframe_stride: int = 6
    """Minimum stride with a static camera, where background subtraction supplies the detail."""
    include_stationary: bool = False
    """Segment every object, whether it moves or not. A single image is always treated this way."""
    roi: RoiSelection = field(default_factory=RoiSelection)
    """How the ROI is selected."""
    input_size: tuple[int, int] = (252, 448)
    """Rows and columns at which DINOv2 sees a 16:9 ROI. Other shapes get as many pixels."""
    single_image_size: tuple[int, int] = (378, 672)
    """The same if there is only one keyframe."""
    min_stationary_threshold: float = 0.2
    """Without motion, objectness is cut at Otsu's threshold, which is kept between this value and 0.5."""
    min_agreement: float = 0.84
    """Weak motion is confirmed if its fusion with the objectness exceeds this on ``min_agreement_area``."""
    min_agreement_area: float = 0.002
    """A fraction of the frame."""
    agreement_keyframes: int = 8
    """Number of keyframes on which the agreement is measured."""
    min_contrast: float = 0.08
    """It is also confirmed if its mean on the objects exceeds that elsewhere by this much. From half of this, an empty
    result gets a warning."""
    min_speed: float = 0.001
    """The contrast counts only on objects that outrun the scene by this fraction of the frame width per frame."""
    diffusion: FeatureDiffusion = field(default_factory=FeatureDiffusion)
    """Removes reflections, smoke and shadows from the objectness."""
    diffusion_weight: float = 2.0
    """Weight of the diffused cue."""

    def observe(self, chunk: Chunk, batch: FrameBatch) -> None:
        """Keep the keyframes as JPEG."""
        is_long = chunk.num_frames > self.long_chunk_frames
        stride, kept = self.keyframe_stride * (2 if is_long else 1), chunk.kept[_KEYFRAMES]
        stride = 1 if chunk.spacing.is_stills and chunk.num_frames <= _MAX_STILLS else stride
        for index in [index for index in kept if index % stride]:
            del kept[index]
        for index, image in batch.every(stride):
            kept[index] = np.asarray(cv2.imencode(".jpg", image, [cv2.IMWRITE_JPEG_QUALITY, _JPEG_QUALITY])[1])

    def run(self, chunk: Chunk) -> None:
        """Compute features and objectness of the keyframes, unless nothing moves."""
        needs_motion = not self.include_stationary and chunk.num_frames > 1
        is_static, indices = needs_motion and chunk.flow.camera_is_static, list(chunk.kept[_KEYFRAMES])
        if is_static and len(indices) >= _MIN_THINNED and not chunk.spacing.is_stills:
            indices = indices[:: math.ceil(self.static_keyframe_stride / indices[1])]
        jpegs = [chunk.kept[_KEYFRAMES][index] for index in indices]
        if not needs_motion:
            motion = self._stationary_objects(chunk, indices)
        elif is_static and chunk.spacing.is_burst:
            motion = changed_objects(self._stationary_objects(chunk, indices), [decode_jpeg(each) for each in jpegs])
        else:
            motion = self._motion(chunk, indices)
        if not motion.any():
            chunk.set_foreground(motion)
            return
        if chunk.spacing.flow_fails and chunk.num_frames > _MAX_STILLS:
            chunk.warning = _TOO_MANY_STILLS
        rois = self.roi.select(motion)[indices]
        features, objectness = self._describe(chunk, jpegs, rois, chunk.on_progress)
        cue, reliability = Cue(paste_masks(objectness, rois, motion.shape[1:])), motion_reliability(mask_area(motion))
        if is_static or (needs_motion and chunk.weak_motion is not None):
            fused = logit_mean([cue, Cue(motion[indices], reliability[indices])])
            patches = [crop_mask(mask, roi, features.shape[-2:]) for mask, roi in zip(fused, rois, strict=True)]
            diffused = self.diffusion.diffuse(torch.stack(patches), features)
            cue = Cue(paste_masks(diffused, rois, motion.shape[1:]), self.diffusion_weight)
        chunk.keyframes = Keyframes(
            indices=indices, jpegs=jpegs, rois=rois, features=features, cues={"objectness": cue}
        )
        chunk.cues["motion"] = Cue(motion, reliability)

    def _stationary_objects(self, chunk: Chunk, indices: list[int]) -> Float[Tensor, "t h w"]:
        """Return a substitute for the motion masks from the objectness of whole frames."""
        objectness, _ = self._whole_frames(chunk, indices)
        threshold = min(max(otsu_threshold(objectness), self.min_stationary_threshold), 0.5)
        return propagate_keyframes(recentre(objectness, threshold), indices, chunk.flow)

    def _motion(self, chunk: Chunk, indices: list[int]) -> Float[Tensor, "t h w"]:
        """Return the motion masks, or the objects on which weak motion lies."""
        if (weak := chunk.weak_motion) is not None:
            sample = indices[:: math.ceil(len(indices) / self.agreement_keyframes)]
            objectness, objects = self._whole_frames(chunk, sample)
            agreement = logit_mean([Cue(objectness), Cue(weak[sample])]).flatten(1)
            speed = np.mean([chunk.flow.speed(mask, index, 1) for mask, index in zip(objects, sample, strict=True)])
            contrast = _contrast(weak[sample], objects > 0.5) if speed > self.min_speed else 0.0
            is_agreed = float(agreement.quantile(1 - self.min_agreement_area, 1).mean()) > self.min_agreement
            if is_agreed or contrast > self.min_contrast:
                objectness, objects = self._whole_frames(chunk, indices)
                seeds = objects if contrast > self.min_contrast else logit_mean([Cue(objectness), Cue(weak[indices])])
                chunk.warning = _WEAK
                return propagate_keyframes(seeds, indices, chunk.flow)
            if contrast > self.min_contrast / 2:
                chunk.warning = _TOO_WEAK
        return torch.stack(list(chunk.foregrounds()))

    def _whole_frames(self, chunk: Chunk, indices: list[int]) -> tuple[Float[Tensor, "n h w"], Float[Tensor, "n h w"]]:
        """Return the objectness of whole keyframes, before and after diffusion."""
        jpegs, rois = [chunk.kept[_KEYFRAMES][index] for index in indices], WHOLE_FRAME.repeat(len(indices), 1)
        features, objectness = self._describe(chunk, jpegs, rois)
        size = chunk.segments.frame_shape[1:]
        return paste_masks(objectness, rois, size), paste_masks(
            self.diffusion.diffuse(objectness, features), rois, size
        )

    def _describe(
        self,
        chunk: Chunk,
        jpegs: Sequence[Image],
        rois: Float[Tensor, "n 4"],
        on_progress: Callable[[float], None] = lambda fraction: None,
    ) -> tuple[Float[Tensor, "n c rows columns"], Float[Tensor, "n rows columns"]]:
        """Return the patch features and the objectness of each ROI. All ROIs are resized to their median shape."""
        if chunk.networks.objectness is None:
            raise InputError("the stage ObjectnessPrior got no network: set Networks.objectness, or remove the stage")
        network, outputs = chunk.networks.objectness(), []
        height, width = decode_jpeg(jpegs[0]).shape[:2]
        sides = (rois[:, 2:] - rois[:, :2]).median(0).values
        rows, columns = round(float(sides[1]) * height) or 1, round(float(sides[0]) * width) or 1
        budget = self.input_size if len(chunk.kept[_KEYFRAMES]) > 1 else self.single_image_size
        size = similar_size(rows, columns, budget, _PATCH_PX)
        for start in range(0, len(jpegs), _BATCH_SIZE):
            batch = zip(jpegs[start : start + _BATCH_SIZE], rois[start:], strict=False)
            crops = np.stack([_crop(decode_jpeg(jpeg), roi, size) for jpeg, roi in batch])
            outputs.append(network.segment(torch.from_numpy(crops).permute(0, 3, 1, 2)))
            on_progress(min(1.0, (start + _BATCH_SIZE) / len(jpegs)))
        features = torch.cat([output.features for output in outputs if output.features is not None])
        return features, torch.cat([output.probabilities[:, 1] for output in outputs]).cpu()


def _contrast(masks: Float[Tensor, "n h w"], regions: Bool[Tensor, "n h w"]) -> float:
    """Return by how much soft masks are higher inside their regions than outside; a frame without one counts as 0."""
    inside, outside = ((masks * part).sum((1, 2)) / part.sum((1, 2)) for part in (regions, ~regions))
    return float((inside - outside).nan_to_num(0.0).mean())


def _crop(image: Image, roi: Float[Tensor, " 4"], size: tuple[int, int]) -> Image:
    crop = image[roi_slices(image.shape, roi)]
    interpolation = cv2.INTER_AREA if crop.shape[0] > size[0] else cv2.INTER_CUBIC
    return np.asarray(cv2.resize(crop, size[::-1], interpolation=interpolation), np.uint8)
