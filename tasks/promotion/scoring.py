"""Measures two models on one excerpt, by evidence that depends on neither."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import cache

import numpy as np

from model.masks.shapes import Ids, Image
from model.metrics.quality import Masks, agreement
from model.video.footage import Footage
from tasks.promotion.cues import MIN_AREA, CueExtractor, score_masks
from tasks.promotion.evidence import MaskMeasures, MeasuredClip
from tasks.promotion.excerpts import Excerpt, Segmented
from tasks.promotion.objects import MAX_PIXELS, ObjectScores, ObjectScoring
from tasks.training.detector.motion import WindowMotion, read_footage

MAX_AREA = 0.8
"""A mask that covers a larger fraction of the frame counts as full."""


class Scoring:
    """Holds the teacher's ``labels`` and the motion of a window.

    Args:
        scored, tracked: positions in the footage of the frames that ``Segmented`` has.
        read: returns frames by such positions.
    """

    def __init__(
        self,
        footage: Footage,
        scored: Sequence[int],
        tracked: Sequence[int],
        labels: Segmented,
        read: Callable[[Sequence[int]], list[Image]],
        extract: CueExtractor,
    ) -> None:
        motion = WindowMotion(footage, scored)
        self._tracked = tracked
        self._cues = extract(read, scored, labels.masks, motion.levels)
        self._objects = ObjectScoring(motion, self._by_frame(labels))
        self._measures = dict[Segmented, MaskMeasures]()
        self._min_areas = np.minimum(labels.masks.mean((1, 2)) / 4, MIN_AREA)
        self._rectangle = self._measure(centre_rectangle(labels.masks))

    def measure(self, challenger: Segmented, baseline: Segmented) -> MeasuredClip:
        """Return the measures of both, without a name."""
        own, other = self._objects.scores(self._by_frame(challenger), self._by_frame(baseline))
        return MeasuredClip(
            clip="",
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


def scoring_of(excerpt: Excerpt, labels: Segmented, device: str, *, with_features: bool) -> Scoring:
    """Return the scoring of an excerpt."""
    start = excerpt.window.frames.start
    return Scoring(
        read_footage(excerpt.window, MAX_PIXELS),
        [frame - start for frame in excerpt.scored],
        [frame - start for frame in excerpt.tracked],
        labels,
        lambda positions: excerpt.read_images([start + each for each in positions]),
        _extractor(device, with_features),
    )


@cache
def _extractor(device: str, with_features: bool) -> CueExtractor:
    return CueExtractor(device, with_features=with_features)


def centre_rectangle(like: Masks) -> Masks:
    """Return masks of the same shape that cover the central half of the rows and columns, whatever they show."""
    height, width = like.shape[1:]
    masks = np.zeros_like(like)
    masks[:, height // 4 : height - height // 4, width // 4 : width - width // 4] = True
    return masks
