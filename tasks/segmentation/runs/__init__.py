"""Runs over many clips: sequentially, one clip per Ray worker, or one chunk of a long clip per worker."""

from tasks.segmentation.runs._clip_run import SegmentOptions
from tasks.segmentation.runs._cost import estimate_masks
from tasks.segmentation.runs._progress import SegmentProgress
from tasks.segmentation.runs._segment import SegmentResult, clip_tasks, segment
from tasks.segmentation.runs._warnings import Findings

__all__ = ["Findings", "SegmentOptions", "SegmentProgress", "SegmentResult", "clip_tasks", "estimate_masks", "segment"]
