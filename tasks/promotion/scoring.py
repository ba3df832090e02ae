"""Measures two models on one excerpt, by evidence that depends on neither.

``mask_quality`` gets its motion masks and features from raw change and from the bundled networks.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import cache, partial

import cv2
import numpy as np
import torch
from jaxtyping import Float
from torch import Tensor

from model.masks.resize import downscale, resize_linear
from model.masks.shapes import Ids, Image, Mask, select_components
from model.masks.soft import resize_mask, roi_slices
from model.metrics.quality import Masks, QualityCues, RoiFeatures, agreement, mask_quality
from model.optical_flow.dis import DisEstimator
from model.types import CLEAR_CHANGE
from model.video.cache import MeasurementCache, cached
from model.video.cues.trained import rois_around
from tasks.dataset.windows import spread
from tasks.promotion.evidence import MaskMeasures, MeasuredClip
from tasks.promotion.excerpts import Excerpt, Segmented, camera_name
from tasks.promotion.objects import MAX_PIXELS, ObjectScores, ObjectScoring
from tasks.registry.model_files import load_model, load_motion_model
from tasks.training.detector.motion import WindowMotion, read_footage
from tasks.weights.bundled import GWM_MODEL

MAX_AREA = 0.8
"""A mask that covers a larger fraction of the frame counts as full."""

MIN_AREA = 0.002
"""A mask that covers a smaller fraction of the frame counts as empty."""

_SIDE_PX = 448
_NUM_WITH_FEATURES = 4
_FALSE_MASK_PENALTY = 0.3  # about what finding a faint object gains
_SUBJECT_RIM = 0.2  # of the frame's height; within half of it, motion may be a part that the teacher has missed
_MIN_CHANGED = 0.1  # of a motion mask


class Scoring:
    """Holds the teacher's ``labels`` of an excerpt, and the motion of its window."""

    def __init__(
        self, excerpt: Excerpt, labels: Segmented, extract: CueExtractor, *, is_for_subject: bool = False
    ) -> None:
        """With ``is_for_subject``, a mask earns nothing for the motion away from the teacher's subject."""
        start = excerpt.window.frames.start
        motion = WindowMotion(read_footage(excerpt.window, MAX_PIXELS), [frame - start for frame in excerpt.scored])
        self._excerpt = excerpt
        self._tracked = [frame - start for frame in excerpt.tracked]
        self._cues = extract(excerpt.read_images, excerpt.scored, labels.masks, motion.levels)
        if is_for_subject:
            self._cues = near_subject(self._cues, labels.masks)
        self._objects = ObjectScoring(motion, self._by_frame(labels))
        self._measures = dict[Segmented, MaskMeasures]()
        self._min_areas = np.minimum(labels.masks.mean((1, 2)) / 4, MIN_AREA)
        self._rectangle = self._measure(centre_rectangle(labels.masks))

    def measure(self, challenger: Segmented, baseline: Segmented) -> MeasuredClip:
        """Return the measures of both."""
        own, other = self._objects.scores(self._by_frame(challenger), self._by_frame(baseline))
        return MeasuredClip(
            clip=str(self._excerpt),
            camera=camera_name(self._excerpt.window),
            recording=self._excerpt.window.clip.video_id,
            footage=self._excerpt.footage,
            challenger=self._measures_of(challenger, own),
            champion=self._measures_of(baseline, other),
            rectangle=self._rectangle,
            num_objects=own.num_objects / own.num_frames,
            likeness=agreement(challenger.masks, baseline.masks),
        )

    def _measures_of(self, found: Segmented, objects: ObjectScores) -> MaskMeasures:
        if found not in self._measures:
            self._measures[found] = self._measure(found.masks)
        return replace(
            self._measures[found],
            objects=objects.f1,
            precision=objects.precision,
            recall=objects.recall,
            objects_per_frame=objects.num_boxes / objects.num_frames,
            split_per_frame=objects.num_split / objects.num_frames,
            clutter_per_frame=objects.num_clutter / objects.num_frames,
        )

    def _by_frame(self, found: Segmented) -> dict[int, Ids]:
        return dict(zip(self._tracked, found.ids, strict=True))

    def _measure(self, masks: Masks) -> MaskMeasures:
        """A small mask is not empty if the teacher's is as small."""
        areas = masks.mean((1, 2))
        return MaskMeasures(
            agreement=score_masks(masks, self._cues),
            empty=float((areas < self._min_areas).mean()),
            full=float((areas > MAX_AREA).mean()),
        )


def near_subject(cues: QualityCues, subject: Masks) -> QualityCues:
    """Return the cues without the motion that is far from the subject."""
    rim = np.ones((round(_SUBJECT_RIM * subject.shape[1]) | 1,) * 2, np.uint8)
    moving = cues.moving & np.array([cv2.dilate(each.view(np.uint8), rim) > 0 for each in subject])
    return replace(cues, moving=moving, objects=subject | moving)


