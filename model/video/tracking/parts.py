"""Tells from their paths which tracks are parts of one object, although they do not look alike where they meet."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping
from itertools import combinations

import numpy as np
from jaxtyping import Float

from model.masks.regions import regions_in
from model.masks.shapes import Ids
from model.video.tracking.identities import MIN_SIMILARITY

_Path = dict[int, tuple[float, ...]]
"""The centre, the longer side and the area of a track, by frame."""

_MIN_FRAMES = 6
_GAP_PX = 4  # a mask may miss the joint between two parts
_OF_A_KIND = 0.75  # the cosine of their embeddings
_SAME_SHAPE = 1.5  # the ratio of their slimness

# Rigid parts, in multiples of the distance between their centres:
_MAX_WOBBLE = 0.08
_MIN_TRAVEL = 2.0


def parts_of(frames: Iterable[Ids], embeddings: Mapping[int, Float[np.ndarray, " d"]]) -> Iterator[tuple[int, int]]:
    """Yield each part with its whole. Only tracks that have an embedding, a unit vector, are considered."""
    paths = defaultdict[int, _Path](dict)
    contacts = Counter[frozenset[int]]()
    for frame, ids in enumerate(frames):
        objects = {number: each for number, each in regions_in(ids).items() if number in embeddings}
        for number, each in objects.items():
            paths[number][frame] = (*each.centre.tolist(), float(max(each.mask.shape)), float(each.area))
        contacts.update(set(_contacts(ids)) if len(objects) > 1 else ())
    for whole, part in combinations(sorted(embeddings, key=lambda number: -len(paths[number])), 2):
        if not (shared := sorted(paths[whole].keys() & paths[part].keys())):
            continue
        first, second = (np.array([paths[number][frame] for frame in shared]) for number in (whole, part))
        similarity = embeddings[whole] @ embeddings[part]
        is_alike = similarity > _OF_A_KIND
        is_attached = 2 * contacts[frozenset((whole, part))] > len(shared)
        if len(shared) < _MIN_FRAMES:  # one takes over from the other, as when more of an object comes into view
            starts, stops = (sorted(end(paths[number]) for number in (whole, part)) for end in (min, max))
            is_brief = stops[0] - starts[1] < _MIN_FRAMES <= len(paths[part])
            is_part = is_brief and is_attached and similarity > MIN_SIMILARITY
        else:
            alone = [each for frame, each in paths[whole].items() if frame not in paths[part]]
            is_rigid = is_attached and _is_rigid(first, second) and not (is_alike and _has_same_shape(first, second))
            is_part = is_rigid or (is_alike and _is_cut_off(first, second, alone))
        if is_part:
            yield part, whole


def _contacts(ids: Ids) -> Iterator[frozenset[int]]:
    """Yield the ids of the pixels that are close to each other and belong to different objects."""
    for first, second in ((ids[_GAP_PX:], ids[:-_GAP_PX]), (ids[:, _GAP_PX:], ids[:, :-_GAP_PX])):
        meet = (first != second) & (first > 0) & (second > 0)
        yield from map(frozenset, zip(first[meet].tolist(), second[meet].tolist(), strict=True))


def _has_same_shape(whole: Float[np.ndarray, "t 4"], part: Float[np.ndarray, "t 4"]) -> bool:
    slimness = np.median([each[:, 2] ** 2 / each[:, 3] for each in (whole, part)], 1)
    return bool(slimness.max() < _SAME_SHAPE * slimness.min())


def _is_rigid(whole: Float[np.ndarray, "t 4"], part: Float[np.ndarray, "t 4"]) -> bool:
    """Return whether two tracks keep their offset while they travel, like the head and the shank of a bolt."""
    offsets = whole[:, :2] - part[:, :2]
    usual = np.median(offsets, 0)
    wobble = np.median(np.linalg.norm(offsets - usual, axis=1))
    travel = np.linalg.norm(np.ptp(whole[:, :2], axis=0))
    return bool(wobble / _MAX_WOBBLE < np.linalg.norm(usual) < travel / _MIN_TRAVEL)


def _is_cut_off(
    whole: Float[np.ndarray, "t 4"], part: Float[np.ndarray, "t 4"], alone: list[tuple[float, ...]]
) -> bool:
    """Return whether two tracks together are no larger than one of them is otherwise, like a dog behind a tree."""
    if len(alone) < len(whole):
        return False
    length, area = np.median(alone, 0)[2:]
    distance = np.linalg.norm(whole[:, :2] - part[:, :2], axis=1).max()
    return bool(distance < length and np.median(whole[:, 3] + part[:, 3]) < area)
