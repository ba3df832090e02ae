"""Runs over many clips: sequentially, one clip per Ray worker, or one chunk of a long clip per worker."""

from tasks.segmentation.runs._cost import estimate_masks
from tasks.segmentation.runs._options import SegmentOptions, segment_options
from tasks.segmentation.runs._progress import SegmentProgress
from tasks.segmentation.runs._segment import SegmentJob, SegmentResult, clip_tasks, segment, workers_for
from tasks.segmentation.runs._warnings import Findings
from tasks.segmentation.runs._workers import ClipWorkers, needs_of_clip, should_parallelise

__all__ = [
    "ClipWorkers",
    "Findings",
    "SegmentJob",
    "SegmentOptions",
    "SegmentProgress",
    "SegmentResult",
    "clip_tasks",
    "estimate_masks",
    "needs_of_clip",
    "segment",
    "segment_options",
    "should_parallelise",
    "workers_for",
]
