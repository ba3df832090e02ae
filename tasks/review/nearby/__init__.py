"""Corrections that change only the pixels near them: strokes, and clicks by networks that never saw a label."""

from tasks.review.nearby._click_network import build_network, inputs_of
from tasks.review.nearby._clicks import described
from tasks.review.nearby._look import ClipLook

__all__ = ["ClipLook", "build_network", "described", "inputs_of"]
