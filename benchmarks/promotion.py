"""How often the promotion gate, which sees no label, agrees with labels on which of two models is better.

Takes a dataset with annotations and a folder of trained models or checkpoints::

    python -m benchmarks promotion --dataset ./davis --models ~/.gwm/runs

The first model must have been trained on that dataset, and its preset chooses the measure. Using no model takes part.
Every model is scored by J on the frames that the gate uses. The gate then decides each pair whose J differs by more
than 2, in both orders: it should promote the better model and never the worse one. It should never promote a model that
is no better than a centred rectangle.
"""

from __future__ import annotations

import argparse
import itertools
from collections.abc import Sequence
from pathlib import Path

import numpy as np
import torch
from numpy.typing import NDArray
from torch import Tensor
from torch.nn import functional as F

from model.metrics.video import region_similarity
from tasks.dataset import open_dataset
from tasks.dataset.frames import FrameReader
from tasks.promotion import Evidence, GateRule, MaskMeasures, MeasuredClip, decide
from tasks.promotion._measures import centre_rectangle, judged_clips, measure_masks
from tasks.registry import load_model

CLEAR_DIFFERENCE = 2.0
"""Points of J: with one seed, a smaller difference is chance."""

CONFIDENCES = (0.5, 0.6, 0.7, 0.8, 0.9)


def main(options: Sequence[str] = ()) -> None:
    """Measure all models, then compare all pairs."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks promotion")
    parser.add_argument("--dataset", help="URI of a dataset with annotations")
    parser.add_argument("--models", type=Path, help="folder that is searched recursively for models")
    given = parser.parse_args(options)
    if given.dataset is None or given.models is None:
        print("promotion: needs --dataset and --models, see benchmarks/promotion.py")
        return
    torch.set_num_threads(1)
    folders = sorted(file.parent for file in given.models.rglob("model.json"))
    names = [str(folder.relative_to(given.models)) for folder in folders] + ["no model"]
    snapshot = open_dataset(given.dataset)
    reader = FrameReader(snapshot)
    numbers = {reader.clip_name(number): number for number in range(len(reader.clips))}
    models = [load_model(str(folder)) for folder in folders]
    measures: list[list[MaskMeasures]] = []  # of each clip: those of every model, then of the rectangle
    scores: list[list[float]] = []
    for segmented in judged_clips([*models, None], [snapshot.pin], 100, "cpu")[0]:
        masks = (*segmented.masks, centre_rectangle(segmented.reference))
        measures.append([measure_masks(mask, segmented) for mask in masks])
        clip = numbers[segmented.name.partition(", frames ")[0]]
        annotations = [reader.read_annotation(clip, frame) for frame in segmented.frames]
        scores.append([_j(mask, annotations) for mask in masks])
    j, agreement = 100 * np.mean(scores, 0), np.array([[each.agreement for each in clip] for clip in measures]).mean(0)
    for place in np.argsort(j):
        print(f"J {j[place]:5.1f}  agreement {agreement[place]:.3f}  {[*names, 'rectangle'][place]}")
    print(_agreement(np.arange(len(names)), j, measures))


def _agreement(chosen: NDArray[np.int64], j: NDArray[np.float64], measures: Sequence[Sequence[MaskMeasures]]) -> str:
    """Run the gate on all pairs of models, in both orders, at several confidence levels."""
    pairs = [(a, b) for a, b in itertools.permutations(chosen, 2) if j[a] - j[b] > CLEAR_DIFFERENCE and j[a] > j[-1]]
    if not pairs:
        return f"no two models differ by more than {CLEAR_DIFFERENCE:g} J"
    agree = sum(_mean(measures, better) > _mean(measures, worse) for better, worse in pairs)
    lines = [
        f"of {len(pairs)} pairs whose J differs by more than {CLEAR_DIFFERENCE:g}, the mean agreement of the better "
        f"one is higher in {agree / len(pairs):.1%}"
    ]
    for confidence in CONFIDENCES:
        rule = GateRule(confidence=confidence, num_draws=500)
        promoted = sum(_is_promoted(better, worse, measures, rule) for better, worse in pairs)
        wrongly = sum(_is_promoted(worse, better, measures, rule) for better, worse in pairs)
        lines.append(
            f"  at {confidence:.0%} of bootstrap samples the better model is promoted in {promoted / len(pairs):.1%}, "
            f"the worse one in {wrongly / len(pairs):.1%}"
        )
    return "\n".join(lines)


def _mean(measures: Sequence[Sequence[MaskMeasures]], model: int) -> float:
    return float(np.mean([clip[model].agreement for clip in measures]))


def _is_promoted(challenger: int, champion: int, measures: Sequence[Sequence[MaskMeasures]], rule: GateRule) -> bool:
    clips = tuple(
        MeasuredClip(clip=str(number), challenger=clip[challenger], champion=clip[champion], rectangle=clip[-1])
        for number, clip in enumerate(measures)
    )
    return decide(
        Evidence(has_champion=True, clips=clips, champion_is_teacher=champion == len(measures[0]) - 2), rule
    ).promote


def _j(masks: Tensor, annotations: Sequence[Tensor | None]) -> float:
    found = []
    for mask, annotation in zip(masks, annotations, strict=True):
        if annotation is not None:
            enlarged = F.interpolate(mask[None, None].float(), size=annotation.shape, mode="bilinear")[0, 0] > 0.5
            found.append(float(region_similarity(enlarged, annotation)))
    return float(np.mean(found))


if __name__ == "__main__":
    main()
