"""Clips that somebody works on, and the threads that search, measure, copy and save them."""

from tasks.review.desk._desk import Desk
from tasks.review.desk._open_clip import Job, OpenClip

__all__ = ["Desk", "Job", "OpenClip"]
