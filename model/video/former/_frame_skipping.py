"""Saves network passes in a video: on frames in which nothing changes, and between two masks that agree."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from itertools import chain, pairwise

import cv2
import numpy as np
from jaxtyping import Float
from torch import Tensor

from model.masks import Image
from model.video._batching import batches, in_parallel
from model.video.background import difference

_BLOCK = (4, 4)  # changes are averaged over this many pixels, which suppresses noise

MasksOf = Callable[[Sequence[int]], list[Float[Tensor, "h w"]]]
"""Returns the soft masks of a batch of frames, given by their indices. It is called from several threads."""


def every_mask(masks_of: MasksOf, indices: Sequence[int], batch_size: int) -> Iterator[Float[Tensor, "h w"]]:
    """Yield the mask of each of these frames."""
    return chain.from_iterable(in_parallel(masks_of, batches(indices, batch_size)))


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

    def masks(self, frames: Sequence[Image], masks_of: MasksOf, batch_size: int = 1) -> Iterator[Float[Tensor, "h w"]]:
        """Yield a soft mask for every frame. The result does not depend on ``batch_size``."""
        indices = self._changed(frames)

        def with_those_between(batch: list[tuple[int, tuple[Tensor | None, Tensor | None]]]) -> list[Tensor]:
            found: dict[int, Tensor] = {}
            needed: list[int] = []
            for pair, (before, after) in batch:
                assert before is not None
                three = indices[2 * pair : 2 * pair + 3]
                found[three[0]] = before
                if after is not None and self._lies_between(before, after, [frames[index] for index in three]):
                    found[three[1]] = (before + after) / 2
                else:
                    needed += three[1:2]
            found.update(zip(needed, masks_of(needed), strict=True))
            return [found[index] for index in sorted(found)]

        keys = chain(every_mask(masks_of, indices[::2], batch_size), [None])
        masks = chain.from_iterable(in_parallel(with_those_between, batches(enumerate(pairwise(keys)), batch_size)))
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
