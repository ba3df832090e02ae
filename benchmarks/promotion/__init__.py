"""How often the promotion gate, which sees no label, agrees with labels on which of two models is better.

Takes the scoreboard's annotated footage, and datasets on which to train heads of known kinds::

    python -m benchmarks promotion --dataset ./davis --dataset ./other

Every model segments every shot through the shipped predictor, which takes some hours; ``--folder`` keeps the heads and
their masks. The gate's rule then decides each pair of models, in both orders, on each half of the scoreboard.
"""

from __future__ import annotations

import argparse
import itertools
from collections.abc import Sequence
from pathlib import Path

import numpy as np
from numpy.typing import NDArray

from benchmarks.promotion.heads import train_heads
from benchmarks.promotion.shots import annotated_clips, read_shot, segment
from model.masks import downscale
from model.metrics.quality import mask_quality
from tasks.prediction import PredictorSpec
from tasks.prediction._pseudo_labels import _LABEL_SIDE_PX
from tasks.promotion import GateRule, paired_difference
from tasks.promotion._cues import CueExtractor
from tasks.settings import Settings
from tasks.weights import GWM_MODEL
from tests.shared import SHARED

_BANDS = {"2 or more higher": (2, 100), "within 0.3": (-0.3, 0.3), "1 or more lower": (-100, -1)}
_SUBSET_SIZES = (15, 10)
_NUM_SUBSETS = 100

Table = NDArray[np.float64]
"""[shots, models, 2]: the true J in percent, and the gate's score."""


def main(options: Sequence[str] = ()) -> None:
    """Measure all models, then compare all pairs."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks promotion")
    parser.add_argument("--data", type=Path, default=SHARED / "data", help="folder of the scoreboard's footage")
    parser.add_argument("--dataset", action="append", help="a dataset to train heads on; may be repeated")
    parser.add_argument("--models", type=Path, help="folder that is searched recursively for further models")
    parser.add_argument("--folder", type=Path, default=Settings().home_path / "promotion", help="for heads and masks")
    given = parser.parse_args(options)
    if given.dataset is None:
        print("promotion: needs --dataset, see benchmarks/promotion/__init__.py")
        return
    folders = {"bundled": GWM_MODEL, **train_heads(given.dataset, given.folder / "heads")}
    if given.models:
        folders |= {str(file.parent): file.parent for file in sorted(given.models.rglob("model.json"))}
    models = [PredictorSpec.choose(folder).load() for folder in (None, *map(str, folders.values()))]
    extract = CueExtractor()
    halves: dict[str, list[list[tuple[float, float]]]] = {"tune": [], "check": []}
    for clip in annotated_clips(given.data):
        shot = read_shot(clip)
        if not shot.truth:
            continue
        full_size, true_j = zip(*(segment(shot, model, given.folder / "masks") for model in models), strict=True)
        masks = np.array([[downscale(255 * m.view(np.uint8), _LABEL_SIDE_PX) > 127 for m in own] for own in full_size])
        cues = extract(shot.read, shot.scored, masks[0])
        halves[clip.half].append([(j, mask_quality(own, cues)) for j, own in zip(true_j, masks, strict=True)])
    for half, rows in halves.items():
        report(half, np.array(rows), ["no model", *folders], GateRule())


def report(half: str, table: Table, names: Sequence[str], rule: GateRule) -> None:
    """Print each model against no model, and the rates of all pairs: on all shots, and on random subsets of them."""
    print(f"\n{half}, against no model")
    for name, gains in zip(names, (table - table[:, :1]).swapaxes(0, 1), strict=True):
        found = paired_difference(gains[:, 1].tolist(), rule)
        print(f"  {name:24} J {gains[:, 0].mean():+5.1f}  score {100 * found.mean:+5.2f}  {found.outcome}")
    print(f"said to be better, on all {len(table)} shots: {said_better([table], rule)}")
    random = np.random.default_rng(0)
    for size in _SUBSET_SIZES:
        subsets = [random.permutation(table)[:size] for _ in range(_NUM_SUBSETS)]
        print(f"  on {size} of them: {said_better(subsets, rule)}")


def said_better(tables: Sequence[Table], rule: GateRule) -> str:
    """Count the outcome "better" in each band of the true difference of J."""
    said: dict[str, list[bool]] = {band: [] for band in _BANDS}
    for table in tables:
        for challenger, champion in itertools.permutations(table.swapaxes(0, 1), 2):
            true_gains, gains = (challenger - champion).T
            for band, (low, high) in _BANDS.items():
                if low <= true_gains.mean() <= high:
                    said[band].append(paired_difference(gains.tolist(), rule).outcome == "better")
    return "; ".join(f"{band} {np.mean(each):.1%} of {len(each)}" for band, each in said.items() if each)
