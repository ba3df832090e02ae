"""How far ``segment`` is with a clip, and a first picture of it for whoever waits."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, replace
from typing import Literal

from model.foreground import group_mask
from model.types import Segmentation
from tasks.segmentation.masks import ClipSegments, resized
from tasks.segmentation.results import ResultFolder
from tasks.visualisation.pictures import Picture, overlay

Stage = Literal["segmenting", "fitting", "writing", "exporting", "done"]


@dataclass(frozen=True)
class SegmentProgress:
    """How far a run is. A long clip goes through the stages shot by shot.

    Where several clips are segmented at once, each is told of when it is done: ``clip_number`` are done then,
    ``num_earlier`` of them by an earlier run, and the others have ``frames_done`` in all.

    frames_done: that are through the stage. share: of the whole work on the clip, 0..1; None where its length is not
    known.
    """

    clip: str
    clip_number: int
    num_clips: int
    stage: Stage = "segmenting"
    frames_done: int = 0
    frames_total: int | None = None
    share: float | None = None
    preview: str | None = None
    num_earlier: int = 0


class Counter:
    """Adds up the frames of a clip's pieces that are through each stage, and reports progress."""

    def __init__(
        self,
        clip: SegmentProgress,
        total: int | None,
        distinct: float,
        fits: bool,
        on_progress: Callable[[SegmentProgress], None],
    ) -> None:
        """total: frames of the clip. distinct: share of them that is segmented, since the others are copies."""
        self._clip, self._total, self._distinct, self._on_progress = clip, total, distinct, on_progress
        self._done: dict[Stage, int] = {"segmenting": 0, **({"fitting": 0} if fits else {}), "writing": 0}
        self._before = self._in_piece = 0  # pictures of earlier pieces, and of this one
        self.preview: str | None = None

    def begin_piece(self) -> None:
        """Count on from the pictures of the pieces before."""
        self._before, self._in_piece = self._before + self._in_piece, 0

    def segmented(self, in_piece: int) -> None:
        """Take the number of pictures of the piece that are segmented."""
        self._in_piece = in_piece
        self._report("segmenting", self._frames(self._before + in_piece))

    def fitted(self, share: float) -> None:
        """Take the share of the fit to the piece that is done."""
        self._report("fitting", self._frames(self._before + share * self._in_piece))

    def take(self, found: ClipSegments) -> ClipSegments:
        """Count a piece that another process has segmented, and return it."""
        self.begin_piece()
        self.segmented(found.num_frames)
        if "fitting" in self._done:
            self.fitted(1.0)
        return found

    def written(self, frames: int) -> None:
        """Take the number of frames of the clip that are written."""
        if "fitting" in self._done:  # a piece in which nothing moves is not fitted
            self._done["fitting"] = self._frames(self._before + self._in_piece)
        self._report("writing", frames)

    def _frames(self, pictures: float) -> int:
        return round(pictures / self._distinct)

    def _report(self, stage: Stage, done: int) -> None:
        self._done[stage] = done
        share = min(1.0, sum(self._done.values()) / (len(self._done) * self._total)) if self._total else None
        self._on_progress(
            replace(
                self._clip, stage=stage, frames_done=done, frames_total=self._total, share=share, preview=self.preview
            )
        )


class Preview:
    """Draws the first frame of a piece as soon as it has a mask, for whoever waits for the rest.

    foreground: segments of the method that always are; without any, the mask is known at the end only.
    """

    def __init__(self, results: ResultFolder, counter: Counter, foreground: tuple[int, ...]) -> None:
        self._results, self._counter, self._foreground = results, counter, foreground
        self._frame: Picture | None = None

    def watch(self, images: Iterable[Picture]) -> Iterator[Picture]:
        """Yield the images as they are, and remember the first."""
        for image in images:
            self._frame = image if self._frame is None else self._frame
            yield image

    def __call__(self, first: int, found: Segmentation) -> None:
        """Take a batch of soft masks, of which ``first`` is the number of the first."""
        if first == 0 and self._frame is not None and self._foreground:
            soft = group_mask(found.probabilities[0].cpu(), self._foreground)
            mask = resized(soft, self._frame.shape[:2]) > 0.5
            self._counter.preview = self._results.write_preview(overlay(self._frame, mask.numpy()))
