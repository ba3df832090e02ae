"""Object ids of a whole clip: links the tracks of consecutive chunks, filters them and numbers them from 1."""

from __future__ import annotations

from collections.abc import Mapping, Sequence, Set
from dataclasses import dataclass, replace

import cv2
import numpy as np
import torch
from jaxtyping import Bool, Float
from torch import Tensor

from model.masks.ids import MAX_ID, ids_in, nearest_id
from model.masks.run_length import RunLengthIds
from model.masks.shapes import Ids

_STILLS_PER_SECOND = 2.0  # assumed at most, whatever the rate at which the stills are played
_ROUNDING_SECONDS = 1e-9
MIN_SIMILARITY = 0.5  # the cosine above which a track may be the object of an earlier one
_MIN_OVERLAP = 0.25  # of a track without an embedding, with the track that it continues
_NEIGHBOURS = np.ones((3, 3), np.uint8)


@dataclass(frozen=True, kw_only=True)
class TrackFilter:
    """Removes tracks that are too small or too short to be objects."""

    min_area_fraction: float = 0.0002
    """Minimum mean fraction of the frame that a track covers while it is visible."""
    min_seconds: float = 0.25
    """Minimum time for which a track is visible. For the default, half of a very short chunk is enough."""

    def min_area(self, zoom: float) -> float:
        """Return ``min_area_fraction``. The default is meant for specks, so it shrinks with ``ChunkTracks.zoom``."""
        return self.min_area_fraction / (zoom if self.min_area_fraction == TrackFilter.min_area_fraction else 1.0)


@dataclass(frozen=True, kw_only=True)
class RemovedTracks:
    """What ``TrackFilter`` has removed from a clip so far. Areas are fractions of the frame, summed over the frames.

    A track that joins the object that it touches is not removed. One that fails both limits counts as too small.
    """

    num_small: int = 0
    num_short: int = 0
    small_area: float = 0.0
    short_area: float = 0.0
    found_area: float = 0.0
    """Area of all tracks before the filter."""


@dataclass(frozen=True, kw_only=True, eq=False)
class ChunkTracks:
    """The objects of one chunk, with ids from 1 that are local to it."""

    ids: Ids | RunLengthIds
    """[t, h, w]: 0 for the background, at the resolution of the chunk's probabilities."""
    confidence: Mapping[int, float]
    """Mean foreground probability of each track."""
    embeddings: Mapping[int, Tensor]
    """Appearance of each track as a unit vector, by which it is re-identified in later chunks. A track without one can
    only continue the track that it overlaps at the boundary between the chunks."""
    is_exact: bool = False
    """Whether the ids follow the foreground pixel by pixel, so that foreground without an id is noise."""
    zoom: float = 1.0
    """How many times the usual number of pixels the pipeline analysed, because it found only small objects."""
    frame_seconds: Sequence[float] | None = None
    """The time that each frame stands for, if that is not the rate at which the clip plays, as in a time lapse."""
    may_continue: bool = False
    """Whether the chunk ends only because it is full, so that its objects may be visible for longer."""

    def without(self, removed: Set[int]) -> ChunkTracks:
        """Return the other tracks. The pixels of the removed ones become background."""
        if not removed:
            return self
        numbers = np.arange(MAX_ID + 1, dtype=np.uint16)
        numbers[list(removed)] = 0
        confidence = {number: value for number, value in self.confidence.items() if number not in removed}
        return replace(self, ids=RunLengthIds(numbers[labels] for labels in self.ids), confidence=confidence)

    def as_one(self) -> ChunkTracks:
        """Join all tracks under the id 1, with the highest confidence and the first embedding."""
        return replace(
            self,
            ids=RunLengthIds((labels > 0).astype(np.uint16) for labels in self.ids),
            confidence={1: max(self.confidence.values())} if self.confidence else {},
            embeddings={1: self.embeddings[min(self.embeddings)]} if self.embeddings else {},
        )


def assign(scores: Float[Tensor, "n m"] | Float[np.ndarray, "n m"]) -> dict[int, int]:
    """Match rows to columns one to one, maximising the total score (Hungarian algorithm); 0 forbids a pair."""
    table = scores.numpy() if isinstance(scores, Tensor) else scores
    rows, columns = np.nonzero(table > 0)
    if len(set(rows)) < len(rows) or len(set(columns)) < len(columns):  # SciPy's slow import only for a conflict
        from scipy.optimize import linear_sum_assignment

        rows, columns = linear_sum_assignment(table, maximize=True)
    return {int(row): int(column) for row, column in zip(rows, columns, strict=True) if table[row, column] > 0}


