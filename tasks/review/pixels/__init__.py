"""Compact storage of frames and masks, and the crop that the click network sees."""

from tasks.review.pixels._effect import Effect
from tasks.review.pixels._frame_store import FrameStore
from tasks.review.pixels._roi import CLICK_INPUT_SIZE, click_input, click_position
from tasks.review.pixels._run_length import display_stride, encode_runs

__all__ = ["CLICK_INPUT_SIZE", "Effect", "FrameStore", "click_input", "click_position", "display_stride", "encode_runs"]
