"""The pictures of a training's page: the masks before, after, and what the new model added and removed."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from typing import NamedTuple

import cv2
import numpy as np
import torch

from model.masks.resize import resize_fast, resize_nearest
from model.masks.shapes import Image, Mask
from model.masks.soft import roi_slices
from model.video.cache import MeasurementCache
from model.video.cues.trained import rois_around
from tasks.base.errors import InputError
from tasks.promotion.compare import ComparedClip, Comparison, Model
from tasks.promotion.evidence import Evidence
from tasks.visualisation.pages import jpeg_data_uri
from tasks.visualisation.pictures import objects_overlay, overlay

ADDED = (0, 200, 255)
REMOVED = (255, 160, 0)
_KEPT = (255, 255, 255)
_HEIGHT_PX = 256
_MAX_SINGLE_IMAGES = 8


class Row(NamedTuple):
    """Three pictures of a frame as data URIs, and the gain of its clip in points."""

    title: str
    pictures: list[str]
    gain: float | None = None


def video_rows(clips: Sequence[ComparedClip], evidence: Evidence) -> list[Row]:
    """Show a frame of each clip: first those with objects that only the model finds, then the largest differences."""
    rows = []
    new_px = {clip: np.array(list(map(_new_area_px, clip.baseline.masks, clip.challenger.masks))) for clip in clips}
    for clip in sorted(clips, key=lambda clip: (-new_px[clip].max(), -abs(evidence.gain_of(clip.measured)))):
        changed_px = (clip.challenger.masks ^ clip.baseline.masks).sum((1, 2))
        index = int((new_px[clip] if new_px[clip].any() else changed_px).argmax())
        frame = clip.excerpt.scored[index]
        before, after = (each.ids[clip.excerpt.tracked.index(frame)] for each in (clip.baseline, clip.challenger))
        pictures = _pictures(clip.excerpt.read_images([frame])[0], before, after)
        rows.append(Row(_title(clip, frame), pictures, 100 * evidence.gain_of(clip.measured)))
    return rows


def single_image_rows(comparison: Comparison, clips: Sequence[ComparedClip], earlier: Model) -> list[Row]:
    """Show both models on one frame of the first clips, without the video around it."""
    if not clips or comparison.challenger.experiment.method.predictor == "student":
        return []
    predictors = [comparison.spec(each).load(comparison.device).predictor for each in (earlier, comparison.challenger)]
    rows = []
    with suppress(InputError):  # a model of optical flow refuses single images
        for clip in clips[:_MAX_SINGLE_IMAGES]:
            frame = clip.excerpt.scored[int(clip.baseline.masks.sum((1, 2)).argmax())]
            (image,) = clip.excerpt.read_images([frame])
            cache = MeasurementCache()
            before, after = (next(each.with_cache(cache).predict([image])).mask for each in predictors)
            rows.append(Row(_title(clip, frame), _pictures(image, before, after)))
    return rows


def difference_picture(image: Image, before: Mask, after: Mask) -> Image:
    """Colour the added and the removed pixels on a dark grey copy of the image."""
    grey = cv2.cvtColor(cv2.cvtColor(image, cv2.COLOR_RGB2GRAY) // 2, cv2.COLOR_GRAY2RGB)
    picture = overlay(grey, before & after, colour=_KEPT, opacity=0.25)
    picture[after & ~before] = ADDED
    picture[before & ~after] = REMOVED
    return picture


def _new_area_px(before: Mask, after: Mask) -> int:
    """Return the area of the regions that touch no mask of the baseline."""
    labels = cv2.connectedComponents(after.astype(np.uint8))[1]
    return int(np.count_nonzero(after & ~np.isin(labels, labels[before])))


def _title(clip: ComparedClip, frame: int) -> str:
    return f"{clip.excerpt.window.clip.clip}, frame {frame}"


def _pictures(image: Image, before: np.ndarray, after: np.ndarray) -> list[str]:
    """Draw two masks or label maps and their difference, zoomed in on the objects."""
    roi = rois_around([torch.from_numpy((before > 0) | (after > 0)).float()], 1.0)[0]
    half = (roi[2:] - roi[:2]).max() / 2  # keeps the frame's aspect ratio
    centre = ((roi[:2] + roi[2:]) / 2).clamp(half, 1 - half)
    roi = torch.cat([centre - half, centre + half])
    size = (_HEIGHT_PX, max(1, _HEIGHT_PX * image.shape[1] // image.shape[0]))
    crop = resize_fast(np.ascontiguousarray(image[roi_slices(image.shape, roi)]), size)
    old, new = (resize_nearest(ids[roi_slices(ids.shape, roi)].astype(np.uint16), size) for ids in (before, after))
    pictures = [objects_overlay(crop, ids, numbered=False) for ids in (old, new)]
    pictures.append(difference_picture(crop, old > 0, new > 0))
    return [jpeg_data_uri(picture, height=_HEIGHT_PX) for picture in pictures]
