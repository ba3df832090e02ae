"""Shows where a model agrees with the labels of a frame, what it misses, and what it finds in vain."""

from __future__ import annotations

from collections.abc import Sequence

import cv2
import numpy as np

from model.masks.boxes import boxes_of
from model.masks.regions import regions_in
from model.masks.shapes import Ids, Image
from tasks.dataset.annotations import Annotation, boxes_px, match_annotations
from tasks.visualisation.pictures import resized

COLOURS = {"found": (60, 220, 90), "missed": (255, 160, 0), "false": (255, 60, 200)}
MIN_IOU = 0.5

_HEIGHT_PX = 400


def errors_picture(image: Image, objects: Sequence[Annotation], ids: Ids) -> Image:
    """Draw the boxes in ``COLOURS``. One that is too far off is both a miss and a false find."""
    picture = cv2.convertScaleAbs(resized(image, height=_HEIGHT_PX), alpha=0.75)
    match = match_annotations(objects, ids)[1]
    found = boxes_of(regions_in(ids).values()) * np.tile(np.divide(picture.shape[1::-1], ids.shape[::-1]), 2)
    is_match = match.is_counted & (match.iou >= MIN_IOU)
    missed = [each for n, each in enumerate(objects) if not (each.is_ignored or n in match.partner[is_match])]
    boxes = {"found": found[is_match], "false": found[match.is_counted & ~is_match]}
    for what, own in (boxes | {"missed": boxes_px(missed, picture.shape)}).items():
        for left, top, right, bottom in np.rint(own).astype(int).tolist():
            cv2.rectangle(picture, (left, top), (right, bottom), COLOURS[what], 1 if what == "found" else 2)
    return np.asarray(picture)
