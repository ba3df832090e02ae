"""Edits that change only nearby pixels: brush strokes, and clicks interpreted by a label-free network."""

from tasks.review.local_edits._click_network import CLICK_INPUT_SIZE, build_network, click_input, network_inputs
from tasks.review.local_edits._clicks import LabelFreeClicks, roi_features
from tasks.review.local_edits._propagate import propagate_edit

__all__ = [
    "CLICK_INPUT_SIZE",
    "LabelFreeClicks",
    "build_network",
    "click_input",
    "network_inputs",
    "propagate_edit",
    "roi_features",
]
