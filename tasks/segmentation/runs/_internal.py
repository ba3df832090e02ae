"""What other packages take from the private modules of this one. These names carry no promise."""

from tasks.segmentation.runs._clip_run import ClipTask
from tasks.segmentation.runs._segment import find_clips

__all__ = ["ClipTask", "find_clips"]
