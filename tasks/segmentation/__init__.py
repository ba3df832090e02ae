"""Footage becomes masks, overlays and a page, with a record of where each mask comes from; a model is not needed.

A frame becomes its mask in steps, which ``runs/_clip_run.py`` takes a clip through::

    pieces/     is it a new picture, and of which shot?
    motion/     what moves in it, by a network that sees optical flow
    things/     the whole thing that this belongs to, by features or by colours
    motion/     which object each pixel belongs to (_apart.py)
    masks/      all this at the size of the frame, refined by the image
    results/    the mask, the overlay and the page, as files

``runs`` does so for many clips, and ``dataset`` for those of a dataset.
"""

from tasks.segmentation.masks import ClipSegments, MaskRefiner, build_refiner, foreground_mask
from tasks.segmentation.motion import ClipOptions, ClipSegmenter, NeighbourFlows
from tasks.segmentation.results import (
    CORRECTIONS_FILE,
    CORRECTIONS_FOLDER,
    MASK_FORMATS,
    POSTER_FILE,
    RESULT_FILE,
    ClipCard,
    CorrectedClip,
    ResultFolder,
    cuts_of,
    footage_of,
    refresh_gallery,
    request_of,
    write_corrected,
)
from tasks.segmentation.runs import (
    ClipWorkers,
    SegmentJob,
    SegmentOptions,
    SegmentProgress,
    SegmentResult,
    choose_stride,
    clip_tasks,
    estimate_masks,
    needs_of_clip,
    segment,
    with_model,
    without_model,
    workers_for,
)
from tasks.segmentation.things import FittingSegmenter, ThingsOptions

__all__ = [
    "CORRECTIONS_FILE",
    "CORRECTIONS_FOLDER",
    "MASK_FORMATS",
    "POSTER_FILE",
    "RESULT_FILE",
    "ClipCard",
    "ClipOptions",
    "ClipSegmenter",
    "ClipSegments",
    "ClipWorkers",
    "CorrectedClip",
    "FittingSegmenter",
    "MaskRefiner",
    "NeighbourFlows",
    "ResultFolder",
    "SegmentJob",
    "SegmentOptions",
    "SegmentProgress",
    "SegmentResult",
    "ThingsOptions",
    "build_refiner",
    "choose_stride",
    "clip_tasks",
    "cuts_of",
    "estimate_masks",
    "footage_of",
    "foreground_mask",
    "needs_of_clip",
    "refresh_gallery",
    "request_of",
    "segment",
    "with_model",
    "without_model",
    "workers_for",
    "write_corrected",
]
