"""Appearance of large objects: joins the tracks that are parts of one, and lets it keep its id after a cut."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Mapping
from dataclasses import replace

import cv2
import numpy as np
import torch
from jaxtyping import Float
from torch import Tensor, nn
from torch.nn import functional as F

from model.masks import Region, RunLengthIds, ids_in, object_extents
from model.masks.soft import crop_mask
from model.video._keyframes import Keyframes
from model.video.tracking.identities import ChunkTracks

_MAX_SUBJECTS = 4  # the embedding tells a dog from a person, but not the members of a crowd apart
_MIN_AREA = 0.03  # of the frame; the detector is reliable on smaller objects
_CONTACT = np.ones((7, 7), np.uint8)
_MIN_CONTACT = 0.55  # of the frames that show both tracks
_WITHIN = 0.85  # so much of a part's time lies within that of its whole, and no more of the whole's within the part's
_HANDOVER = 0.3  # a track that continues another shares at most so much of its time with it
_MIN_PART_SIMILARITY = 0.8
_MIN_HANDOVER_SIMILARITY = 0.7


class InstanceEmbedding(nn.Module):
    """A linear projection of patch features that is similar within an object and differs between unlike objects."""

    def __init__(self, channels: int = 384, out_channels: int = 64) -> None:
        super().__init__()
        self.layer = nn.Linear(channels, out_channels)

    def forward(self, features: Float[Tensor, "n c rows columns"]) -> Float[Tensor, "n d rows columns"]:
        """Return unit vectors."""
        normalised = F.layer_norm(features.float().movedim(1, -1), (features.shape[1],))
        return F.normalize(self.layer(normalised), dim=-1).movedim(-1, 1)


def with_appearance(tracks: ChunkTracks, keyframes: Keyframes | None, network: nn.Module | None) -> ChunkTracks:
    """Join the parts of large objects, and add the embeddings of the chunk's subjects.

    The detector decides frame by frame, and at times takes a large object in an odd pose for two. Without keyframes,
    all tracks look alike.
    """
    areas = defaultdict[int, dict[int, float]](dict)
    ends_inside = dict[int, bool]()
    contacts = Counter[frozenset[int]]()
    for frame, ids in enumerate(tracks.ids):
        for number, extent in object_extents(ids).items():
            areas[number][frame] = extent.area / ids.size
            ends_inside[number] = Region(extent.left, extent.top, ids[extent.box()] > 0).is_inside(ids.shape)
            around = ids[extent.box(len(_CONTACT))]
            touched = np.unique(around[cv2.dilate((around == number).view(np.uint8), _CONTACT) > 0]).tolist()
            contacts.update(frozenset((number, other)) for other in touched if other > number)
    embeddings = _embeddings(tracks, list(areas), keyframes, network)
    numbers = np.arange(max(areas, default=0) + 1, dtype=np.uint16)
    for pair, num_contacts in contacts.most_common():
        part, whole = sorted(pair, key=lambda number: len(areas[number]))
        similarity = float(embeddings[part] @ embeddings[whole])
        is_same = _is_same_object(areas[part], areas[whole], num_contacts, similarity, ends_inside[part])
        if is_same and numbers[part] == part:
            numbers[numbers == part] = numbers[whole]
    kept = [number for number in areas if numbers[number] == number]
    subjects = [number for number in kept if 2 * len(areas[number]) >= len(tracks.ids) and embeddings[number].any()]
    return replace(
        tracks,
        ids=RunLengthIds(numbers[ids] for ids in tracks.ids),
        confidence={number: tracks.confidence[number] for number in kept},
        embeddings={number: embeddings[number] for number in subjects if len(subjects) <= _MAX_SUBJECTS},
    )


def _is_same_object(
    part: Mapping[int, float], whole: Mapping[int, float], num_contacts: int, similarity: float, ends_inside: bool
) -> bool:
    """Return whether a track splits off a longer one for a while, or takes over from it. Both map frames to areas.

    A part begins after its whole, or ends away from the frame's border. A member of a passing herd does neither.
    """
    shared = part.keys() & whole.keys()
    together = np.mean([part[frame] + whole[frame] for frame in shared])
    if together < _MIN_AREA or num_contacts < _MIN_CONTACT * len(shared):
        return False
    if len(shared) < _HANDOVER * len(part):
        return num_contacts == len(shared) and similarity > _MIN_HANDOVER_SIMILARITY
    is_within = len(shared) > _WITHIN * len(part) and len(part) < _WITHIN * len(whole)
    return is_within and (min(part) > min(whole) or ends_inside) and similarity > _MIN_PART_SIMILARITY


@torch.no_grad()
def _embeddings(
    tracks: ChunkTracks, numbers: list[int], keyframes: Keyframes | None, network: nn.Module | None
) -> dict[int, Float[Tensor, " d"]]:
    """Return a unit vector for each track, or zeros for one that lies outside the ROIs of all keyframes."""
    layer = network.layer if isinstance(network, InstanceEmbedding) else None
    sums = {number: torch.ones(layer.out_features if layer else 1) for number in numbers}
    if network and layer and keyframes and keyframes.features.shape[1] == layer.in_features:
        sums = {number: torch.zeros(layer.out_features) for number in numbers}
        for frame, roi, features in zip(keyframes.indices, keyframes.rois, keyframes.features, strict=True):
            embeddings = network(features[None].cpu())[0]
            for number in ids_in(ids := tracks.ids[frame]):
                coverage = crop_mask(torch.from_numpy(ids == number).float(), roi, features.shape[1:])
                sums[number] += (embeddings * coverage.square()).sum((1, 2))
    return {number: F.normalize(total, dim=0) for number, total in sums.items()}
