"""Segments footage into result folders, and the clips of a dataset into its masks table.

The masks come from ``tasks.prediction``. ``results`` writes a clip's masks, overlay, page and provenance, ``runs``
distributes many clips over Ray workers, and ``dataset`` does both for a dataset.
"""

from tasks.segmentation.results import (
    CORRECTIONS_FILE,
    CORRECTIONS_FOLDER,
    MASK_FORMATS,
    POSTER_FILE,
    RESULT_FILE,
    ClipCard,
    CorrectedClip,
    ResultFolder,
    cache_key_of,
    cuts_of,
    footage_of,
    refresh_gallery,
    write_corrected,
)
from tasks.segmentation.runs import (
    Findings,
    SegmentOptions,
    SegmentProgress,
    SegmentResult,
    clip_tasks,
    estimate_masks,
    segment,
)

__all__ = [
    "CORRECTIONS_FILE",
    "CORRECTIONS_FOLDER",
    "MASK_FORMATS",
    "POSTER_FILE",
    "RESULT_FILE",
    "ClipCard",
    "CorrectedClip",
    "Findings",
    "ResultFolder",
    "SegmentOptions",
    "SegmentProgress",
    "SegmentResult",
    "cache_key_of",
    "clip_tasks",
    "cuts_of",
    "estimate_masks",
    "footage_of",
    "refresh_gallery",
    "segment",
    "write_corrected",
]
