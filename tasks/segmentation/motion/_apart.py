"""Which object each pixel of a clip's foreground belongs to (model/objects.py)."""

from __future__ import annotations

from dataclasses import dataclass, replace
from functools import cache

import torch
from jaxtyping import Float, UInt8
from torch import Tensor
from torch.nn import functional as F

from model.foreground import group_mask
from model.objects import ObjectFeatures, find_kinds, find_objects, recognised
from model.weights import load_state_dict
from tasks.segmentation.masks import ClipSegments
from tasks.segmentation.motion._neighbour_flows import NeighbourFlows
from tasks.segmentation.motion.surroundings import cut_mask, put_back
from tasks.segmentation.objects import PieceObjects
from tasks.weights import OBJECT_FEATURES

_STRIDE = 3  # of the frames that are looked at where there are no features
_MOST_IDS = 255


@dataclass(frozen=True, kw_only=True, eq=False)
class Surroundings:
    """Features of what moves and its surroundings, in some frames.

    times: of these frames. boxes: left, top, right and bottom as shares of the frame.
    """

    times: list[int]
    boxes: Float[Tensor, "n 4"]
    features: Float[Tensor, "n d r k"]


def surroundings_of(
    times: list[int], boxes: Float[Tensor, "n 4"], features: Float[Tensor, "n c r k"]
) -> Surroundings | None:
    """Keep of the features what tells objects apart; None for features that this was not learnt from."""
    network = _object_features()
    if features.shape[1] != network.layer.in_features:
        return None
    with torch.no_grad():
        return Surroundings(times=times, boxes=boxes, features=network(features.cpu()))


@cache
def _object_features() -> ObjectFeatures:
    state = load_state_dict(OBJECT_FEATURES)
    network = ObjectFeatures(*state["layer.weight"].shape[::-1])
    network.load_state_dict(state)
    return network.eval()


class ObjectFinder:
    """Tells the objects of a clip apart, piece by piece; it remembers what each looked like and where it was last."""

    def __init__(self) -> None:
        self._looks = dict[int, Tensor]()
        self._first: UInt8[Tensor, "h w"] | None = None
        self._last: UInt8[Tensor, "h w"] | None = None

    def divided(self, found: ClipSegments, flows: NeighbourFlows, seen: Surroundings | None = None) -> ClipSegments:
        """Return the same piece with its objects. seen: None knows objects by their motion and place alone."""
        soft = torch.stack([self._small(found, time, flows.size) for time in range(found.num_frames)])
        foreground = soft > 0.5
        if seen is None or not foreground[seen.times].any():
            times = list(range(0, len(soft), _STRIDE))
            looks = F.normalize(torch.ones(1, _object_features().layer.out_features))
            kinds = torch.zeros(len(times), *flows.size, dtype=torch.long)
        else:
            times = seen.times
            looks, kinds = _kinds(soft[times], seen)
        ids, kind_of = find_objects(foreground, kinds, times, flows.carry_ids)
        own = self._recognised(ids, {number: looks[kind] for number, kind in kind_of.items()})
        confidence = {int(own[number]): float(soft[ids == number].mean()) for number in ids.unique().tolist() if number}
        ids = own[ids.long()]
        self._first, self._last = ids[0], ids[-1]
        size = found.probabilities(0).shape[-2:]
        large = F.interpolate(ids[:, None], size, mode="nearest")[:, 0]
        return replace(found, objects=PieceObjects(ids=large.numpy(), confidence=confidence))

    def joined(self, found: PieceObjects, piece: ObjectFinder) -> PieceObjects:
        """Return the objects of a piece that was segmented by itself with their ids in the whole clip.

        piece: found them, and nothing else. The ids are those that ``divided`` would have given.
        """
        assert piece._first is not None and piece._last is not None, "it divided a piece"  # noqa: PT018
        own = self._recognised(piece._first[None], piece._looks)
        self._last = own[piece._last.long()]
        confidence = {int(own[number]): sure for number, sure in found.confidence.items()}
        return PieceObjects(ids=own.numpy()[found.ids], confidence=confidence)

    def _recognised(self, ids: UInt8[Tensor, "t h w"], looks: dict[int, Tensor]) -> UInt8[Tensor, " i"]:
        """Return the id in the whole clip for each id in this piece."""
        own, known = torch.zeros(_MOST_IDS + 1, dtype=torch.uint8), list(self._looks)
        if known and looks:
            before, overlap = torch.stack(list(self._looks.values())), self._overlap(ids[0], list(looks))
            found = recognised(torch.stack(list(looks.values())), before, overlap)
        else:
            found = [None] * len(looks)
        for (number, look), old in zip(looks.items(), found, strict=True):
            own[number] = min(len(self._looks) + 1, _MOST_IDS) if old is None else known[old]
            self._looks[int(own[number])] = look
        return own

    def _overlap(self, ids: UInt8[Tensor, "h w"], numbers: list[int]) -> Float[Tensor, "k j"]:
        """Return which share of each object lies where each known one was last."""
        overlap = torch.zeros(len(numbers), len(self._looks))
        if self._last is not None and self._last.shape == ids.shape:
            for row, number in enumerate(numbers):
                here = self._last[ids == number].long().bincount(minlength=_MOST_IDS + 1)
                overlap[row] = here[list(self._looks)] / here.sum().clamp_min(1)
        return overlap

    @staticmethod
    def _small(found: ClipSegments, time: int, size: tuple[int, int]) -> Float[Tensor, "h w"]:
        soft = group_mask(found.probabilities(time), found.grouping.segments)
        return F.interpolate(soft[None, None], size, mode="area")[0, 0]


def _kinds(soft: Float[Tensor, "n h w"], seen: Surroundings) -> tuple[Float[Tensor, "m d"], Tensor]:
    """Return what each kind looks like, and the kind of each pixel [n, h, w]."""
    height, width = soft.shape[1:]
    grid = (seen.features.shape[-2], seen.features.shape[-1])
    inside = torch.stack([cut_mask(mask, box, grid) for mask, box in zip(soft, seen.boxes, strict=True)])
    looks = find_kinds(seen.features, inside)
    alike = torch.einsum("ndrk,md->nmrk", seen.features, looks) + 2  # above the 0 that lies beyond the surroundings
    kinds = [
        torch.stack([put_back(part, box, (height, width)) for part in parts]).argmax(0)
        for parts, box in zip(alike, seen.boxes, strict=True)
    ]
    return looks, torch.stack(kinds)
