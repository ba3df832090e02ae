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
    ClipWorkers,
    Findings,
    SegmentJob,
    SegmentOptions,
    SegmentProgress,
    SegmentResult,
    clip_tasks,
    estimate_masks,
    needs_of_clip,
    segment,
    segment_options,
    workers_for,
)

__all__ = [
    "CORRECTIONS_FILE",
    "CORRECTIONS_FOLDER",
    "MASK_FORMATS",
    "POSTER_FILE",
    "RESULT_FILE",
    "ClipCard",
    "ClipWorkers",
    "CorrectedClip",
    "Findings",
    "ResultFolder",
    "SegmentJob",
    "SegmentOptions",
    "SegmentProgress",
    "SegmentResult",
    "cache_key_of",
    "clip_tasks",
    "cuts_of",
    "estimate_masks",
    "footage_of",
    "needs_of_clip",
    "refresh_gallery",
    "segment",
    "segment_options",
    "workers_for",
    "write_corrected",
]
