"""Two known objects: the halves of the moving square."""

from __future__ import annotations

from dataclasses import dataclass

import numpy as np
import torch

from model.video import presets
from model.video.tracking.identities import ChunkTracks
from model.video.tracking.multi_object import MultiObjectTracking
from tests.tasks.support.moving_square import SIDE


@dataclass(frozen=True, kw_only=True)
class TwoHalves(MultiObjectTracking):
    """Tracks the left half of the square as 5 and the right half as 4. One frame has an isolated speck, 6."""

    untracked_frames: tuple[int, ...] = ()

    def track_segments(self, segments, foreground, *_) -> ChunkTracks:
        ids = np.stack([mask.numpy() > 0.5 for mask in segments.groups(foreground)]).astype(np.uint8)
        for each in ids:
            columns = np.flatnonzero(each.any(0))
            each[:, : columns[SIDE // 2]] *= 5
            each[:, columns[SIDE // 2] :] *= 4
        ids[3, :2, :2] = 6
        ids[list(self.untracked_frames)] = 0
        embeddings = dict(zip((4, 5, 6), torch.eye(3), strict=True))
        return ChunkTracks(ids=ids, confidence={4: 0.75, 5: 0.5, 6: 0.1}, embeddings=embeddings)


TWO_HALVES = presets.TRAINED_METHOD.with_settings(object_tracking=TwoHalves())
