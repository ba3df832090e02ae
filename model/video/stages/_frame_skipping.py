"""Saves network passes in a video: on frames in which nothing changes, and between two masks that agree."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import chain, pairwise
from typing import TypeVar

import cv2
import numpy as np
import torch
from jaxtyping import Float
from torch import Tensor

from model.threads import mapped
from model.video._masks import Image
from model.video.background import difference

_BLOCK = (4, 4)  # changes are averaged over this many pixels, which suppresses noise
Item = TypeVar("Item")
Result = TypeVar("Result")


def in_parallel(function: Callable[[Item], Result], items: Iterable[Item]) -> Iterator[Result]:
    """Map with one item per core, which for a small network is faster than several cores per item."""
    return mapped(function, items, torch.get_num_threads(), serial_torch=True)


@dataclass(frozen=True, kw_only=True)
class FrameSkipping:
    """Which frames need no network pass. Changes are in grey levels, averaged over 4 x 4 pixels."""

    min_change: int = 12
    """A frame that differs less from the last changed frame keeps its mask."""
    max_kept_frames: int = 12
    """At most this many frames in a row keep a mask."""
    max_shift_px: int = 3
    """Every second changed frame gets the mean of its neighbours' masks, if these lie this close to each other ..."""
    max_disagreement: float = 0.1
    """... except for this fraction of their area ..."""
    max_own_change: int = 60
    """... and unless it differs from both by this much elsewhere, as with an object that only it shows."""

    def masks(self, frames: Sequence[Image], mask_of: Callable[[int], Tensor]) -> Iterator[Float[Tensor, "h w"]]:
        """Yield a soft mask for every frame. ``mask_of`` computes that of one index, and is called from threads."""
        indices = self._changed(frames)

        def with_next(item: tuple[int, tuple[Tensor | None, Tensor | None]]) -> list[Tensor]:
            pair, (before, after) = item
            assert before is not None
            three = indices[2 * pair : 2 * pair + 3]
            if after is not None and self._lies_between(before, after, [frames[index] for index in three]):
                return [before, (before + after) / 2]
            return [before, *map(mask_of, three[1:2])]

        keys = chain(in_parallel(mask_of, indices[::2]), [None])
        masks = chain.from_iterable(in_parallel(with_next, enumerate(pairwise(keys))))
        for mask, (start, end) in zip(masks, pairwise([*indices, len(frames)]), strict=True):
            yield from [mask] * (end - start)

    def _changed(self, frames: Sequence[Image]) -> list[int]:
        indices = [0]
        for index in range(1, len(frames)):
            change = cv2.blur(difference(frames[index], frames[indices[-1]]), _BLOCK).max()
            if change >= self.min_change or index - indices[-1] > self.max_kept_frames:
                indices.append(index)
        return indices

    def _lies_between(self, before: Tensor, after: Tensor, images: Sequence[Image]) -> bool:
        first, last = ((mask.numpy() > 0.5).view(np.uint8) for mask in (before, after))
        kernel = np.ones((2 * self.max_shift_px + 1,) * 2, np.uint8)
        elsewhere = (cv2.dilate(first, kernel) & cv2.dilate(last, kernel)) == 0
        if np.count_nonzero((first | last) & elsewhere) > self.max_disagreement * np.count_nonzero(first | last):
            return False
        own = cv2.min(difference(images[1], images[0]), difference(images[1], images[2]))
        return bool(cv2.blur(own * elsewhere, _BLOCK).max() < self.max_own_change)