def scoring_of(
    excerpt: Excerpt, labels: Segmented, device: str, *, with_features: bool, is_for_subject: bool = False
) -> Scoring:
    """Return the scoring of an excerpt. Its networks are loaded once in a process."""
    return Scoring(excerpt, labels, _extractor(device, with_features), is_for_subject=is_for_subject)


@cache
def _extractor(device: str, with_features: bool) -> CueExtractor:
    return CueExtractor(device, with_features=with_features)


def centre_rectangle(like: Masks) -> Masks:
    """Return masks of the same shape that cover the central half of the rows and columns, whatever they show."""
    height, width = like.shape[1:]
    masks = np.zeros_like(like)
    masks[:, height // 4 : height - height // 4, width // 4 : width - width // 4] = True
    return masks


def score_masks(masks: Masks, cues: QualityCues) -> float:
    """Return ``mask_quality``; or a penalty, so that masks far from any object are worse than none."""
    return mask_quality(masks, cues) or -_FALSE_MASK_PENALTY * float(masks.any((1, 2)).mean())


class CueExtractor:
    """Holds the motion network, and DINOv2 if ``with_features``.

    A retraining scores the same frames in up to three comparisons, so the networks' outputs are kept in memory.
    """

    def __init__(self, device: str = "cpu", *, with_features: bool = True) -> None:
        self._device = device
        self._cache = MeasurementCache()
        self._flow = DisEstimator()
        self._motion = load_motion_model(device).method
        self._backbone = load_model(str(GWM_MODEL), device=device).method if with_features else None

    def __call__(
        self,
        read: Callable[[Sequence[int]], list[Image]],
        frames: Sequence[int],
        labels: Masks,
        changes: Sequence[Float[np.ndarray, "_h _w"]],
    ) -> QualityCues:
        """Return the cues of some frames of a clip, whose images ``read`` returns.

        ``labels`` are the teacher's masks of these frames, and ``changes`` are from ``model.video.change.changes_in``.
        """
        images = read(frames)
        flowing = (self._flowing(read([frame, frame + 1, frame - 1]), labels.shape[1:]) for frame in frames)
        moving = np.stack(list(map(_moving, flowing, changes)))
        subject = labels if labels.any() else moving
        rois = rois_around(torch.from_numpy(subject).float(), 1.0)
        features = []
        if self._backbone is not None:
            for frame in spread(np.flatnonzero(subject.any((1, 2))).tolist(), _NUM_WITH_FEATURES):
                crop = images[frame][roi_slices(images[frame].shape, rois[frame])]
                found = cached(self._cache, ("features", crop), partial(self._features, crop))
                features.append(RoiFeatures(frame=frame, roi=rois[frame], features=found))
        small = [downscale(image, _SIDE_PX) for image in images]
        return QualityCues(images=small, moving=moving, objects=labels | moving, features=features)

    def _features(self, crop: Image) -> Float[Tensor, "c rows columns"]:
        assert self._backbone is not None
        found = self._backbone.segment(_channels_first(crop)[None]).features
        assert found is not None
        return found[0].cpu()

    def _flowing(self, images: Sequence[Image], size: tuple[int, ...]) -> Mask:
        """Return what moves in the first image, on average over its optical flow to the others."""
        soft = cached(self._cache, ("motion", images), partial(self._motion_probability, images))
        mask = (resize_mask(soft, size) > 0.5).numpy()
        return mask if mask.mean() >= MIN_AREA else np.zeros_like(mask)

    def _motion_probability(self, images: Sequence[Image]) -> Float[Tensor, "h w"]:
        first, *others = (_channels_first(downscale(image, _SIDE_PX)) for image in images)
        flows = self._flow.flow([(self._flow.encode(first), self._flow.encode(other)) for other in others])
        batch = first.expand(len(others), -1, -1, -1).to(self._device)
        found = self._motion.segment(batch, torch.stack(list(flows)).to(self._device))
        return found.probabilities[:, 1].mean(0).cpu()


def _moving(flowing: Mask, change: Float[np.ndarray, "_h _w"]) -> Mask:
    """Return what clearly changes, and the motion masks around it. Those alone also mark noise in faint footage."""
    is_changed = resize_linear(change, flowing.shape) > CLEAR_CHANGE
    large = select_components(is_changed, is_changed, lambda area, _: area >= MIN_AREA / 4 * flowing.size)
    confirmed = select_components(flowing, is_changed, lambda area, changed: changed > _MIN_CHANGED * area)
    return np.asarray(large | confirmed)


def _channels_first(image: Image) -> Tensor:
    return torch.from_numpy(np.ascontiguousarray(image)).permute(2, 0, 1)
