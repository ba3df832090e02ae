"""How often the promotion gate, which sees no label, agrees with labels on which of two models is better.

Takes the scoreboard's annotated footage, and datasets on which to train heads of known kinds::

    python -m benchmarks promotion --dataset ./davis --dataset ./other --underwater ./underwater

Every model segments every shot through the shipped predictor, which takes some hours; ``--folder`` keeps the heads and
their masks. The gate's rule then decides each pair of models, in both orders, on each half of the scoreboard.
"""

from __future__ import annotations

import argparse
import itertools
from collections.abc import Mapping, Sequence
from pathlib import Path

import numpy as np
from numpy.typing import NDArray

from benchmarks.promotion.heads import HEADS, NEW_FIELD_HEADS, Head, train_heads
from benchmarks.promotion.shots import annotated_clips, read_shot, segment, underwater_clips
from benchmarks.scoreboard.clips import Clip
from model.masks import downscale
from model.video import MeasurementCache, changes_in
from tasks.prediction import PredictorSpec
from tasks.prediction._pseudo_labels import _LABEL_SIDE_PX
from tasks.promotion import GateRule, paired_difference
from tasks.promotion._cues import CueExtractor, score_masks
from tasks.settings import Settings
from tasks.weights import GWM_MODEL
from tests.shared import SHARED

_BANDS = {"2 or more higher": (2, 100), "within 0.3": (-0.3, 0.3), "1 or more lower": (-100, -1)}
_SUBSET_SIZES = (15, 10)
_NUM_SUBSETS = 100

Table = NDArray[np.float64]
"""[shots, models, 2]: the true J or F1 in percent, and the gate's score."""


def main(options: Sequence[str] = ()) -> None:
    """Measure all models, then compare all pairs."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks promotion")
    parser.add_argument("--data", type=Path, default=SHARED / "data", help="folder of the scoreboard's footage")
    parser.add_argument("--dataset", action="append", help="a dataset to train heads on; may be repeated")
    parser.add_argument("--underwater", help="a dataset of the underwater clips, to rank heads of that field by F1")
    parser.add_argument("--models", type=Path, help="folder that is searched recursively for further models")
    parser.add_argument("--folder", type=Path, default=Settings().home_path / "promotion", help="for heads and masks")
    given = parser.parse_args(options)
    if not (given.dataset or given.underwater):
        print("promotion: needs --dataset or --underwater, see benchmarks/promotion/__init__.py")
    if given.underwater:
        folders = train_heads(NEW_FIELD_HEADS, [given.underwater], given.folder / "underwater")
        compare(underwater_clips(given.data), folders, given.folder / "masks")
    if given.dataset:
        alone = {f"dataset-{index + 1}-only": Head(dataset=index) for index in range(len(given.dataset))}
        folders = train_heads(HEADS | alone, given.dataset, given.folder / "heads")
        if given.models:
            folders |= {str(file.parent): file.parent for file in sorted(given.models.rglob("model.json"))}
        compare(annotated_clips(given.data), folders, given.folder / "masks")


def compare(clips: Sequence[Clip], trained: Mapping[str, Path], masks_folder: Path) -> None:
    """Score no model, the bundled head and the trained ones on every clip, and report each half."""
    folders = {"bundled": GWM_MODEL, **trained}
    models = [PredictorSpec.choose(folder).load() for folder in (None, *map(str, folders.values()))]
    extract = CueExtractor()
    halves: dict[str, list[list[tuple[float, float]]]] = {"tune": [], "check": []}
    for clip in clips:
        shot = read_shot(clip)
        if not (shot.truth or shot.boxes):
            continue
        cache = MeasurementCache()
        full_size, truths = zip(*(segment(shot, model, masks_folder, cache) for model in models), strict=True)
        masks = np.array([[downscale(255 * m.view(np.uint8), _LABEL_SIDE_PX) > 127 for m in own] for own in full_size])
        cues = extract(shot.read, shot.scored, masks[0], changes_in(shot.images, shot.scored, shot.frame_rate))
        halves[clip.half].append([(truth, score_masks(own, cues)) for truth, own in zip(truths, masks, strict=True)])
    for half, rows in halves.items():
        report(half, np.array(rows), ["no model", *folders], GateRule())


def report(half: str, table: Table, names: Sequence[str], rule: GateRule) -> None:
    """Print each model against no model, and the rates of all pairs: on all shots, and on random subsets of them."""
    print(f"\n{half}, against no model")
    for name, gains in zip(names, (table - table[:, :1]).swapaxes(0, 1), strict=True):
        found = paired_difference(gains[:, 1].tolist(), rule)
        print(f"  {name:24} true {np.nanmean(gains[:, 0]):+5.1f}  score {100 * found.mean:+5.2f}  {found.outcome}")
    print(f"said to be better, on all {len(table)} shots: {said_better([table], rule)}")
    random = np.random.default_rng(0)
    for size in _SUBSET_SIZES:
        subsets = [random.permutation(table)[:size] for _ in range(_NUM_SUBSETS)]
        print(f"  on {size} of them: {said_better(subsets, rule)}")


def said_better(tables: Sequence[Table], rule: GateRule) -> str:
    """Count the outcome "better" in each band of the true difference."""
    said: dict[str, list[bool]] = {band: [] for band in _BANDS}
    for table in tables:
        for challenger, champion in itertools.permutations(table.swapaxes(0, 1), 2):
            true_gains, gains = (challenger - champion).T
            for band, (low, high) in _BANDS.items():
                if low <= np.nanmean(true_gains) <= high:
                    said[band].append(paired_difference(gains.tolist(), rule).outcome == "better")
    return "; ".join(f"{band} {np.mean(each):.1%} of {len(each)}" for band, each in said.items() if each)
