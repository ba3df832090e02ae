"""The output of a pass of the foreground network over many frames, and the mean of several passes."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import NamedTuple

import numpy as np
import torch
from jaxtyping import Float
from torch import Tensor

from model.masks.resize import resize_area
from model.networks.detector_network import NUM_CELL_PLANES
from model.networks.foreground_network import CELL_PX
from model.video.camera import CameraMotion
from model.video.chunk import ChunkMasks
from model.video.spool import ProbabilitySpool


class Found(NamedTuple):
    """The foreground of one frame."""

    mask: Float[Tensor, "H W"]
    cells: Float[Tensor, "6 h w"] | None = None
    """Its centres and boxes, as ``packed_cells``; None if no ``DetectorNetwork`` has drawn the mask."""


class Pass:
    """A list of ``Found`` on disk."""

    def __init__(self, frames: Iterable[Found] = ()) -> None:
        self.masks = ProbabilitySpool()
        self._cells = ProbabilitySpool()
        self._has_cells = False
        self.extend(frames)

    def extend(self, frames: Iterable[Found]) -> None:
        """Append frames of one size."""
        for mask, cells in frames:
            self._has_cells |= cells is not None
            no_centres = torch.zeros(NUM_CELL_PLANES, *(side // CELL_PX for side in mask.shape))
            self.masks.extend([mask])
            self._cells.extend([no_centres if cells is None else cells])

    def at(self, frames: range, frame: int) -> Found:
        """Return a frame of a pass over ``frames``, or the mean of its neighbours if the pass has skipped it."""
        near = [frame] if frame in frames else [each for each in (frame - 1, frame + 1) if each in frames]
        places = map(frames.index, near)
        return mean_of([Found(self.masks.group(n), self._cells[n] if self._has_cells else None) for n in places])

    def as_chunk(self, camera: CameraMotion, sharp_frames: Iterable[int]) -> ChunkMasks:
        """Return a pass over all frames of a chunk."""
        cells = self._cells if self._has_cells else None
        return ChunkMasks(camera=camera, masks=self.masks, sharp_frames=frozenset(sharp_frames), cells=cells)


def mean_of(passes: Sequence[Found]) -> Found:
    """Average the masks. A pass counts for the cells as far as it sees an object there."""
    if len(passes) == 1:
        return passes[0]
    masks = torch.stack([each.mask for each in passes])
    if not (known := [each.cells for each in passes if each.cells is not None]):
        return Found(masks.mean(0))
    cells = torch.stack(known)
    weights = torch.from_numpy(np.stack([resize_area(mask.numpy(), cells.shape[2:]) for mask in masks]))[:, None] + 1e-3
    return Found(masks.mean(0), (weights * cells).sum(0) / weights.sum(0))
