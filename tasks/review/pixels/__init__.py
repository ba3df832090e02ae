"""Mask geometry, regions of interest, compact mask storage, and mask propagation by optical flow."""

from tasks.review.pixels._frame_store import FrameStore, resize_image
from tasks.review.pixels._propagation import Keyframe, interpolate_mask, propagate_mask, update_keyframe
from tasks.review.pixels._regions import Effect, Region
from tasks.review.pixels._roi import CLICK_INPUT_SIZE, Roi, click_roi, padded_roi
from tasks.review.pixels._run_length import display_stride, encode_runs
from tasks.review.pixels._shapes import (
    CLICK_RADIUS,
    Ids,
    Mask,
    Pixel,
    area,
    click_disc,
    component_at,
    inner_distance,
    iou,
    nearest_object,
    select_components,
    touching_object,
)

__all__ = [
    "CLICK_INPUT_SIZE",
    "CLICK_RADIUS",
    "Effect",
    "FrameStore",
    "Ids",
    "Keyframe",
    "Mask",
    "Pixel",
    "Region",
    "Roi",
    "area",
    "click_disc",
    "click_roi",
    "component_at",
    "display_stride",
    "encode_runs",
    "inner_distance",
    "interpolate_mask",
    "iou",
    "nearest_object",
    "padded_roi",
    "propagate_mask",
    "resize_image",
    "select_components",
    "touching_object",
    "update_keyframe",
]
