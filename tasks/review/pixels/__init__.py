"""Masks and frames: their shapes, windows into them, how they are packed, and where the optical flow takes them."""

from tasks.review.pixels._carry import KeyFrame, amended, between, carried
from tasks.review.pixels._pictures import Pictures, sized
from tasks.review.pixels._regions import Effect, Region
from tasks.review.pixels._runs import pack_runs, view_step
from tasks.review.pixels._shapes import (
    SPOT,
    Ids,
    Mask,
    Pixel,
    area,
    depth,
    iou,
    nearest_object,
    part_at,
    parts,
    spot,
    touched,
)
from tasks.review.pixels._windows import SIZE, Window, around, close_around

__all__ = [
    "SIZE",
    "SPOT",
    "Effect",
    "Ids",
    "KeyFrame",
    "Mask",
    "Pictures",
    "Pixel",
    "Region",
    "Window",
    "amended",
    "area",
    "around",
    "between",
    "carried",
    "close_around",
    "depth",
    "iou",
    "nearest_object",
    "pack_runs",
    "part_at",
    "parts",
    "sized",
    "spot",
    "touched",
    "view_step",
]
