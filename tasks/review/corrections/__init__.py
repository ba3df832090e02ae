"""Corrections as data: their types, their files, and how they apply to a frame."""

from tasks.review.corrections._clip import ClipReview, Span
from tasks.review.corrections._corrections import (
    Click,
    Correction,
    PixelEdit,
    Prompt,
    Split,
    Stroke,
    edited_frames,
    new_id,
    object_names,
    parse_correction,
    prompt_points,
    prompts_for,
    removed_objects,
)

__all__ = [
    "Click",
    "ClipReview",
    "Correction",
    "PixelEdit",
    "Prompt",
    "Span",
    "Split",
    "Stroke",
    "edited_frames",
    "new_id",
    "object_names",
    "parse_correction",
    "prompt_points",
    "prompts_for",
    "removed_objects",
]
