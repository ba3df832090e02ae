"""A review session: the open clips, and the threads that propagate edits, measure masks, transcode and save."""

from tasks.review.session._browser import display_stride, encode_runs
from tasks.review.session._open_clip import Job, OpenClip
from tasks.review.session._session import ReviewSession

__all__ = ["Job", "OpenClip", "ReviewSession", "display_stride", "encode_runs"]
