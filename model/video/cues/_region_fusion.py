"""Decides for each region in space and time whether background subtraction or the other cues describe it better."""

from __future__ import annotations

from dataclasses import dataclass

import numpy as np
from jaxtyping import Bool, Float, Int, UInt8
from scipy import ndimage

_MISSED = 0.1  # the prior misses a region if it covers less than this fraction
_IN_SPACE = np.pad(np.ones((1, 3, 3), bool), ((1, 1), (0, 0), (0, 0)))
_IN_SPACE_AND_TIME = _IN_SPACE | ndimage.generate_binary_structure(3, 1)


@dataclass(frozen=True, kw_only=True, eq=False)
class CellMaps:
    """A chunk on a coarse grid of cells."""

    change: UInt8[np.ndarray, "t h w"]
    """The fraction of each cell, of 255, that the mask of background subtraction covers."""
    prior: UInt8[np.ndarray, "t h w"]
    """The same for the mask of the other cues."""
    edges: UInt8[np.ndarray, "t h w"]
    """Mean gradient magnitude of the frames."""
    plate_edges: UInt8[np.ndarray, "h w"]
    hidden: Bool[np.ndarray, "h w"]
    """Where the background was never seen."""


@dataclass(frozen=True, kw_only=True, eq=False)
class _Components:
    """The connected components of all frames, in temporal order. Areas are fractions of the frame."""

    frame: Int[np.ndarray, " n"]
    centre: Float[np.ndarray, "n 2"]
    """In units of the square root of the frame's area."""
    change: Float[np.ndarray, " n"]
    prior: Float[np.ndarray, " n"]
    both: Float[np.ndarray, " n"]
    hidden_prior: Float[np.ndarray, " n"]
    edges: Float[np.ndarray, " n"]
    """Summed over the change outside the prior, like ``plate_edges``."""
    plate_edges: Float[np.ndarray, " n"]


