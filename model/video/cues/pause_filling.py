"""Pause filling: propagates masks through the frames in which an object stands still."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from itertools import groupby

import torch
from jaxtyping import Bool, Float
from torch import Tensor
from torch.nn import functional as F

from model.video.chunk import Chunk, frames_in
from model.video.masks import mask_area, motion_reliability


@dataclass(frozen=True, kw_only=True)
class PauseFilling:
    """Detects a pause by a sudden drop of the mask's area, and warps the masks from before and after into it.

    The two warped masks are combined by their geometric mean, so they must agree. If they do not, one object has left
    and another one has entered.
    """

    context_seconds: float = 1.0
    """Time before and after whose upper quartile is the expected area."""
    lost_fraction: float = 0.4
    """A frame with less than this fraction of the expected area may belong to a pause."""
    drop_fraction: float = 0.25
    """The area must fall to this fraction within ``drop_seconds``. The mask of a receding object shrinks slowly."""
    drop_seconds: float = 0.33
    """Time on each side of the drop whose median areas are compared."""
    margin_seconds: float = 0.08
    """Time that is added at both ends of a pause, where part of the mask is already lost."""
    max_seconds: float = 10.0
    """Maximum time over which a mask is propagated."""
    max_open_seconds: float = 1.0
    """The same for a pause at the start or end of the chunk, during which the object may have left."""
    leaving_speed: float = 0.24
    """There, a mask at the border that moves faster than this fraction of the frame width per second is leaving."""

    def fill(self, chunk: Chunk, motion: Float[Tensor, "t h w"]) -> Float[Tensor, "t h w"]:
        """Return the motion masks together with the propagated ones."""
        filled = motion.clone()
        is_paused = self.find_pauses(mask_area(motion), chunk.frame_rate).tolist()
        for is_pause, start, end in _runs(is_paused):
            if not is_pause or chunk.flow.fails:
                continue
            forward = self._propagate(chunk, motion, start - 1, 1, end - start)
            backward = self._propagate(chunk, motion, end, -1, end - start)[::-1]
            for offset, mask in enumerate(forward or backward):
                weight = (offset + 1) / (end - start + 1) if forward and backward else 0.0
                both = mask ** (1 - weight) * backward[offset] ** weight if weight else mask
                filled[start + offset] = torch.maximum(motion[start + offset], both)
        return filled

    def find_pauses(self, area: Float[Tensor, " t"], frame_rate: float) -> Bool[Tensor, " t"]:
        """Return which frames belong to a pause, given the area of each frame's motion mask."""
        durations = (self.context_seconds, self.margin_seconds, self.drop_seconds)
        radius, margin, span = (frames_in(seconds, frame_rate) for seconds in durations)
        expected = [area[max(0, frame - radius) : frame + radius + 1].quantile(0.75) for frame in range(len(area))]
        lost = (area < self.lost_fraction * torch.stack(expected)) | (motion_reliability(area) < 1)
        for is_lost, start, end in _runs(lost.tolist()):
            lost[start:end] = is_lost and self._drops_suddenly(area, start, end, span)
        return F.max_pool1d(lost.float()[None, None], 2 * margin + 1, stride=1, padding=margin)[0, 0] > 0

    def _drops_suddenly(self, area: Float[Tensor, " t"], start: int, end: int, span: int) -> bool:
        before = area[max(0, start - span) : start]
        first = area[start:end][:span]
        after = area[end : end + span]
        last = area[start:end][-span:]
        sides = [(inside, outside) for inside, outside in ((first, before), (last, after)) if len(outside)]
        return any(bool(inside.median() < self.drop_fraction * outside.median()) for inside, outside in sides)

    def _propagate(
        self, chunk: Chunk, motion: Float[Tensor, "t h w"], frame: int, direction: int, count: int
    ) -> list[Tensor]:
        """Return the mask of ``frame`` in the next ``count`` frames; no masks if ``frame`` is outside the chunk."""
        if not 0 <= frame < len(chunk):
            return []
        mask = motion[frame]
        masks = []
        max_speed = self.leaving_speed / chunk.frame_rate
        is_open = not 0 <= frame + (count + 1) * direction < len(chunk)
        num_steps = min(count, frames_in(self.max_open_seconds if is_open else self.max_seconds, chunk.frame_rate))
        for source in range(frame, frame + direction * num_steps, direction):
            if is_open and _touches_border(mask) and chunk.flow.speed(mask, source, direction) > max_speed:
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
