"""Models that are right, roughly right and blind, on clips in which a bright square moves."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest
import torch
from torch import Tensor

from model.types import Segmentation
from tasks.dataset import open_dataset
from tasks.dataset.frames import FrameReader
from tasks.promotion import Evidence, GateRule, decide
from tasks.promotion._measures import degenerate_fraction, measure_clip, segment_clips
from tests.tasks.support.moving_square import loaded
from tests.tasks.support.training_data import write_dataset


class Finder:
    """Finds the square by its colour; ``widened`` by so many pixels on each side, or not at all for None."""

    num_segments = 2
    foreground = (1,)

    def __init__(self, widened: int | None) -> None:
        self.widened = widened

    def segment(self, images: Tensor, flow: Tensor | None = None) -> Segmentation:
        found = (images[:, :1] > 190).float()
        if self.widened is None:
            found = torch.zeros_like(found)
        elif self.widened:
            found = torch.nn.functional.max_pool2d(found, 2 * self.widened + 1, 1, self.widened)
        return Segmentation(probabilities=torch.cat([1 - found, found], 1))


@pytest.mark.slow
def test_the_model_that_finds_what_moves_is_better(tmp_path: Path) -> None:
    snapshot = open_dataset(write_dataset(tmp_path, num_frames=(3,) * 5))
    models = [loaded(Finder(widened)) for widened in (0, 4, None)]
    clips = list(segment_clips(models, FrameReader(snapshot)))
    assert len(clips) == 5

    def compared(challenger: int, champion: int) -> Evidence:
        pairs = [replace(clip, masks=(clip.masks[challenger], clip.masks[champion])) for clip in clips]
        return Evidence(has_champion=True, clips=tuple(measure_clip(pair) for pair in pairs))

    exact = compared(0, 1).clips[0]
    assert exact.challenger.agreement > 0.8
    assert exact.likeness == pytest.approx(20 * 20 / (28 * 28), abs=0.05)  # the square is 20 pixels wide
    assert decide(compared(0, 1), GateRule()).promote
    assert not decide(compared(1, 0), GateRule()).promote
    assert "100% of its masks are empty" in decide(compared(2, 0), GateRule()).reason
    *seeing, blind = (degenerate_fraction(model, FrameReader(snapshot)) for model in models)
    assert max(seeing) < 0.3  # the predictor removes tracks that last one frame
    assert blind == 1
