"""Corrections of masks by a person: what they mean in the whole clip, and results that have them.

Masks are a function of what was found and of the corrections, which are kept beside them::

    out/<clip>/corrections.json   what was done, in order
    out/<clip>/corrections/       the pixels that each click and stroke changed
    out/<clip>/found/             the ids of the objects as they were found
"""

from tasks.review.desk import Desk, Job, OpenClip
from tasks.review.nearby import ClipLook
from tasks.review.pixels import pack_runs, view_step

__all__ = ["ClipLook", "Desk", "Job", "OpenClip", "pack_runs", "view_step"]
