"""Objects that move without leaving their place, which therefore no plate can show: a speaker, a tin on a turntable.

The other cues see only the part that changes, and take even that for scenery, because it does not travel.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence

import cv2
import numpy as np
from jaxtyping import Bool, Float

from model.masks.regions import Region, components
from model.masks.resize import resize_linear
from model.masks.shapes import Mask
from model.video.flow import ChunkFlow

MOVING_PART = 0.04
"""The fraction of an object that must move. It is enough that an animal turns its head."""

_MIN_AREA = 0.05  # of the frame, per object
_MAX_BODIES = 3  # in one region
_RIM_MOTION = 0.3  # the probability; a surface hardly moves where it turns away from the camera
_NOISE_PX = 0.01  # of the stored flow, per frame
_MOSTLY = 0.8


def bodies(objects: Iterable[Mask], seeds: Bool[np.ndarray, "t h w"], count: Callable[[Mask], int]) -> Iterator[Mask]:
    """Yield the large regions that some keyframes all show as ``objects``, and within which the seeds stay.

    Somebody who passes a parked car leaves its region. ``count`` tells a body from an audience or a queue. The
    keyframes are read only for as long as a large region remains.
    """
    seen = []
    regions = list[Region]()
    for mask in objects:
        seen.append(mask)
        if not (regions := components(np.all(seen, 0), round(_MIN_AREA * mask.size))[1]):
            return
    trails = cv2.connectedComponents((seeds.mean(0) > MOVING_PART).view(np.uint8))[1]
    places = cv2.connectedComponents(np.any(seen, 0).view(np.uint8))[1]
    for region in regions:
        body = _painted(region, places.shape)
        moving = np.isin(trails, trails[body]) & (trails > 0)
        rim = np.ones((len(body) // 10,) * 2, np.uint8)
        place = cv2.dilate((places == places[body][0]).view(np.uint8), rim) > 0
        stays = moving[body].mean() > MOVING_PART and place[moving].mean() > _MOSTLY
        if stays and seeds[:, body].mean() < _MOSTLY and count(body) <= min(_MAX_BODIES, body.mean() / _MIN_AREA):
            yield body


def may_turn(flow: ChunkFlow, frames: Sequence[int]) -> bool:
    """Return whether a large region has nearly the same flow throughout, unlike a road with its gaps.

    ``flow`` is that between some ``frames`` of a video. This is a cheap test of whether ``turning`` is worth running.
    """
    pairs = zip(flow.by_gap[1], np.diff(frames), strict=False)
    velocities = np.array([each.numpy() / gap for each, gap in pairs if each is not None], np.float32)
    if not len(velocities):
        return False
    usual = np.median(velocities, 0)
    is_usual = np.linalg.norm(velocities - usual, axis=1) < np.hypot(*usual) / 2 - _NOISE_PX
    regions = components(is_usual.mean(0) > _MOSTLY, round(_MIN_AREA * usual[0].size / 2))[1]
    return any(each.is_inside(flow.size) for each in regions)


def turning(motion: Float[np.ndarray, "t h w"], flow: ChunkFlow) -> Iterator[Mask]:
    """Yield the large regions that always move one way.

    Leaves sway back, a river leaves the frame, and there are gaps between the people on a path.
    """
    size = motion.shape[1:]
    for region in components(np.median(motion, 0) > _RIM_MOTION, round(_MIN_AREA * motion[0].size))[1]:
        mask = _painted(region, size)
        inside = resize_linear(mask.astype(np.float32), flow.size) > 0.5
        steps = np.array([each.numpy()[:, inside] for each in flow.by_gap[1] if each is not None], np.float32)
        steadiness = np.median(np.hypot(*steps.sum(0)) / (np.hypot(*steps.swapaxes(0, 1)).sum(0) + 1e-6))
        if region.is_inside(size) and min(steadiness, (motion[:, mask] > _RIM_MOTION).mean()) > _MOSTLY:
            yield mask


def _painted(region: Region, size: tuple[int, ...]) -> Mask:
    mask = np.zeros(size, bool)
    mask[region.box] = region.mask
    return mask
