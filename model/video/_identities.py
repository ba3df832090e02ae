"""Object ids of a whole clip: links the tracks of consecutive chunks, filters them and numbers them from 1."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

import cv2
import numpy as np
import torch
from jaxtyping import Bool, Float, UInt8
from torch import Tensor

_NUM_IDS = 256  # id maps are uint8


@dataclass(frozen=True, kw_only=True)
class TrackFilter:
    """Removes tracks that are too small or too short to be objects."""

    min_area_fraction: float = 0.0002
    """Minimum mean fraction of the frame that a track covers while it is visible."""
    min_seconds: float = 0.25
    """Minimum time for which a track is visible. In a very short chunk, half of the frames are enough."""


@dataclass(frozen=True, kw_only=True, eq=False)
class ChunkTracks:
    """The objects of one chunk, with ids from 1 that are local to it."""

    ids: UInt8[np.ndarray, "t h w"]
    """0 for the background, at the resolution of the chunk's probabilities."""
    confidence: Mapping[int, float]
    """Mean foreground probability of each track."""
    embeddings: Mapping[int, Tensor]
    """Appearance of each track as a unit vector, by which it is re-identified in later chunks."""
    min_similarity: float = 0.5
    """Cosine similarity above which a track may be an object of an earlier chunk."""


def assign(scores: Float[Tensor, "n m"]) -> dict[int, int]:
    """Match rows to columns one to one, maximising the total score (Hungarian algorithm); 0 forbids a pair."""
    allowed = scores > 0
    if bool((allowed.sum(0) <= 1).all() and (allowed.sum(1) <= 1).all()):  # no conflict: skip SciPy's slow import
        return dict(allowed.nonzero().tolist())
    from scipy.optimize import linear_sum_assignment

    pairs = zip(*linear_sum_assignment(scores.numpy(), maximize=True), strict=True)
    return {int(row): int(column) for row, column in pairs if allowed[row, column]}


class ClipIdentities:
    """Maps the local ids of each chunk to the ids of the clip. Pass the chunks to ``add_chunk`` in order.

    Ids count from 1 in order of appearance, larger objects first. An object that passed the filter in one chunk stays
    an object in later ones.
    """

    def __init__(self, track_filter: TrackFilter, frame_rate: float) -> None:
        self._filter, self._frame_rate = track_filter, frame_rate
        self._embeddings: dict[int, Tensor] = {}  # of all tracks so far, including those that the filter removed
        self._last_tracks: UInt8[np.ndarray, "h w"] | None = None
        self._id_of_track = np.zeros(_NUM_IDS, np.uint8)  # 0 for a removed track
        self._id_of_local = np.zeros(_NUM_IDS, np.uint8)

    def add_chunk(self, tracks: ChunkTracks) -> dict[int, float]:
        """Link and number the tracks of the next chunk; return their confidence by clip id."""
        track_of_local = self._link(tracks)
        self._last_tracks = track_of_local[tracks.ids[-1]]
        areas = np.stack([np.bincount(ids.ravel(), minlength=_NUM_IDS) / ids.size for ids in tracks.ids])
        num_visible, first = (areas > 0).sum(0), (areas > 0).argmax(0)
        mean_area = areas.sum(0) / num_visible.clip(1)
        min_frames = max(1.0, min(self._filter.min_seconds * self._frame_rate, len(areas) / 2))
        passes = (mean_area >= self._filter.min_area_fraction) & (num_visible >= min_frames)
        for local in sorted(np.flatnonzero(passes[1:]) + 1, key=lambda local: (first[local], -mean_area[local])):
            track = track_of_local[local]
            self._id_of_track[track] = self._id_of_track[track] or self._id_of_track.max() + 1
        self._id_of_local = self._id_of_track[track_of_local]
        confidence = {int(self._id_of_local[local]): value for local, value in tracks.confidence.items()}
        return {number: value for number, value in confidence.items() if number}

    def relabel(self, local: UInt8[np.ndarray, "h w"]) -> tuple[UInt8[np.ndarray, "h w"], Bool[np.ndarray, "h w"]]:
        """Return a frame of the latest chunk with clip ids, and a mask that is False around removed tracks.

        A removed track that touches an object joins it: usually it is a limb that was briefly seen apart.
        """
        ids = self._id_of_local[local]
        removed = (local > 0) & (ids == 0)
        if removed.any() and ids.any():
            components = cv2.connectedComponents((local > 0).astype(np.uint8))[1]
            touches = np.isin(components, components[ids > 0])
            ids = np.where(removed & touches, nearest_id(ids), ids)
            removed &= ids == 0
        if not removed.any():
            return ids, np.ones(local.shape, bool)
        return ids, nearest_id(np.where(removed, 2, ids > 0).astype(np.uint8)) != 2

    def _link(self, tracks: ChunkTracks) -> UInt8[np.ndarray, " i"]:
        """Match local ids to known tracks by appearance, and among similar ones by overlap at the chunk boundary."""
        known, matches = list(self._embeddings), dict[int, int]()
        if known and tracks.embeddings:
            similarity = torch.stack([*tracks.embeddings.values()]) @ torch.stack([*self._embeddings.values()]).T
            overlap = torch.zeros_like(similarity)
            if self._last_tracks is not None and self._last_tracks.shape == tracks.ids[0].shape:
                for row, local in enumerate(tracks.embeddings):
                    below = np.bincount(self._last_tracks[tracks.ids[0] == local], minlength=_NUM_IDS)
                    overlap[row] = torch.from_numpy(below[known] / max(1, below.sum()))
            matches = assign(torch.where(similarity > tracks.min_similarity, similarity + overlap, 0))
        track_of_local = np.zeros(_NUM_IDS, np.uint8)
        for row, (local, embedding) in enumerate(tracks.embeddings.items()):
            track = known[matches[row]] if row in matches else min(len(self._embeddings) + 1, _NUM_IDS - 1)
            track_of_local[local], self._embeddings[track] = track, embedding
        return track_of_local


def label_mask(mask: Bool[np.ndarray, "H W"], ids: UInt8[np.ndarray, "h w"]) -> UInt8[np.ndarray, "H W"]:
    """Give every pixel of a full-resolution mask the id of the nearest object in a low-resolution id map."""
    present = (np.flatnonzero(np.bincount(ids.ravel())[1:]) + 1).tolist()
    labelled = mask * np.uint8(present[0] if present else 0)
    if len(present) < 2 or not mask.any():
        return labelled
    left, top, width, height = cv2.boundingRect(mask.view(np.uint8))
    box = np.s_[top : top + height, left : left + width]
    nearest, best, size = nearest_id(ids), np.zeros((height, width), np.uint8), mask.shape[::-1]
    for number in present:  # interpolating each object's cell keeps the borders between objects smooth
        cell = cv2.resize((nearest == number) * np.uint8(255), size, interpolation=cv2.INTER_LINEAR)
        score = np.ascontiguousarray(cell[box])
        labelled[box][(score > best) & mask[box]] = number
        best = cv2.max(best, score)
    return labelled


def nearest_id(ids: UInt8[np.ndarray, "h w"]) -> UInt8[np.ndarray, "h w"]:
    """Return the nearest non-zero id at every pixel."""
    _, sources = cv2.distanceTransformWithLabels(
        (ids == 0).astype(np.uint8), cv2.DIST_L2, cv2.DIST_MASK_5, labelType=cv2.DIST_LABEL_PIXEL
    )
    id_of_source = np.zeros(sources.max() + 1, np.uint8)
    id_of_source[sources[ids > 0]] = ids[ids > 0]
    return id_of_source[sources]
