"""The output files of ``segment``: masks, videos, export formats and pages, and the summaries that later runs reuse."""

from tasks.segmentation.results._cards import ClipCard, card_of
from tasks.segmentation.results._corrected import CorrectedClip, write_corrected
from tasks.segmentation.results._finished import (
    SUMMARY_FILE,
    cache_key,
    cache_key_of,
    cuts_of,
    has_manual_work,
    read_summary,
    review_status,
    write_summary,
)
from tasks.segmentation.results._formats import (
    MASK_FORMATS,
    FormatWriter,
    add_formats,
    missing_formats,
    require_formats,
)
from tasks.segmentation.results._gallery import refresh_gallery, write_gallery
from tasks.segmentation.results._records import record_of, write_records
from tasks.segmentation.results._relink import footage_of
from tasks.segmentation.results._result_folder import (
    CORRECTIONS_FILE,
    CORRECTIONS_FOLDER,
    FOOTAGE_FILE,
    POSTER_FILE,
    RESULT_FILE,
    ResultFolder,
)
from tasks.segmentation.results._videos import frame_rate
from tasks.segmentation.results._write import ClipSummary, write_clip

__all__ = [
    "CORRECTIONS_FILE",
    "CORRECTIONS_FOLDER",
    "FOOTAGE_FILE",
    "MASK_FORMATS",
    "POSTER_FILE",
    "RESULT_FILE",
    "SUMMARY_FILE",
    "ClipCard",
    "ClipSummary",
    "CorrectedClip",
    "FormatWriter",
    "ResultFolder",
    "add_formats",
    "cache_key",
    "cache_key_of",
    "card_of",
    "cuts_of",
    "footage_of",
    "frame_rate",
    "has_manual_work",
    "missing_formats",
    "read_summary",
    "record_of",
    "refresh_gallery",
    "require_formats",
    "review_status",
    "write_clip",
    "write_corrected",
    "write_gallery",
    "write_records",
    "write_summary",
]
