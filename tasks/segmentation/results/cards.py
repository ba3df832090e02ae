"""The compact record of a clip that a run keeps in memory and the overview page shows."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Annotated

from pydantic import Field

from tasks.segmentation.results.write import ClipSummary


@dataclass(frozen=True, kw_only=True, slots=True)
class ClipCard:
    """One clip on the overview page.

    Attributes:
        name: Name of its result folder.
        object_names: The distinct names that objects were given in ``gwm review``.
        size: Height and width. None for a result without a summary, as is ``mean_share``.
        mean_share: Mean foreground fraction of a frame.
        doubt: A warning that says why the masks may be wrong and what to try.
        signs: Further warnings, each with the fraction of frames that it affects.
        adapted: How the model was adapted to the clip, if it was.
        seconds: Processing time.
        written: When the result was written, as a Unix time.
        review: "corrected" or "reviewed" once the clip was saved in ``gwm review``.
        made_by: The version of gwm that made the masks; known only for the clips of this run.
    """

    name: str
    source: str
    num_frames: int
    num_empty_frames: int = 0
    num_objects: int = 0
    object_names: tuple[str, ...] = ()
    size: tuple[int, int] | None = None
    mean_share: float | None = None
    rule: str = "method"
    doubt: str | None = None
    signs: Mapping[str, float] = field(default_factory=dict)
    adapted: str | None = None
    seconds: float = 0.0
    written: float = 0.0
    review: str | None = None
    made_by: Annotated[str | None, Field(exclude=True)] = field(default=None, compare=False)


def card_of(summary: ClipSummary, written: float) -> ClipCard:
    """Return the card of a clip."""
    return ClipCard(
        name=summary.name,
        source=summary.source,
        num_frames=summary.num_frames,
        num_empty_frames=summary.num_empty_frames,
        num_objects=len(summary.objects),
        object_names=tuple(dict.fromkeys(each.name for each in summary.objects if each.name)),
        size=summary.size,
        mean_share=round(summary.mean_share, 5),
        rule=summary.rule,
        doubt="; ".join(filter(None, (summary.doubt, *summary.notices))) or None,
        signs=summary.mask_warnings,
        adapted=summary.adaptation.sentence if summary.adaptation else None,
        seconds=round(summary.seconds, 2),
        written=written,
    )
