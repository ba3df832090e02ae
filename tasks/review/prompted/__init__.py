"""Clicks as SAM 2 prompts: segment the object in the clicked frame, then track it through the shot."""

from tasks.review.prompted._click import ClickContext
from tasks.review.prompted._segmenter import FrameSegmenter
from tasks.review.prompted._tracker import is_refined, propagate_prompt

__all__ = ["ClickContext", "FrameSegmenter", "is_refined", "propagate_prompt"]
