"""Optical flow for the keyframes of a clip only, at a bounded size.

A frame pair has flow if its earlier frame is a keyframe. A negative gap thus leads back to a keyframe, so that methods
which need both directions of a pair find them. With a stride of 8::

    gap  2    0->2   8->10   16->18
    gap -2    2->0   10->8   18->16
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator, Sequence

import cv2
import torch
from jaxtyping import Float, UInt8
from torch import Tensor

from model.masks.resize import scaled_size
from model.optical_flow.estimator import OpticalFlowEstimator

# what RAFT needs
_MIN_SIDE_PX = 128
_MULTIPLE_PX = 8


def flow_size(height: int, width: int, max_side: int | None) -> tuple[int, int]:
    """Return the rows and columns at which the flow of a frame is estimated: 256 x 448 for 16:9 and a side of 448."""
    sides = scaled_size(height, width, max_side)
    rows, columns = (max(_MIN_SIDE_PX, math.ceil(side / _MULTIPLE_PX) * _MULTIPLE_PX) for side in sides)
    return rows, columns


def keyframe_flows(
    estimator: OpticalFlowEstimator,
    frames: Iterable[UInt8[Tensor, "3 H W"]],
    gaps: Sequence[int],
    stride: int,
    max_side: int | None,
) -> Iterator[dict[int, Float[Tensor, "2 h w"] | None]]:
    """Yield the optical flow of each frame by gap, or None where the pair has none.

    The fields have the size ``flow_size``, and their vectors are in pixels of the frames. Only the frames of a pair are
    encoded, and they are kept no longer than the longest gap needs them.
    """
    ahead = max(0, *gaps)
    back = -min(0, *gaps)
    encoded: dict[int, object] = {}
    index = -1
    scale = torch.ones(2, 1, 1)

    def flows_of(first: int) -> dict[int, Tensor | None]:
        flows: dict[int, Tensor | None] = dict.fromkeys(gaps)
        if paired := [gap for gap in gaps if min(first, first + gap) % stride == 0 and first + gap in encoded]:
            estimated = estimator.flow([(encoded[first], encoded[first + gap]) for gap in paired])
            flows.update(zip(paired, estimated * scale, strict=True))
        encoded.pop(first - back, None)
        return flows

    for index, frame in enumerate(frames):
        if any((index - abs(gap)) % stride == 0 for gap in (0, *gaps)):
            height, width = frame.shape[1:]
            rows, columns = flow_size(height, width, max_side)
            scale = torch.tensor([width / columns, height / rows])[:, None, None]
            filtered = cv2.INTER_AREA if rows * columns < height * width else cv2.INTER_LINEAR
            resized = cv2.resize(frame.permute(1, 2, 0).numpy(), (columns, rows), interpolation=filtered)
            encoded[index] = estimator.encode(torch.from_numpy(resized).permute(2, 0, 1))
        if index >= ahead:
            yield flows_of(index - ahead)
    yield from map(flows_of, range(max(0, index + 1 - ahead), index + 1))
