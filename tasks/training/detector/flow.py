"""Checks labels against the dataset's optical flow: whether an object moves as its track says, and as one piece."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import NamedTuple

import numpy as np
import torch
from jaxtyping import Float

from model.clustering import k_means
from model.images import resize_flow
from model.masks.boxes import Box, box_areas
from model.masks.regions import Region, components
from model.masks.shapes import Mask
from model.optical_flow.warp import warp
from model.video.registration import Shift, shift_at
from tasks.dataset.frames import FrameReader
from tasks.dataset.keyframes import read_keyframe, split_keyframes
from tasks.dataset.windows import Window
from tasks.training.detector.tracks import window_of

_MAX_ERROR_PX = 1.0  # of the way there and back, besides a fraction of its length
_MAX_ERROR = 0.15

_MIN_AREA_PX = 400  # the flow has an eighth of its resolution before it is upsampled
_MIN_PART = 0.25  # of a region
_MIN_DIFFERENCE_PX = 2.0
_MIN_SEPARATION = 4.0  # of the parts' flows, in multiples of the spread within each
_MIN_PARTED = 0.75  # of a track's keyframes
_MIN_CONSISTENCY = 0.95  # of the directions in which the parts lie and move, between keyframes
_MAX_POINTS = 1000

_MIN_STEP_PX = 2.0
_MAX_DISAGREEMENT = 0.5  # between the flow and a track's step, as a fraction of that step


class Flow(NamedTuple):
    """The optical flow of a keyframe at the working size."""

    vectors: Float[np.ndarray, "H W 2"]
    is_consistent: Mask
    """Where the backward flow leads back; everywhere if none is stored."""
    gap: int


def read_flows(window: Window, size: tuple[int, int]) -> dict[int, Flow]:
    """Return the flow of the keyframes that are trained on, by their position in the window."""
    reader = FrameReader.of_clip(window.dataset, window.clip)
    flows = {}
    for frame in split_keyframes(window)[0]:
        pair = read_keyframe(window, frame)
        forward = resize_flow(pair.flow, size, "area")
        is_consistent = torch.ones(size, dtype=torch.bool)
        if frame + pair.gap in window.clip.flow_frames(-pair.gap):
            backward = resize_flow(reader.read_flow(0, frame + pair.gap, -pair.gap), size, "area")
            error = (forward + warp(backward[None], forward[None])[0]).square().sum(0).sqrt()
            is_consistent = error < _MAX_ERROR_PX + _MAX_ERROR * forward.square().sum(0).sqrt()
        flows[window.frames.index(frame)] = Flow(forward.permute(1, 2, 0).numpy(), is_consistent.numpy(), pair.gap)
    return flows


def parted(track: Mapping[int, Region], flows: Mapping[int, Flow]) -> dict[int, list[Region]]:
    """Return the parts of a track in its keyframes, if it holds two objects.

    These keep drifting apart or together, whereas a head or a limb swings, and a loose rim stays behind.
    """
    keyframes = sorted(track.keys() & flows.keys())
    found = {frame: parts for frame in keyframes if (parts := _parts(track[frame], flows[frame]))}
    if len(found) < max(2, _MIN_PARTED * len(keyframes)):
        return {}
    strains = []
    for frame, (first, second) in found.items():
        own, other = (np.median(flows[frame].vectors[part.box][part.mask], 0) for part in (first, second))
        strain = np.outer(own - other, first.centre - second.centre).ravel()
        strains.append(strain / (np.linalg.norm(strain) + 1e-6))
    return found if np.linalg.norm(np.mean(strains, 0)) > _MIN_CONSISTENCY else {}


def _parts(region: Region, flow: Flow) -> list[Region]:
    """Return two large, connected parts of a region if each has a clearly different flow; otherwise none."""
    vectors = flow.vectors[region.box]
    points = vectors[region.mask & flow.is_consistent[region.box]]
    if len(points) < max(_MIN_AREA_PX, region.area / 2) or np.ptp(points, axis=0).max() < _MIN_DIFFERENCE_PX:
        return []
    points = points[:: 1 + len(points) // _MAX_POINTS]
    clusters = k_means(torch.from_numpy(points), 2, num_starts=1).numpy()
    if np.bincount(clusters, minlength=2).min() < _MIN_PART * len(points):
        return []
    centres = np.array([np.median(points[clusters == each], 0) for each in (0, 1)])
    spread_px = np.median(np.linalg.norm(points - centres[clusters], axis=1))
    if np.linalg.norm(centres[0] - centres[1]) < max(_MIN_DIFFERENCE_PX, _MIN_SEPARATION * spread_px):
        return []
    is_first = np.linalg.norm(vectors - centres[0], axis=2) < np.linalg.norm(vectors - centres[1], axis=2)
    parts = [components(region.mask & side, round(_MIN_PART * region.area))[1] for side in (is_first, ~is_first)]
    if list(map(len, parts)) != [1, 1]:
        return []
    return [Region(region.left + part.left, region.top + part.top, part.mask) for (part,) in parts]


def confirms(boxes: Mapping[int, Box], flows: Mapping[int, Flow], shifts: Sequence[Shift]) -> bool:
    """Return whether a box moves with its pixels, unlike one around a changing group of objects.

    The opposite proves nothing, because optical flow misses faint objects.
    """
    votes = []
    for frame in boxes.keys() & flows.keys():
        flow = flows[frame]
        box = boxes[frame]
        if frame + flow.gap not in boxes or box_areas(box[None])[0] < _MIN_AREA_PX:
            continue
        centre, later = (each.reshape(2, 2).mean(0) for each in (box, boxes[frame + flow.gap]))
        camera = sum(shift_at(centre, shift) for shift in shifts[frame + 1 : frame + flow.gap + 1])
        step = later - centre - camera
        if (length_px := np.linalg.norm(step)) >= _MIN_STEP_PX:
            along_px = (flow.vectors[window_of(box)] - camera) @ step / length_px
            votes.append(along_px.size > 0 and abs(np.median(along_px) / length_px - 1) < _MAX_DISAGREEMENT)
    return bool(sum(votes) > max(1, len(votes) / 2))
