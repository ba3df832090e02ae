"""Compact storage of frames and masks, and the crop that the click network sees."""

from tasks.review.pixels._frame_store import FrameStore, resize_image
from tasks.review.pixels._regions import Effect, Region
from tasks.review.pixels._roi import CLICK_INPUT_SIZE, click_input, click_position, click_roi
from tasks.review.pixels._run_length import display_stride, encode_runs

__all__ = [
    "CLICK_INPUT_SIZE",
    "Effect",
    "FrameStore",
    "Region",
    "click_input",
    "click_position",
    "click_roi",
    "display_stride",
    "encode_runs",
    "resize_image",
]
