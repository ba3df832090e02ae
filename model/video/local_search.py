"""Speeds up a detector on a CPU: it searches one frame of several whole, and the others only near its objects."""

from __future__ import annotations

import math
from collections.abc import Sequence

import numpy as np
import torch
from jaxtyping import Float, Int

from model.masks.boxes import Boxes, intersections
from model.masks.shapes import Image
from model.methods.detector_network import FrameDetector, tone_of
from model.networks.detector_network import NUM_CELL_PLANES
from model.networks.foreground_network import CELL_PX, SIZE_MULTIPLE
from model.video.objects import Found, find_objects, read_output

_MARGIN_PX = 8  # by which an object may move from one frame to the next, beside a share of its size
_MARGIN_SHARE = 0.33
_STEP_TILES = 2  # few distinct sizes, because the convolution library prepares its kernels for each
_SURE_SCORE = 0.4  # a weaker detection often vanishes anyway
_NO_OBJECT = -20.0  # a logit


def find_from_middle(network: FrameDetector, pairs: Sequence[tuple[Image, Image]]) -> list[Found]:
    """Search the middle one of consecutive frames, each with its plate, and follow its objects in both directions.

    A frame in which an object is lost is searched too, because the object may be fast.
    """
    middle = len(pairs) // 2
    found = {middle: find_objects(network, [pairs[middle]])[0]}
    for frame in (*range(middle + 1, len(pairs)), *reversed(range(middle))):
        known = found[frame - 1 if frame > middle else frame + 1]
        near = _find_near(network, pairs[frame], np.vstack([known.boxes, found[middle].boxes]))
        has_all = intersections(known.boxes[known.scores > _SURE_SCORE], near.boxes).any(1).all()
        found[frame] = near if has_all else find_objects(network, [pairs[frame]])[0]
    return [found[frame] for frame in range(len(pairs))]


@torch.inference_mode()
def _find_near(network: FrameDetector, pair: tuple[Image, Image], boxes: Boxes) -> Found:
    """Run the network on a frame without the rows and columns that are far from all boxes."""
    height, width = pair[0].shape[:2]
    probability = np.zeros((height, width), np.float32)
    if not len(boxes):
        return Found(probability, boxes, np.zeros(0))
    rows = _lines_near(boxes[:, 1::2], height)
    columns = _lines_near(boxes[:, ::2], width)
    image, plate = (torch.from_numpy(each.take(rows, 0).take(columns, 1))[None] for each in pair)
    found = network.find(image, plate, tone_of(torch.tensor(pair[0])[None]))
    probability[np.ix_(rows, columns)] = found.logits[0].sigmoid().numpy()
    cells = np.full((NUM_CELL_PLANES, height // CELL_PX, width // CELL_PX), _NO_OBJECT, np.float32)
    cells[:, rows[::CELL_PX, None] // CELL_PX, columns[::CELL_PX] // CELL_PX] = found.cells[0].numpy()
    return read_output(torch.from_numpy(probability), torch.from_numpy(cells))


def _lines_near(spans_px: Float[np.ndarray, "n 2"], length_px: int) -> Int[np.ndarray, " m"]:
    """Return the rows or the columns within a margin of the spans, in whole tiles of the network."""
    first, last = spans_px.T
    tiles_px = np.arange(0, length_px, SIZE_MULTIPLE)[:, None]
    distances_px = np.maximum(first - tiles_px - SIZE_MULTIPLE, tiles_px - last)
    beyond_px = (distances_px - _MARGIN_SHARE * (last - first)).min(1)
    count = _STEP_TILES * math.ceil(np.count_nonzero(beyond_px < _MARGIN_PX) / _STEP_TILES)
    nearest = np.sort(np.argsort(beyond_px, kind="stable")[:count])
    return np.ravel(tiles_px[nearest] + np.arange(SIZE_MULTIPLE))
