"""Region similarity J and boundary accuracy F of masks, and the ways in which papers average them.

J and F equal those of the public davis2017-evaluation tool (commit ac7c43f), and are written from its definitions.
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

import numpy as np
import torch
from jaxtyping import Bool, Float
from torch import Tensor

from model.errors import InputError

BOUNDARY_TOLERANCE = 0.008
"""Tolerance of boundary matching as a fraction of the image diagonal (DAVIS tool, ``bound_th``): 8 px at 480x854."""

RECALL_THRESHOLD = 0.5
"""Recall is the fraction of frames above this score (Perazzi et al., CVPR 2016, section 4)."""


@dataclass(frozen=True, kw_only=True)
class SequenceStatistics:
    """Statistics of one score over the frames of a sequence, as the DAVIS tool defines them.

    Attributes:
        mean: Over all frames.
        recall: Fraction of frames with a score above 0.5.
        decay: Mean of the first quarter of the frames minus that of the last; positive if quality falls.
    """

    mean: float
    recall: float
    decay: float


@dataclass(frozen=True, kw_only=True)
class AveragingProtocol:
    """How per-frame scores are averaged over a dataset.

    Attributes:
        description: One line for reports.
        dropped_at_start: Leading frames of each sequence that are left out, annotated or not.
        dropped_at_end: Trailing frames that are left out.
        by_sequence: Average the sequences' means. Otherwise all frames are averaged, so long sequences weigh more.
        empty_score: J of a frame in which both masks are empty; NaN leaves the frame out.
    """

    description: str
    dropped_at_start: int = 0
    dropped_at_end: int = 0
    by_sequence: bool = False
    empty_score: float = 0.0


PROTOCOLS: dict[str, AveragingProtocol] = {
    # GWM's released evaluation: frames with a flow to the next one and with an index above 1.
    "gwm": AveragingProtocol(
        description="mean over sequences without their first two and last frames (GWM)",
        dropped_at_start=2,
        dropped_at_end=1,
        by_sequence=True,
    ),
    # The same code on SegTrackv2 and FBMS59: "Frame Avg." over all frames with a flow to the next one. The rows of
    # GWM's Tables 11 and 12 average to its Table 1 in this way only (78.3 and 77.4).
    "gwm-frames": AveragingProtocol(
        description="mean over all frames but the last of each sequence (GWM on SegTrackv2 and FBMS59)",
        dropped_at_end=1,
    ),
    # IMAS and RCF: their printed averages are those of rows weighted by frame counts; the code skips empty unions.
    "rcf": AveragingProtocol(description="mean over all frames of all sequences (IMAS, RCF)", empty_score=math.nan),
    # The tool's semi-supervised task, and DAVIS2016 as published.
    "davis": AveragingProtocol(
        description="mean over sequences without their first and last frames (DAVIS tool)",
        dropped_at_start=1,
        dropped_at_end=1,
        by_sequence=True,
        empty_score=1.0,
    ),
    # GWM's released notebook on still images, each a sequence of one frame.
    "images": AveragingProtocol(description="mean over images"),
}
"""Averaging protocols by the name that reports print beside every score."""


def region_similarity(predicted: Bool[Tensor, "*n H W"], annotation: Bool[Tensor, "*n H W"]) -> Float[Tensor, "*n"]:
    """Return J of each frame in float64: intersection over union of the two masks.

    J is 1 where both masks are empty, as the DAVIS tool has it; other protocols count such frames by their own
    ``empty_score``. Raises InputError when the shapes differ.
    """
    _check_shapes(predicted, annotation)
    pairs = zip(*(mask.reshape(-1, *mask.shape[-2:]).cpu().numpy() for mask in (predicted, annotation)), strict=True)
    scores = [np.count_nonzero(p & a) / union if (union := np.count_nonzero(p | a)) else 1.0 for p, a in pairs]
    return torch.tensor(scores, dtype=torch.float64).reshape(predicted.shape[:-2])


def boundary_accuracy(
    predicted: Bool[Tensor, "*n H W"], annotation: Bool[Tensor, "*n H W"], bound: float = BOUNDARY_TOLERANCE
) -> Float[Tensor, "*n"]:
    """Return F of each frame in float64: harmonic mean of precision and recall of the boundary pixels.

    A boundary pixel counts as found when the other boundary passes within a disk of ceil(bound * diagonal) px
    around it. F is 1 where neither mask has a boundary and 0 where only one has.
    Raises InputError when the shapes differ or ``bound`` is not between 0 and 1.
    """
    _check_shapes(predicted, annotation)
    if not 0 < bound < 1:
        raise InputError(f"bound={bound}: expected a fraction of the image diagonal in (0, 1), such as 0.008")
    height, width = predicted.shape[-2:]
    radius = math.ceil(bound * float(np.linalg.norm((height, width))))
    masks = (mask.reshape(-1, height, width).cpu().numpy() for mask in (predicted, annotation))
    scores = [_boundary_f(p, a, radius) for p, a in zip(*masks, strict=True)]
    return torch.tensor(scores, dtype=torch.float64).reshape(predicted.shape[:-2])


def statistics(values: Sequence[float]) -> SequenceStatistics:
    """Return mean, recall and decay of the scores of one sequence; raise InputError when there are none.

    Adjacent quarters share a frame, as in the DAVIS tool. The tool stores frame numbers as uint8, so its decay is wrong
    from 257 frames on (DAVIS has at most 104); this function has no such limit.
    """
    scores = np.asarray(values, dtype=np.float64)
    if scores.ndim != 1 or len(scores) == 0:
        raise InputError(f"got scores of shape {scores.shape}: expected one per frame and at least one frame")
    borders = np.round(np.linspace(1, len(scores), 5) + 1e-10).astype(int) - 1
    first_quarter = scores[borders[0] : borders[1] + 1]
    last_quarter = scores[borders[3] : borders[4] + 1]
    return SequenceStatistics(
        mean=float(scores.mean()),
        recall=float((scores > RECALL_THRESHOLD).mean()),
        decay=float(first_quarter.mean() - last_quarter.mean()),
    )


@dataclass(frozen=True, kw_only=True)
class ScoredFrames:
    """Which frames of a sequence have a score.

    ``numbers`` are ascending and start at 0. ``num_frames`` includes the frames without an annotation.
    """

    numbers: Sequence[int]
    num_frames: int


def counted_scores(scores: Sequence[float], protocol: str, frames: ScoredFrames | None = None) -> list[float]:
    """Return those scores of one sequence that a protocol counts, which may be none.

    ``frames`` says which frames the scores belong to; None means all. Raises InputError for an unknown protocol.
    """
    if protocol not in PROTOCOLS:
        raise InputError(f"no averaging protocol {protocol!r}: expected one of {', '.join(PROTOCOLS)}")
    rule = PROTOCOLS[protocol]
    frames = frames or ScoredFrames(numbers=range(len(scores)), num_frames=len(scores))
    counted = range(rule.dropped_at_start, frames.num_frames - rule.dropped_at_end)
    kept = [score for number, score in zip(frames.numbers, scores, strict=True) if number in counted]
    return [score for score in kept if not math.isnan(score)] if math.isnan(rule.empty_score) else kept


def average(
    per_sequence: Mapping[str, Sequence[float]], protocol: str, frames: Mapping[str, ScoredFrames] | None = None
) -> float:
    """Average per-frame scores over a dataset.

    Args:
        per_sequence: Scores of the annotated frames. J must have been computed with the protocol's ``empty_score``.
        protocol: A key of ``PROTOCOLS``.
        frames: Which frames the scores belong to; None means all.

    Returns:
        The mean, or NaN if the protocol counts no frame. A protocol that averages by sequence returns NaN as soon as
        one sequence has none, because a mean over fewer sequences would not be comparable.
    """
    kept = [counted_scores(scores, protocol, frames[name] if frames else None) for name, scores in per_sequence.items()]
    groups = kept if PROTOCOLS[protocol].by_sequence else [[score for scores in kept for score in scores]]
    return float(np.mean([np.mean(scores) for scores in groups])) if groups and all(groups) else math.nan


def _check_shapes(predicted: Tensor, annotation: Tensor) -> None:
    if predicted.shape != annotation.shape:
        raise InputError(
            f"got predicted masks of {tuple(predicted.shape)} and annotations of {tuple(annotation.shape)}: "
            "expected equal shapes; resize the prediction to the annotation"
        )


def _boundary_f(predicted: Bool[np.ndarray, "H W"], annotation: Bool[np.ndarray, "H W"], radius: int) -> float:
    stride = predicted.shape[1] + radius
    found, true = (_pack(boundary_map(mask), stride) for mask in (predicted, annotation))
    if not found or not true:
        return 1.0 if found == true else 0.0
    precision = (found & _dilate(true, radius, stride)).bit_count() / found.bit_count()
    recall = (true & _dilate(found, radius, stride)).bit_count() / true.bit_count()
    return 2 * precision * recall / (precision + recall) if precision + recall else 0.0


def boundary_map(mask: Bool[np.ndarray, "H W"]) -> Bool[np.ndarray, "H W"]:
    """Mark pixels that differ from the neighbour to the right, below, or below to the right.

    The last row looks only right, the last column only below, and the corner is never marked (``seg2bmap``).
    """
    boundary = np.zeros_like(mask)
    inner = mask[:-1, :-1]
    right = mask[:-1, 1:]
    below = mask[1:, :-1]
    boundary[:-1, :-1] = (inner ^ right) | (inner ^ below) | (inner ^ mask[1:, 1:])
    boundary[-1, :-1] = mask[-1, :-1] ^ mask[-1, 1:]
    boundary[:-1, -1] = mask[:-1, -1] ^ mask[1:, -1]
    return boundary


# A boundary image is packed into one Python integer, a bit per pixel, so that shifting the whole image is a single
# operation (on 51 kB at 480x854). Rows are ``stride`` bits apart, ``radius`` more than their width, so bits that are
# shifted out of a row land in the gap before the next one.


def _pack(image: Bool[np.ndarray, "H W"], stride: int) -> int:
    rows = np.zeros((image.shape[0], stride), dtype=bool)
    rows[:, : image.shape[1]] = image
    return int.from_bytes(np.packbits(rows, bitorder="little").tobytes(), "little")


def _dilate(bits: int, radius: int, stride: int) -> int:
    """Dilate by the disk of x^2 + y^2 <= radius^2, one horizontal stroke for each of its rows."""
    stroke = bits
    half_width = 0
    dilated = 0
    for rows_away in range(radius, -1, -1):
        while (half_width + 1) ** 2 + rows_away**2 <= radius**2:
            half_width += 1
            stroke |= bits << half_width | bits >> half_width
        dilated |= stroke << rows_away * stride | stroke >> rows_away * stride
    return dilated