class ClipIdentities:
    """Maps the local ids of each chunk to the ids of the clip. Pass the chunks to ``add_chunk`` in order.

    Ids count from 1 in order of appearance, larger objects first. An object that passed the filter in one chunk stays
    an object in later ones. Only the last frame and the embeddings are remembered. Objects past ``MAX_ID`` share it.

    Attributes:
        removed: what the filter has removed from the frames that were passed to ``renumber``.
    """

    def __init__(self, track_filter: TrackFilter, frame_rate: float) -> None:
        self._filter = track_filter
        self._frame_rate = frame_rate
        self._embeddings: dict[int, Tensor] = {}
        self._last_ids: Ids | None = None
        self._id_of_local: Ids = np.zeros(1, np.uint8)
        self._count = 0
        self._is_small, self._is_counted = np.zeros((2, 1), bool)
        self.removed = RemovedTracks()

    def add_chunk(self, tracks: ChunkTracks, *, is_stills: bool = False) -> dict[int, float]:
        """Link and number the tracks of the next chunk; return their confidence by clip id."""
        runs = tracks.ids if isinstance(tracks.ids, RunLengthIds) else RunLengthIds(tracks.ids)
        size = max([*(len(counts) - 1 for counts in runs.areas()), *tracks.embeddings, *tracks.confidence]) + 1
        total = np.zeros(size)
        num_visible = np.zeros(size, int)
        seconds_visible = np.zeros(size)
        seconds = np.asarray(tracks.frame_seconds or [1 / self._frame_rate] * len(tracks.ids))
        seconds = seconds.clip(1 / _STILLS_PER_SECOND) if is_stills else seconds
        first = np.zeros(size, int)
        for frame, counts in enumerate(runs.areas()):
            areas = np.zeros(size)
            areas[: len(counts)] = counts / counts.sum()
            first[(areas > 0) & (num_visible == 0)] = frame
            total = total + areas
            num_visible = num_visible + (areas > 0)
            seconds_visible = seconds_visible + seconds[frame] * (areas > 0)
        mean_area = total / num_visible.clip(1)
        is_long = seconds_visible >= self._filter.min_seconds - _ROUNDING_SECONDS
        if tracks.may_continue or len(seconds) == 1 or self._filter.min_seconds == TrackFilter.min_seconds:
            is_long |= 2 * num_visible >= len(seconds)
        self._is_small = mean_area < self._filter.min_area(tracks.zoom)
        self._is_counted = np.zeros(size, bool)
        self.removed = replace(self.removed, found_area=self.removed.found_area + float(total[1:].sum()))
        passes = ~self._is_small & is_long & (num_visible > 0)
        id_of_local = np.zeros(size, np.uint16)
        for local, number in self._link(tracks).items():
            id_of_local[local] = number
        for local in sorted((np.flatnonzero(passes[1:]) + 1).tolist(), key=lambda n: (first[n], -mean_area[n])):
            if not id_of_local[local]:
                id_of_local[local] = self._count = min(self._count + 1, MAX_ID)
        self._id_of_local = id_of_local if self._count > np.iinfo(np.uint8).max else id_of_local.astype(np.uint8)
        self._last_ids = self._id_of_local[tracks.ids[-1]]
        self._embeddings |= {int(id_of_local[n]): vector for n, vector in tracks.embeddings.items() if id_of_local[n]}
        return {int(id_of_local[n]): value for n, value in tracks.confidence.items() if id_of_local[n]}

    def clip_id(self, local: int) -> int:
        """Return the id in the clip of a track of the latest chunk; 0 if it was removed."""
        return int(self._id_of_local[local]) if local < len(self._id_of_local) else 0

    @property
    def is_kept(self) -> Bool[np.ndarray, " n"]:
        """Whether each local id of the latest chunk has become an object of the clip."""
        return self._id_of_local > 0

    def renumber(self, local: Ids) -> Ids:
        """Return a frame of the latest chunk with clip ids.

        A removed track that touches an object joins it: usually it is a limb that was briefly seen apart.
        """
        ids = self._id_of_local.take(local)
        removed = (local > 0) & (ids == 0)
        if removed.any() and ((ids > 0) & cv2.dilate(removed.view(np.uint8), _NEIGHBOURS).view(bool)).any():
            components = cv2.connectedComponents((local > 0).view(np.uint8))[1]
            touches = np.isin(components, components[ids > 0])
            ids = np.where(removed & touches, nearest_id(ids), ids)
            removed = removed & ~touches
        if removed.any():
            self._count_removed(np.bincount(local[removed], minlength=len(self._is_small)) / local.size)
        return ids

    def _count_removed(self, areas: Float[np.ndarray, " n"]) -> None:
        is_small = self._is_small
        is_new = (areas > 0) & ~self._is_counted
        before = self.removed
        self._is_counted |= is_new
        self.removed = replace(
            before,
            num_small=before.num_small + int((is_new & is_small).sum()),
            num_short=before.num_short + int((is_new & ~is_small).sum()),
            small_area=before.small_area + float(areas[is_small].sum()),
            short_area=before.short_area + float(areas[~is_small].sum()),
        )

    def relabel(self, local: Ids) -> tuple[Ids, Bool[np.ndarray, "h w"]]:
        """Return ``renumber(local)``, and a mask that is False around removed tracks."""
        ids = self.renumber(local)
        removed = (local > 0) & (ids == 0)
        if not removed.any():
            return ids, np.ones(local.shape, bool)
        return ids, nearest_id(np.where(removed, 2, ids > 0).astype(np.uint8)) != 2

    def _link(self, tracks: ChunkTracks) -> dict[int, int]:
        """Match local ids to clip ids by appearance, and among similar ones by overlap at the chunk boundary."""
        first = tracks.ids[0]
        last = self._last_ids
        if last is None:
            return {}
        last = last if last.shape == first.shape else cv2.resize(last, first.shape[::-1], None, 0, 0, cv2.INTER_NEAREST)
        new = list(dict.fromkeys([*tracks.embeddings, *ids_in(first)]))
        known = list(dict.fromkeys([*self._embeddings, *ids_in(last)]))
        if not new or not known:
            return {}
        below = np.stack([np.bincount(last[first == local], minlength=self._count + 1) for local in new])
        overlap = torch.from_numpy(below[:, known] / below.sum(1, keepdims=True).clip(1)).float()
        scores = overlap * (overlap >= _MIN_OVERLAP)
        if tracks.embeddings and self._embeddings:
            similarity = torch.stack([*tracks.embeddings.values()]) @ torch.stack([*self._embeddings.values()]).T
            described = np.s_[: len(tracks.embeddings), : len(self._embeddings)]
            scores *= 2  # the range of the sum below, so that a mere look-alike cannot take the id of a continued track
            scores[described] = torch.where(similarity > MIN_SIMILARITY, similarity + overlap[described], 0)
        return {new[row]: known[column] for row, column in assign(scores).items()}
