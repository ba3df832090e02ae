"""Binary masks as NumPy arrays: their geometry, regions of interest around them, and propagation by optical flow."""

from model.masks._propagation import Keyframe, interpolate_ids, interpolate_mask, propagate_mask, update_keyframe
from model.masks._roi import Array, Roi, padded_roi
from model.masks._shapes import (
    CLICK_RADIUS,
    Ids,
    Mask,
    Picture,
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
    "CLICK_RADIUS",
    "Array",
    "Ids",
    "Keyframe",
    "Mask",
    "Picture",
    "Pixel",
    "Roi",
    "area",
    "click_disc",
    "component_at",
    "inner_distance",
    "interpolate_ids",
    "interpolate_mask",
    "iou",
    "nearest_object",
    "padded_roi",
    "propagate_mask",
    "select_components",
    "touching_object",
    "update_keyframe",
]
