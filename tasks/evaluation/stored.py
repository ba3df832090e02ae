"""Scores masks that ``gwm segment`` has written already, which saves segmenting their clips again."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

import numpy as np
import torch

from model.metrics.video import average, region_similarity
from tasks.evaluation.benchmarks import open_benchmark
from tasks.segmentation.objects import read_clip_ids


def score_rendered_results(results: Path, root: Path, names: Sequence[str]) -> float:
    """Return the headline J that ``evaluate`` gives the clips ``names`` of the rendered footage in ``root``."""
    benchmark = open_benchmark("rendered", str(root), list(names))
    scores = {}
    for sequence in benchmark.sequences:
        found = np.array([ids > 0 for ids in read_clip_ids(results / sequence.name)])
        truth = np.array([sequence.annotation(frame) for frame in range(sequence.num_annotated)])
        scores[sequence.name] = region_similarity(torch.from_numpy(found), torch.from_numpy(truth)).tolist()
    return average(scores, benchmark.family.headline_protocol)
