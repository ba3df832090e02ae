"""What a run keeps of a clip, and what the page over all clips shows of it: some hundred bytes and a file."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from itertools import pairwise

from tasks.segmentation.results._write import ClipSummary

_JUMP = 0.5
"""Of the larger one of two masks in a row, by which they differ in size: no usual motion changes so much at once."""


@dataclass(frozen=True, kw_only=True, slots=True)
class ClipCard:
    """One clip. name: of its folder. size: rows and columns; None in results of the first release, as the share is.

    doubt: why the masks may be wrong, and what to try. signs: what else speaks against them, and how much, 0..1.
    adapted: how the model was adapted to the clip, if it was. seconds: that it took. written: when its result was, in
    seconds since 1970. review: "corrected" or "approved" once the clip was saved in ``gwm review``.
    """

    name: str
    source: str
    num_frames: int
    num_empty_frames: int = 0
    num_objects: int = 0
    size: tuple[int, int] | None = None
    mean_share: float | None = None
    rule: str = "method"
    doubt: str | None = None
    signs: Mapping[str, float] = field(default_factory=dict)
    adapted: str | None = None
    seconds: float = 0.0
    written: float = 0.0
    review: str | None = None


def card_of(summary: ClipSummary, written: float) -> ClipCard:
    """Return what remains of a clip."""
    return ClipCard(
        name=summary.name,
        source=summary.source,
        num_frames=summary.num_frames,
        num_empty_frames=summary.num_empty_frames,
        num_objects=len(summary.objects),
        size=summary.size,
        mean_share=round(summary.mean_share, 5),
        rule=summary.rule,
        doubt=summary.doubt,
        signs=signs_of_doubt(summary),
        adapted=summary.adaptation.sentence if summary.adaptation else None,
        seconds=round(summary.seconds, 2),
        written=written,
    )


def signs_of_doubt(summary: ClipSummary) -> dict[str, float]:
    """Name what speaks against the masks of a clip, each with the share of the frames that it concerns."""
    cuts = {first for first, _ in summary.pieces}
    steps = [pair for frame, pair in enumerate(pairwise(summary.shares), 1) if frame not in cuts]
    counts = {
        "damaged": len(summary.damaged),
        "empty": summary.num_empty_frames if summary.mean_share else 0,
        "masks jump": sum(abs(before - after) > _JUMP * max(before, after) for before, after in steps),
    }
    total = summary.num_frames
    return {f"{sign} in {count} of {total} frames": round(count / total, 4) for sign, count in counts.items() if count}
