"""Published numbers: complete, with how they came about, and rows that average to what the papers print."""

from __future__ import annotations

import numpy as np
import pytest

from model.metrics.video import average
from tasks.evaluation.benchmarks import BENCHMARKS
from tasks.evaluation.page import PublishedScores, published_scores


def entry(benchmark: str, model: str) -> PublishedScores:
    return next(entry for entry in published_scores(benchmark) if entry.model == model)


@pytest.mark.parametrize("benchmark", [name for name in BENCHMARKS if name not in ("cdnet", "rendered", "reviewed")])
def test_every_number_says_how_it_came_about(benchmark: str) -> None:
    assert published_scores("rendered") == ()
    assert published_scores(benchmark)
    for found in published_scores(benchmark):
        assert all(0 < value < 1 for value in (*found.scores.values(), *found.sequences.values()))
        assert set(found.scores) <= {"accuracy", "J", "F_beta", "max_F_beta", "MAE"}
        assert set(found.sequences) in (set(), set(BENCHMARKS[benchmark].published))
        assert all((found.source, found.foreground, found.checkpoint))
        assert not found.label_free or "ground truth" not in found.foreground


@pytest.mark.parametrize(
    ("benchmark", "model", "protocol", "printed"),
    [
        ("davis16", "GWM, MaskFormer + DINO", "gwm", 0.795),
        ("davis16", "GWM, MaskFormer + DINO, CRF", "gwm", 0.8072),
        ("davis16", "IMAS + CRF", "rcf", 0.798),
        ("segtrackv2", "GWM, MaskFormer + DINO", "gwm-frames", 0.783),
        ("segtrackv2", "IMAS + CRF", "rcf", 0.727),
        ("fbms59", "IMAS + CRF", "rcf", 0.690),
    ],
)
def test_rows_average_to_the_printed_number(benchmark: str, model: str, protocol: str, printed: float) -> None:
    found = entry(benchmark, model)
    copies = list(BENCHMARKS[benchmark].copies.values())
    num_frames = copies[-1 if model.startswith("GWM") else 0]  # of SegTrackv2, IMAS has the smaller copy
    scores = {sequence: [value] * num_frames[sequence] for sequence, value in found.sequences.items()}
    assert average(scores, protocol) == pytest.approx(printed, abs=6e-4)
    assert found.scores["J"] == pytest.approx(printed, abs=4e-3)


def test_rows_of_fbms59_average_over_frames_that_have_a_next_one() -> None:
    """The last annotated frame is the video's last in all videos but marple4: 338 frames of 367."""
    (annotated,) = BENCHMARKS["fbms59"].copies.values()
    counts = {name: count - (name != "marple4") for name, count in annotated.items()}
    assert sum(counts.values()) == 338
    for model, printed in (("GWM, MaskFormer + DINO", 0.7737), ("GWM, MaskFormer + DINO, CRF", 0.7836)):
        rows = entry("fbms59", model).sequences
        mean = np.average([rows[name] for name in counts], weights=list(counts.values()))
        assert mean == pytest.approx(printed, abs=6e-4)