@dataclass(frozen=True, kw_only=True)
class RegionFusion:
    """Chooses between the *change*, the mask of background subtraction, and the *prior*, that of the other cues.

    A region is a connected component of both masks in space and time. It takes the change unless it is smoke, a
    close-up, fidgeting beside a large subject, or a ripple: a region without a prior in its frames that neither adds
    edges nor travels.
    """

    large_area: float = 0.02
    """The other cues judge components of this fraction of the frame well."""
    min_accepted: float = 0.7
    """A region is smoke or light around an object if the prior covers less than this of its large components ..."""
    max_edge_gain: float = 1.5
    """... and if the rest has less than this multiple of the background's edges. An object adds its outline."""
    subject_area: float = 0.04
    """A component of the prior that covers this fraction of the frame is a subject."""
    max_hidden: float = 0.5
    """A region is a close-up if this fraction of its prior is large and hides background that was never seen."""
    minor_area: float = 0.2
    """A region that the prior misses is minor if it is smaller than this fraction of the subject in its frames."""
    min_travel: float = 0.5
    """A minor region is fidgeting, like a spectator's arm, unless it is displaced by this multiple of its size ..."""
    min_straightness: float = 0.7
    """... and its mean velocity is this fraction of its mean speed."""

    def select(self, maps: CellMaps, *, is_stills: bool = False) -> tuple[Bool[np.ndarray, "t h w"], float]:
        """Return which cells take the prior, and the fraction of the prior that is a close-up.

        In stills an object does not overlap itself from frame to frame, so it cannot be told from a ripple, and stays.
        """
        labels = ndimage.label(maps.change | maps.prior, _IN_SPACE)[0]
        parts = _measure(labels, maps)
        subject = np.zeros(len(labels))
        np.maximum.at(subject, parts.frame, parts.prior)
        takes_prior, is_close_up = np.zeros((2, len(parts.frame)), bool)
        for region in _regions(labels, np.ones(len(parts.frame), bool)):
            large = region[parts.prior[region] > self.large_area]
            is_close_up[region] = parts.hidden_prior[large].sum() > self.max_hidden * parts.prior[region].sum()
            is_smoke = subject[parts.frame[region]].any() and self._is_smoke(parts, region)
            takes_prior[region] = is_close_up[region] | is_smoke
        for region in _regions(labels, parts.prior < self.subject_area):
            area, beside = parts.change[region].mean(), subject[parts.frame[region]].mean()
            is_missed = parts.both[region].mean() < _MISSED * area
            is_minor = is_missed and beside > self.subject_area and area < self.minor_area * beside
            if is_minor or (beside == 0 and not is_stills and self._is_faint(parts, region)):
                takes_prior[region] |= not self._travels(parts, region)
        return np.r_[False, takes_prior][labels], float(parts.prior[is_close_up].sum() / max(parts.prior.sum(), 1e-9))

    def _is_smoke(self, parts: _Components, region: Int[np.ndarray, " m"]) -> bool:
        large = region[parts.change[region] > self.large_area]
        is_rejected = parts.both[large].sum() < self.min_accepted * parts.change[large].sum()
        return bool(is_rejected) and self._is_faint(parts, large)

    def _is_faint(self, parts: _Components, region: Int[np.ndarray, " m"]) -> bool:
        return bool(parts.edges[region].sum() < self.max_edge_gain * parts.plate_edges[region].sum())

    def _travels(self, parts: _Components, region: Int[np.ndarray, " m"]) -> bool:
        frames, weights = parts.frame[region] - parts.frame[region[0]], parts.change[region]
        areas = np.bincount(frames, weights).clip(1e-9)  # a frame may have only the prior
        path = np.stack([np.bincount(frames, weights * axis) / areas for axis in parts.centre[region].T], 1)
        if len(path) < 2:
            return False
        steps = np.diff(path, axis=0)
        lengths = np.linalg.norm(steps, axis=1)
        is_regular = lengths <= 3 * np.median(lengths)  # the centre jumps when an object joins or leaves
        velocity, speed = np.linalg.norm(steps[is_regular].mean(0)), lengths[is_regular].mean()
        is_displaced = velocity * len(steps) > self.min_travel * areas.mean() ** 0.5
        return bool(is_displaced and velocity > self.min_straightness * speed)


def _measure(labels: Int[np.ndarray, "t h w"], maps: CellMaps) -> _Components:
    sums, frames = [np.zeros((0, 9))], [np.zeros(0, int)]
    for frame in np.flatnonzero(labels.any((1, 2))):
        rows, columns = cells = np.nonzero(labels[frame])
        numbers, change, prior = labels[frame][cells], maps.change[frame][cells] / 255, maps.prior[frame][cells] / 255
        both = np.minimum(change, prior)
        edges = [(change - both) * each[cells] for each in (maps.edges[frame], maps.plate_edges)]
        values = (None, rows, columns, change, prior, both, prior * maps.hidden[cells], *edges)
        sums.append(np.stack([np.bincount(numbers - numbers.min(), each) for each in values], 1))
        frames.append(np.full(len(sums[-1]), frame))
    total = np.concatenate(sums)
    change, prior, both, hidden_prior, frame_edges, plate_edges = total[:, 3:].T / maps.hidden.size
    return _Components(
        frame=np.concatenate(frames),
        centre=total[:, 1:3] / total[:, :1] / maps.hidden.size**0.5,
        change=change,
        prior=prior,
        both=both,
        hidden_prior=hidden_prior,
        edges=frame_edges,
        plate_edges=plate_edges,
    )


def _regions(labels: Int[np.ndarray, "t h w"], chosen: Bool[np.ndarray, " n"]) -> list[Int[np.ndarray, " m"]]:
    """Link the chosen components that overlap in consecutive frames, and return the indices of each group."""
    region = np.zeros(len(chosen) + 1, int)
    region[labels] = ndimage.label(np.r_[False, chosen][labels], _IN_SPACE_AND_TIME)[0]
    return [group[0] for group in ndimage.value_indices(region[1:], ignore_value=0).values()] if len(chosen) else []
