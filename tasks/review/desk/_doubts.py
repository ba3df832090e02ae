"""What tells from masks alone that they may be wrong: an object that jumps, vanishes, appears or falls apart."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass

import numpy as np
from jaxtyping import Bool, Float

from tasks.segmentation.measures import Seen

_AROUND = 12  # frames on either side, by which the usual is known
_APART = 12  # frames between two doubts, at least
_LEAST = 0.3  # of the scale from 0 to 1, below which nothing is doubted


@dataclass(frozen=True, kw_only=True)
class Doubt:
    """A frame that somebody should look at. score: from 0 to 1, the worst."""

    frame: int
    object: int
    why: str
    score: float


def find_doubts(
    frames: Sequence[Mapping[int, Seen]], cuts: Collection[int] = (), confirmed: Collection[int] = ()
) -> list[Doubt]:
    """Return the frames that look doubtful, the worst first, and one for each half second.

    cuts: frames with which another shot begins, where everything may change. confirmed: frames that are right.
    """
    numbers = sorted({number for seen in frames for number in seen})
    doubts = [doubt for number in numbers for doubt in _doubts_of(number, frames, frozenset(cuts))]
    chosen: list[Doubt] = []
    for doubt in sorted(doubts, key=lambda each: (-each.score, each.frame)):
        is_known = any(abs(doubt.frame - other.frame) < _APART for other in chosen)
        if doubt.score >= _LEAST and not is_known and doubt.frame not in confirmed:
            chosen.append(doubt)
    return chosen


def _doubts_of(number: int, frames: Sequence[Mapping[int, Seen]], cuts: Collection[int]) -> list[Doubt]:
    track = [seen.get(number) for seen in frames]
    present = np.array([each is not None for each in track])
    share = np.array([each.share if each else 0.0 for each in track])
    border = np.array([each is not None and each.at_border for each in track])
    overlap = np.ones(len(track))
    lasting = np.flatnonzero(present[1:] & present[:-1]) + 1
    overlap[lasting] = [seen.overlap for frame in lasting.tolist() if (seen := track[frame])]
    whole = np.array([each.whole if each else 1.0 for each in track])
    found = {
        "jumps": _drop(overlap),
        "falls apart": _drop(whole),
        "vanishes": _ends(present, share, border),
        "is not there yet": _ends(present[::-1], share[::-1], border[::-1])[::-1],
    }
    return [
        Doubt(frame=frame, object=number, why=why, score=round(float(scores[frame]), 3))
        for why, scores in found.items()
        for frame in np.flatnonzero(scores >= _LEAST).tolist()
        if frame + (why == "is not there yet") not in cuts
    ]


def _drop(values: Float[np.ndarray, " t"]) -> Float[np.ndarray, " t"]:
    """Return by how much each value lies below what is usual around it, as a share of that."""
    padded = np.pad(values, _AROUND, mode="reflect") if len(values) > _AROUND else np.pad(values, _AROUND, mode="edge")
    usual = np.median(np.lib.stride_tricks.sliding_window_view(padded, 2 * _AROUND + 1), axis=1)
    return np.clip((usual - values) / np.maximum(usual, 0.1), 0, 1)


def _ends(
    present: Bool[np.ndarray, " t"], share: Float[np.ndarray, " t"], border: Bool[np.ndarray, " t"]
) -> Float[np.ndarray, " t"]:
    """Score the first frames without an object: high where it was large and far from the border, or comes back."""
    scores = np.zeros(len(present))
    usual = float(np.median(share[present])) if present.any() else 1.0
    for last in np.flatnonzero(present[:-1] & ~present[1:]).tolist():
        comes_back = bool(present[last + 1 :].any())
        scores[last + 1] = min(1.0, share[last] / usual) * (0.9 if comes_back else 0.2 if border[last] else 0.7)
    return scores
