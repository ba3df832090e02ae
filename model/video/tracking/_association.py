"""Association of connected components across frames, for objects of the same appearance."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

import cv2
import numpy as np
import torch
from jaxtyping import Bool, Int
from torch import Tensor
from torch.nn import functional as F

from model.video._flow import ChunkFlow
from model.video.tracking.identities import assign


@dataclass(frozen=True, kw_only=True)
class ComponentTracker:
    """Counts the objects in a sequence of masks, and tracks them both ways from the frame that shows them all best.

    There are as many objects as components that stay separate for long. Objects that touch keep the pixels to which
    the optical flow propagates their ids.
    """

    gap: float = 0.009
    """Masks are dilated by this fraction of the frame width before their components are found."""
    min_relative_area: float = 0.1
    """Components below this fraction of the median largest component do not count as objects."""
    min_separate_fraction: float = 0.2
    """There are n objects if this fraction of the non-empty frames has n components."""
    min_overlap: float = 0.1
    """A propagated id claims a component if their overlap is at least this fraction of the one or the other."""

    def track(
        self, masks: Bool[Tensor, "n h w"], indices: Sequence[int], flow: ChunkFlow, max_objects: int
    ) -> Int[Tensor, "n h w"]:
        """Return the id, from 1, of each pixel of the masks, which are those of the frames ``indices``."""
        gap_px = max(1, round(self.gap * masks.shape[2]))
        dilated = F.max_pool2d(masks.float()[:, None], 2 * gap_px + 1, stride=1, padding=gap_px)[:, 0]
        labelled = np.stack([cv2.connectedComponents(mask)[1] for mask in dilated.byte().numpy()])
        components = torch.from_numpy(labelled).long() * masks
        areas = torch.stack([each.flatten().bincount(minlength=int(labelled.max()) + 1)[1:] for each in components])
        visible = areas.amax(1) > 0
        min_area = self.min_relative_area * float(areas.amax(1)[visible].median())
        sizes = (areas * (areas >= min_area)).sort(1, descending=True).values
        count = min(max_objects, int(((sizes[visible] > 0).float().mean(0) >= self.min_separate_fraction).sum()))
        if count < 2:
            return masks.long()
        start = int(sizes[:, count - 1].argmax())
        ids = torch.zeros_like(components)
        for number, component in enumerate(areas[start].argsort(descending=True)[:count] + 1, 1):
            ids[start][components[start] == component] = number
        for step, keys in ((1, range(start, len(masks) - 1)), (-1, range(start, 0, -1))):
            for key in keys:
                warped = flow.propagate_ids(ids[key], indices[key], indices[key + step])
                ids[key + step] = self.match(warped, components[key + step], min_area, count)
            for key in reversed(keys):  # an object that emerges from occlusion is identified only later
                warped = flow.propagate_ids(ids[key + step], indices[key + step], indices[key])
                ids[key] = torch.where(masks[key] & (ids[key] == 0), warped, ids[key])
        return ids

    def match(
        self, warped: Int[Tensor, "h w"], components: Int[Tensor, "h w"], min_area: float, count: int
    ) -> Int[Tensor, "h w"]:
        """Assign the components of a frame to the ``count`` objects, whose ids were propagated to it.

        An object without a component of its own shares the one that it overlaps; if there is none, it is occluded. A
        large component without an object is an occluded object that reappears.
        """
        num_components = int(components.max())
        pairs = (components * (count + 1) + warped).flatten().bincount(minlength=(num_components + 1) * (count + 1))
        table = pairs.view(num_components + 1, count + 1)
        overlap = table[1:, 1:]
        areas = table[1:].sum(1)
        matches = assign((overlap * (overlap >= self.min_overlap * table[:, 1:].sum(0))).float())
        owners = {component: [owner] for component, owner in matches.items()}
        occluded = []
        for owner in sorted(set(range(count)) - set(matches.values())):
            component = int(overlap[:, owner].argmax()) if num_components else 0
            if num_components and overlap[component, owner] >= self.min_overlap * areas[component]:
                owners.setdefault(component, []).append(owner)
            else:
                occluded.append(owner)
        ids = torch.zeros_like(components)
        for component in areas.argsort(descending=True).tolist():
            inside = components == component + 1
            claimants = owners.get(component, [])
            if not claimants and occluded and areas[component] >= min_area:
                claimants = [occluded.pop(0)]
            if len(claimants) > 1:
                ids = torch.where(inside, _grow(warped * inside, inside), ids)
            elif claimants or overlap[component].any():
                ids[inside] = 1 + (claimants[0] if claimants else int(overlap[component].argmax()))
        return ids


def _grow(ids: Int[Tensor, "h w"], inside: Bool[Tensor, "h w"]) -> Int[Tensor, "h w"]:
    """Dilate the ids until they cover ``inside``."""
    while bool((inside & (ids == 0)).any()):
        ids = torch.where(ids == 0, F.max_pool2d(ids.float()[None, None], 3, stride=1, padding=1)[0, 0].long(), ids)
    return ids * inside
