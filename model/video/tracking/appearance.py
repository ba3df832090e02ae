"""Appearance of large objects: joins the tracks that are parts of one, and lets it keep its id after a cut."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterator
from dataclasses import replace
from typing import NamedTuple

import numpy as np
import torch
from jaxtyping import Float
from torch import Tensor, nn
from torch.nn import functional as F

from model.masks.ids import ids_in
from model.masks.run_length import RunLengthIds
from model.masks.soft import crop_mask
from model.video.keyframes import Keyframes
from model.video.tracking.identities import ChunkTracks
from model.video.tracking.parts import parts_of

_MAX_SUBJECTS = 4  # the embedding tells a dog from a person, but not the members of a crowd apart

_CONTACT_PATCHES = 2.0  # the standard deviation of the Gaussian that weighs a pair of patches by their distance
_MIN_WHOLE_PATCHES = 32  # on average; the patches of smaller neighbours always look alike
_MIN_PATCHES = 2  # on average, for a track to have an appearance
_MIN_PART_SIMILARITY = 0.55


class _Caution(NamedTuple):
    """What keeps similar tracks apart."""

    prior_pairs: float
    """Pairs with a cosine of 0 in each keyframe, which outweigh those of distant tracks."""
    min_whole_fraction: float
    """A track with this fraction of the foreground takes parts even if it has few patches."""


_IN_VIDEO = _Caution(prior_pairs=5.0, min_whole_fraction=1.0)
_IN_PHOTO = _Caution(prior_pairs=1.0, min_whole_fraction=0.2)  # the main object may be long and thin


class InstanceEmbedding(nn.Module):
    """A linear projection of patch features that is similar within an object and differs between unlike objects."""

    def __init__(self, channels: int = 384, out_channels: int = 64) -> None:
        super().__init__()
        self.layer = nn.Linear(channels, out_channels)

    def forward(self, features: Float[Tensor, "n c rows columns"]) -> Float[Tensor, "n d rows columns"]:
        """Return unit vectors."""
        normalised = F.layer_norm(features.float().movedim(1, -1), (features.shape[1],))
        return F.normalize(self.layer(normalised), dim=-1).movedim(-1, 1)


class _Patches(NamedTuple):
    """The tracks of one keyframe on its grid of patches."""

    numbers: list[int]
    weights: Float[Tensor, "n p"]
    embeddings: Float[Tensor, "p d"]
    positions: Float[Tensor, "p 2"]


def with_appearance(tracks: ChunkTracks, keyframes: Keyframes | None, network: nn.Module | None) -> ChunkTracks:
    """Join the parts of large objects, and add the embeddings of the chunk's subjects.

    Without keyframes nothing is joined, and all subjects look alike.
    """
    tracks = with_parts_joined(tracks, keyframes, network)
    num_frames = Counter(number for ids in tracks.ids for number in ids_in(ids))
    layer = network.layer if isinstance(network, InstanceEmbedding) else None
    sums = dict[int, Tensor]()
    for each in _patches(tracks, keyframes, network):
        for number, total in zip(each.numbers, each.weights @ each.embeddings, strict=True):
            sums[number] = sums.get(number, 0) + total
    sums = sums or {number: torch.ones(layer.out_features if layer else 1) for number in num_frames}
    subjects = [number for number, total in sums.items() if 2 * num_frames[number] >= len(tracks.ids) and total.any()]
    embeddings = {number: F.normalize(sums[number], dim=0) for number in subjects if len(subjects) <= _MAX_SUBJECTS}
    return replace(tracks, embeddings=embeddings)


def with_parts_joined(tracks: ChunkTracks, keyframes: Keyframes | None, network: nn.Module | None) -> ChunkTracks:
    """Give each track to the larger one whose patches best resemble its own where the two meet, if they do enough.

    The detector sees small crops of single frames, and at times takes a large object in an odd pose for two. The
    similarity is a mean over the keyframes that show both, so look-alikes that part at some time stay apart.
    The tracks that remain are then joined by their paths.
    """
    caution = _IN_PHOTO if len(tracks.ids) == 1 else _IN_VIDEO
    areas = Counter[int]()
    num_keyframes = Counter[int]()
    shared = Counter[tuple[int, int]]()
    similarities = Counter[tuple[int, int]]()
    sums = defaultdict[int, Tensor](lambda: torch.zeros(()))
    for each in _patches(tracks, keyframes, network):
        for number, total in zip(each.numbers, each.weights @ each.embeddings, strict=True):
            sums[number] = sums[number] + total
        nearness = (-torch.cdist(each.positions, each.positions).square() / (2 * _CONTACT_PATCHES**2)).exp()
        pairs = [(first, second) for first in each.numbers for second in each.numbers]
        cosines = each.weights @ (nearness * (each.embeddings @ each.embeddings.T)) @ each.weights.T
        num_pairs = each.weights @ nearness @ each.weights.T + caution.prior_pairs
        sizes = each.weights.sum(1)
        num_keyframes.update(each.numbers)
        areas.update(dict(zip(each.numbers, sizes.tolist(), strict=True)))
        shared.update(dict(zip(pairs, sizes.repeat_interleave(len(sizes)).tolist(), strict=True)))
        similarities.update(dict(zip(pairs, (sizes[:, None] * cosines / num_pairs).flatten().tolist(), strict=True)))
    numbers = np.arange(max(tracks.confidence, default=0) + 1, dtype=np.uint16)
    wholes = list[int]()
    for part, area in areas.most_common():
        scores = {whole: similarities[part, whole] / shared[part, whole] for whole in wholes if shared[part, whole]}
        if max(scores.values(), default=0) > _MIN_PART_SIMILARITY:
            numbers[part] = numbers[max(scores, key=scores.__getitem__)]
        if area >= min(_MIN_WHOLE_PATCHES * num_keyframes[part], caution.min_whole_fraction * areas.total()):
            wholes.append(part)
    described = {n: F.normalize(sums[n], dim=0).numpy() for n in sums if areas[n] >= _MIN_PATCHES * num_keyframes[n]}
    if len(described) > 1 and np.array_equal(numbers, np.arange(len(numbers))):
        for part, whole in parts_of(tracks.ids, described):
            numbers[numbers == numbers[part]] = numbers[whole]
    confidence = {number: value for number, value in tracks.confidence.items() if numbers[number] == number}
    if len(confidence) == len(tracks.confidence):
        return tracks
    joined = replace(tracks, ids=RunLengthIds(numbers[ids] for ids in tracks.ids), confidence=confidence)
    return with_parts_joined(joined, keyframes, network)  # a part may have linked two others


def _patches(tracks: ChunkTracks, keyframes: Keyframes | None, network: nn.Module | None) -> Iterator[_Patches]:
    """Yield the keyframes that show a track; none if the network cannot read their features."""
    if not (keyframes and isinstance(network, InstanceEmbedding)):
        return
    channels, rows, columns = keyframes.features.shape[1:]
    positions = torch.cartesian_prod(torch.arange(rows), torch.arange(columns)).float()
    for frame, roi, features in zip(keyframes.indices, keyframes.rois, keyframes.features, strict=True):
        if channels == network.layer.in_features and (numbers := list(ids_in(ids := tracks.ids[frame]))):
            coverage = [crop_mask(torch.from_numpy(ids == n).float(), roi, (rows, columns)) for n in numbers]
            embeddings = network(features[None].cpu())[0].detach().flatten(1).T
            yield _Patches(numbers, torch.stack(coverage).flatten(1).square(), embeddings, positions)
