"""Clicks that outline an object anew, by SAM 2: in their frame, and through the shot."""

from tasks.review.outlines._follow import is_outlined
from tasks.review.outlines._in_clip import follow_outline
from tasks.review.outlines._meaning import Pointing
from tasks.review.outlines._outline import Outliner
from tasks.review.outlines._view import load_sam2

__all__ = ["Outliner", "Pointing", "follow_outline", "is_outlined", "load_sam2"]
