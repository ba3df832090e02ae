"""Pause filling: propagates masks through the frames in which an object stands still."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from itertools import groupby

import torch
from jaxtyping import Bool, Float
from torch import Tensor
from torch.nn import functional as F

from model.video._chunk import Chunk, Stage
from model.video._masks import mask_area, motion_reliability


@dataclass(frozen=True, kw_only=True)
class PauseFilling(Stage):
    """Detects a pause by a sudden drop of the mask's area, and warps the masks from before and after into it.

    The two warped masks are combined by their geometric mean, so they must agree. If they do not, one object has left
    and another one has entered.
    """

    context_frames: int = 24
    """Frames before and after whose upper quartile is the expected area."""
    lost_fraction: float = 0.4
    """A frame with less than this fraction of the expected area may belong to a pause."""
    drop_fraction: float = 0.25
    """The area must fall to this fraction within ``drop_frames``. The mask of a receding object shrinks slowly."""
    drop_frames: int = 8
    """Frames on each side of the drop whose median areas are compared."""
    margin_frames: int = 2
    """Frames that are added at both ends of a pause, where part of the mask is already lost."""
    max_frames: int = 240
    """Maximum number of frames over which a mask is propagated."""
    max_open_frames: int = 24
    """The same for a pause at the start or end of the chunk, during which the object may have left."""
    leaving_speed: float = 0.01
    """There, a mask at the border that moves faster than this fraction of the frame width per frame is leaving."""

    def run(self, chunk: Chunk) -> None:
        """Add the propagated masks to the foreground."""
        is_paused = self.find_pauses(mask_area(chunk.foregrounds())).tolist()
        if any(is_paused) and not chunk.spacing.flow_fails:
            chunk.set_foreground(self._filled(chunk, is_paused))

    def find_pauses(self, area: Float[Tensor, " t"]) -> Bool[Tensor, " t"]:
        """Return which frames belong to a pause, given the area of each frame's motion mask."""
        radius, margin = self.context_frames, self.margin_frames
        expected = [area[max(0, frame - radius) : frame + radius + 1].quantile(0.75) for frame in range(len(area))]
        lost = (area < self.lost_fraction * torch.stack(expected)) | (motion_reliability(area) < 1)
        for is_lost, start, end in _runs(lost.tolist()):
            lost[start:end] = is_lost and self._drops_suddenly(area, start, end)
        return F.max_pool1d(lost.float()[None, None], 2 * margin + 1, stride=1, padding=margin)[0, 0] > 0

    def _drops_suddenly(self, area: Float[Tensor, " t"], start: int, end: int) -> bool:
        before, first = area[max(0, start - self.drop_frames) : start], area[start:end][: self.drop_frames]
        after, last = area[end : end + self.drop_frames], area[start:end][-self.drop_frames :]
        sides = [(inside, outside) for inside, outside in ((first, before), (last, after)) if len(outside)]
        return any(bool(inside.median() < self.drop_fraction * outside.median()) for inside, outside in sides)

    def _filled(self, chunk: Chunk, is_paused: list[bool]) -> Iterator[Float[Tensor, "h w"]]:
        for is_pause, start, end in _runs(is_paused):
            forward = self._propagate(chunk, start - 1, 1, end - start) if is_pause else []
            backward = self._propagate(chunk, end, -1, end - start)[::-1] if is_pause else []
            for offset, mask in enumerate(map(chunk.foreground, range(start, end))):
                if forward and backward:
                    weight = (offset + 1) / (end - start + 1)
                    yield torch.maximum(mask, forward[offset] ** (1 - weight) * backward[offset] ** weight)
                else:
                    yield torch.maximum(mask, (forward or backward)[offset]) if forward or backward else mask

    def _propagate(self, chunk: Chunk, frame: int, direction: int, count: int) -> list[Tensor]:
        """Return the mask of ``frame`` in the next ``count`` frames; no masks if ``frame`` is outside the chunk."""
        if not 0 <= frame < chunk.num_frames:
            return []
        mask, masks = chunk.foreground(frame), []
        is_open = not 0 <= frame + (count + 1) * direction < chunk.num_frames
        num_steps = min(count, self.max_open_frames if is_open else self.max_frames)
        for source in range(frame, frame + direction * num_steps, direction):
            if is_open and _touches_border(mask) and chunk.flow.speed(mask, source, direction) > self.leaving_speed:
                break
            mask = chunk.flow.propagate(mask, source, direction)
            masks.append(mask)
        return masks + [torch.zeros_like(mask)] * (count - len(masks))


def _runs(values: list[bool]) -> Iterator[tuple[bool, int, int]]:
    """Yield value, start and end of each run of equal values."""
    end = 0
    for value, run in groupby(values):
        start, end = end, end + len(list(run))
        yield value, start, end


def _touches_border(mask: Float[Tensor, "h w"]) -> bool:
    return bool(max(side.max() for side in (mask[0], mask[-1], mask[:, 0], mask[:, -1])) > 0.5)
