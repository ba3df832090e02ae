"""Runs legacy students: the ``realtime`` models that were trained before ``ForegroundNetwork`` existed."""

from model.video.former._pipeline import LegacyRealtime
from model.video.former._segmentation import StudentSegmentation

__all__ = ["LegacyRealtime", "StudentSegmentation"]
