"""The geometry of images, masks and id maps as NumPy arrays: regions, regions of interest, run lengths and resizing.

The package does not import torch. Two modules that do are imported by name: ``soft`` for soft masks as tensors, and
``propagation`` for carrying masks along optical flow.
"""

from model.masks._ids import (
    MAX_8_BIT_ID,
    MAX_ID,
    Extent,
    ids_in,
    label_mask,
    narrowed,
    nearest_id,
    object_extents,
    upsample_ids,
)
from model.masks._regions import PackedRegion, Region, components, regions_in
from model.masks._resize import downscale, halved, resize_area, resize_fast, resize_linear, resize_nearest, scaled_size
from model.masks._roi import Roi, padded_roi, scaled_roi
from model.masks._run_length import RunLengthIds, coco_run_lengths, run_lengths
from model.masks._shapes import (
    CLICK_RADIUS,
    Array,
    Ids,
    Image,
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
from model.masks._upsampling import paint_regions, upsample_regions

__all__ = [
    "CLICK_RADIUS",
    "MAX_8_BIT_ID",
    "MAX_ID",
    "Array",
    "Extent",
    "Ids",
    "Image",
    "Mask",
    "PackedRegion",
    "Pixel",
    "Region",
    "Roi",
    "RunLengthIds",
    "area",
    "click_disc",
    "coco_run_lengths",
    "component_at",
    "components",
    "downscale",
    "halved",
    "ids_in",
    "inner_distance",
    "iou",
    "label_mask",
    "narrowed",
    "nearest_id",
    "nearest_object",
    "object_extents",
    "padded_roi",
    "paint_regions",
    "regions_in",
    "resize_area",
    "resize_fast",
    "resize_linear",
    "resize_nearest",
    "run_lengths",
    "scaled_roi",
    "scaled_size",
    "select_components",
    "touching_object",
    "upsample_ids",
    "upsample_regions",
]
