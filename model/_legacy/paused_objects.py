"""The search for paused objects of release 0.4.0. The default pipeline now uses ``model.video.Proposals``."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

import cv2
import numpy as np
import torch
from jaxtyping import Bool, Float
from torch import Tensor
from torch.nn import functional as F

from model.masks import Mask, resize_area, resize_nearest
from model.masks.soft import resize_mask
from model.video._chunk import Chunk, Reference
from model.video._keyframes import Keyframes
from model.video._spool import ProbabilitySpool
from model.video.cues.fusion import agreed_between

_MIN_KEYFRAMES = 4
_MAX_KEYFRAMES = 120
_MAX_REFERENCES = 24  # per keyframe
_NUM_REMEMBERED = 6  # for the next chunk
_LOGIT_OFFSET = 0.3  # thin parts score low in a whole frame
_VOTE_LOGITS = 2.5  # raise the objectness of a patch that matches moving ones in this many keyframes:
_SURE_VOTES = 3
# In patches:
_ROUND_TRIP = 2  # how far from a patch the match of its match may lie
_RIM = 0.75  # a region within this radius is merely the blurred rim of a mask
_SEAM = 1.5  # how far an added region grows back, to join the mask beside it


@dataclass(frozen=True, kw_only=True)
class PausedObjects:
    """Adds the regions of high objectness that correspond to a moving object at another time of the shot.

    Each patch of a region is matched to its nearest neighbour in other keyframes, with a check of cycle consistency. A
    parked car matches itself there, and not the similar car that drives, so it stays out.
    """

    keyframe_seconds: float = 1.0
    """Time between the whole frames on which DINOv2 runs."""
    min_similarity: float = 0.65
    """Least cosine similarity of a match. Another object of the same kind usually has less."""
    min_matched: float = 0.2
    """Fraction of a region's patches that must match moving ones, in its two best keyframes."""

    def keyframes(self, chunk: Chunk) -> list[int]:
        """Return the indices of the keyframes, from the first frame to about the last."""
        count = round(len(chunk) / chunk.frame_rate / self.keyframe_seconds) + 1
        times = np.linspace(0, len(chunk) - 1, min(max(count, _MIN_KEYFRAMES), _MAX_KEYFRAMES))
        return chunk.flow.nearest_computed(map(round, times))

    def add(
        self, chunk: Chunk, masks: ProbabilitySpool, whole: Keyframes, earlier: Sequence[Reference]
    ) -> Iterator[Float[Tensor, "h w"]]:
        """Yield the masks with the paused objects. ``earlier`` has keyframes of the shot's previous chunks."""
        own = references_in(whole, masks)
        mean = whole.features.mean((0, 2, 3))[:, None]
        patch_px = whole.size[1] / whole.features.shape[3]
        objects = torch.zeros(len(own), *whole.size)
        for place, frame in enumerate(whole.indices):
            if others := [*earlier, *_spread([*own[:place], *own[place + 1 :]], _MAX_REFERENCES)]:
                votes = np.array([self._votes(whole.features[place], each, mean) for each in others])
                is_known = resize_nearest(masks.group(frame).numpy() > 0.5, whole.size)
                objects[place] = self._objects(whole.objectness[place], votes, is_known)
        for mask, found in zip(masks.groups(), agreed_between(objects, whole.indices, chunk.flow), strict=True):
            is_missing = (found.numpy() > 0.5) & ~resize_nearest(mask.numpy() > 0.5, whole.size)
            is_added = _dilated(_opened(is_missing, patch_px), _SEAM * patch_px)
            yield torch.maximum(mask, resize_mask(found * torch.from_numpy(is_added), mask.shape))

    def _votes(
        self, features: Float[Tensor, "c rows columns"], reference: Reference, mean: Float[Tensor, "c 1"]
    ) -> Bool[np.ndarray, "rows columns"]:
        """Return which patches match a moving patch of the reference. Features are centred on ``mean``."""
        own, other = (F.normalize(x.to(mean.device) - mean, dim=0) for x in (features.flatten(1), reference.features))
        similarity = (own.T @ other).cpu().numpy()
        matches = similarity.argmax(1)
        places = np.indices(features.shape[1:]).reshape(2, -1)
        is_consistent = np.abs(places[:, similarity.argmax(0)[matches]] - places).max(0) <= _ROUND_TRIP
        is_vote = is_consistent & (similarity.max(1) > self.min_similarity) & reference.is_moving[matches]
        return np.reshape(is_vote, features.shape[1:])

    def _objects(
        self, objectness: Float[Tensor, "rows columns"], votes: Bool[np.ndarray, "n rows columns"], is_known: Mask
    ) -> Float[Tensor, "h w"]:
        """Return the objectness of one keyframe, restricted to the known objects and the regions that match one."""
        support = torch.from_numpy(votes.sum(0, np.float32) / _SURE_VOTES).clamp_max(1)
        soft = resize_mask(objectness.logit(1e-3) + _LOGIT_OFFSET + _VOTE_LOGITS * support, is_known.shape).sigmoid()
        rim_px = _RIM * len(is_known) / len(objectness)
        count, labels = cv2.connectedComponents(_opened((soft.numpy() > 0.5) & ~is_known, rim_px).view(np.uint8))
        is_paused = np.zeros(count, bool)
        for label in range(1, count):
            weights = resize_area((labels == label).astype(np.float32), objectness.shape)
            is_paused[label] = np.sort((votes * weights).sum((1, 2)))[-2:].mean() > self.min_matched * weights.sum()
        return soft * torch.from_numpy(_dilated(is_paused[labels] | is_known, rim_px))


def references_in(whole: Keyframes, masks: ProbabilitySpool) -> list[Reference]:
    """Return each keyframe's patches, and which of them the masks cover."""
    coverage = whole.to_patches(torch.stack([masks.group(frame) for frame in whole.indices]))
    pairs = zip(whole.features.flatten(2), coverage.flatten(1).numpy() > 0.5, strict=True)
    return [Reference(*pair) for pair in pairs]


def remembered(whole: Keyframes, masks: ProbabilitySpool) -> tuple[Reference, ...]:
    """Return the few references that the next chunk gets."""
    chosen = _spread(references_in(whole, masks), _NUM_REMEMBERED)
    return tuple(each._replace(features=each.features.to("cpu", copy=True)) for each in chosen)


def _spread(references: Sequence[Reference], count: int) -> list[Reference]:
    """Return at most ``count`` of the references that show an object, evenly spread over time."""
    useful = [each for each in references if each.is_moving.any()]
    return [useful[round(place)] for place in np.linspace(0, len(useful) - 1, min(count, len(useful)))]


def _disc(radius_px: float) -> np.ndarray:
    return cv2.getStructuringElement(cv2.MORPH_ELLIPSE, [2 * round(radius_px) + 1] * 2)


def _opened(mask: Mask, radius_px: float) -> Mask:
    return cv2.morphologyEx(mask.view(np.uint8), cv2.MORPH_OPEN, _disc(radius_px)) > 0


def _dilated(mask: Mask, radius_px: float) -> Mask:
    return cv2.dilate(mask.view(np.uint8), _disc(radius_px)) > 0
