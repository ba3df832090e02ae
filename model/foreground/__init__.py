"""From K segments to one foreground without labels: by motion, contrast and the image border, once per clip."""

from model.foreground._choose import (
    ForegroundRule,
    Grouping,
    SegmentRoles,
    choose_grouping,
    count_merged,
    count_roles,
    foreground_of_two,
    group_mask,
)
from model.foreground._evidence import ClipEvidence, all_groupings, border_strip, grouping_masks
from model.foreground._saliency import global_motion, motion_saliency
from model.foreground._statistics import SegmentStatistics, moving_segments, object_segment

__all__ = [
    "ClipEvidence",
    "ForegroundRule",
    "Grouping",
    "SegmentRoles",
    "SegmentStatistics",
    "all_groupings",
    "border_strip",
    "choose_grouping",
    "count_merged",
    "count_roles",
    "foreground_of_two",
    "global_motion",
    "group_mask",
    "grouping_masks",
    "motion_saliency",
    "moving_segments",
    "object_segment",
]
