"""What a person corrected, as data and on the disk, and what that makes of each frame."""

from tasks.review.corrections._clip import ClipReview, Span
from tasks.review.corrections._corrections import (
    Click,
    Correction,
    Outline,
    Painted,
    Stroke,
    clicks_on,
    frames_of,
    gone,
    names_of,
    new_id,
    outlines_of,
    parse_correction,
)

__all__ = [
    "Click",
    "ClipReview",
    "Correction",
    "Outline",
    "Painted",
    "Span",
    "Stroke",
    "clicks_on",
    "frames_of",
    "gone",
    "names_of",
    "new_id",
    "outlines_of",
    "parse_correction",
]
