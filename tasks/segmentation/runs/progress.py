"""Progress reports of ``segment``."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from concurrent.futures import CancelledError
from contextlib import contextmanager
from dataclasses import dataclass, replace
from typing import Literal

Phase = Literal["segmenting", "fitting", "writing", "exporting", "done"]


@dataclass(frozen=True)
class SegmentProgress:
    """The state of a run. A long clip passes through the phases once per chunk.

    When workers segment several clips at once, there is one report per finished clip, with the stage ``done``. Then
    ``clip_number`` counts the finished clips, and ``frames_done`` the frames that this run has segmented.
    """

    clip: str
    clip_number: int
    num_clips: int
    stage: Phase = "segmenting"
    frames_done: int = 0
    """Frames that have passed the phase."""
    frames_total: int | None = None
    share: float | None = None
    """Finished fraction of all work on the clip; None if its length is unknown."""
    preview: str | None = None
    """URI of an early picture of the masks."""
    num_earlier: int = 0
    """Finished clips that an earlier run had segmented."""


class ProgressCounter:
    """Combines the phases of a clip into reports for the whole clip.

    Args:
        clip: the report that later ones are derived from.
        total: frames of the clip, if known.
        has_fitting: whether the predictor has noticeable work after its first network.
        on_progress: receives the reports.
    """

    def __init__(
        self,
        clip: SegmentProgress,
        total: int | None,
        has_fitting: bool,
        on_progress: Callable[[SegmentProgress], None],
    ) -> None:
        self._clip = clip
        self._total = total
        self._on_progress = on_progress
        self._done: dict[Phase, int] = {"segmenting": 0, **({"fitting": 0} if has_fitting else {}), "writing": 0}
        self._is_overlapping = False
        self._has_ended = False
        self.preview: str | None = None

    @contextmanager
    def overlapping(self) -> Iterator[None]:
        """Within the block, another thread segments ahead of the writer. Afterwards its next report cancels it."""
        self._is_overlapping = True
        try:
            yield
        finally:
            self._has_ended = True

    def report(self, phase: Phase, done: int) -> None:
        """Record how many frames of the clip have passed a phase."""
        if self._has_ended:
            raise CancelledError
        if phase not in self._done or done < self._done[phase]:
            return
        self._done[phase] = done
        if self._is_overlapping and self._done["writing"]:  # the display would alternate between two phases
            phase = "writing"
            done = self._done["writing"]
        share = min(1.0, sum(self._done.values()) / (len(self._done) * self._total)) if self._total else None
        self._on_progress(
            replace(
                self._clip, stage=phase, frames_done=done, frames_total=self._total, share=share, preview=self.preview
            )
        )
