"""How often the promotion gate, which sees no label, agrees with labels on which of two models is better.

    python -m benchmarks promotion --sets congestion,cattle,underwater,moving-objects

Each set of the scoreboard is ingested, and a head and two detectors are trained on it in 10 to 30 core-minutes.
``--folder`` keeps the results, and takes further models in ``SET/models``. Faults are added to the ids of the default
pipeline and of the detector. The gate's rule then decides every pair on its excerpts, without stopping early.
"""

from __future__ import annotations

import argparse
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import combinations
from pathlib import Path
from typing import NamedTuple

import numpy as np

from benchmarks.promotion.damage import FAULTS
from benchmarks.promotion.models import TEACHER, ClipIds, clip_name, prepare, segment
from benchmarks.scoreboard.clips import Clip, find_clips
from benchmarks.scoreboard.scores import score
from model.masks.resize import resize_area, resize_nearest
from tasks.base.settings import Settings
from tasks.promotion.compare import Comparison, excerpt_limit
from tasks.promotion.decide import is_better, is_no_worse, outcome_of
from tasks.promotion.evidence import Evidence, GateRule, MeasuredClip
from tasks.promotion.excerpts import Excerpt, Segmented, camera_name, choose_excerpts
from tasks.promotion.scoring import scoring_of
from tasks.training.data.teachers import teacher_key
from tests.shared import SHARED

_DAMAGED = (TEACHER, "detector")
_BANDS = {"5 or more": (5, 100), "2 to 5": (2, 5), "within 1": (-1, 1), "-2 to -5": (-5, -2), "-5 or less": (-100, -5)}


class Pair(NamedTuple):
    """A challenger against a baseline. The gains are in points of 100."""

    names: tuple[str, str]
    true_gain: float
    evidence: Evidence


def main(options: Sequence[str] = ()) -> None:
    """Compare all pairs of each set, and print the outcomes by the true gain."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks promotion")
    parser.add_argument("--sets", default="", help="names of the scoreboard's sets, separated by commas")
    parser.add_argument("--data", type=Path, default=SHARED / "data", help="folder of the scoreboard's footage")
    parser.add_argument("--weights", help="of RAFT small; by default they are downloaded")
    parser.add_argument("--folder", type=Path, default=Settings().home_path / "promotion", help="for models and masks")
    given = parser.parse_args(options)
    pairs = []
    for name in filter(None, given.sets.split(",")):
        clips = [clip for clip in find_clips(given.data) if clip.set in (name, f"{name}-empty")]
        pairs += (own := list(compare(clips, given.folder / name, given.weights)))
        print(f"\n{name}")
        for (challenger, baseline), true_gain, evidence in own:
            if "+" not in challenger + baseline and challenger > baseline:
                gain = 100 * np.mean(evidence.gains)
                print(
                    f"  {challenger} against {baseline}: true {true_gain:+.1f}, gate {gain:+.1f}, {_outcome(evidence)}"
                )
        report(own)
    print("\nall sets" if pairs else "promotion: needs --sets, see benchmarks/promotion/__init__.py")
    report(pairs)
    print("\nwithout added faults")
    report([pair for pair in pairs if "+" not in "".join(pair.names)])


def compare(clips: Sequence[Clip], folder: Path, raft_weights: str | None) -> Iterator[Pair]:
    """Yield all ordered pairs of a set's models."""
    run = prepare(clips, folder, raft_weights)
    windows = run.plan.windows(run.datasets).windows
    names = [TEACHER, *sorted(each.name for each in (folder / "models").iterdir())]
    ids = {name: segment(windows, folder, name) for name in names}
    for name, fault in ((name, fault) for name in _DAMAGED for fault in FAULTS):
        ids[f"{name}+{fault.__name__}"] = {clip: fault(frames) for clip, frames in ids[name].items()}
    truth = {name: true_score(clips, each) for name, each in ids.items()}
    limits = {"max_excerpts": excerpt_limit(run.plan, run.datasets), "num_scored": Comparison.num_scored}
    measured = defaultdict[tuple[str, str], list[MeasuredClip]](list)
    for excerpt in choose_excerpts(run.plan, run.datasets, **limits)[0]:
        for pair, clip in measure(excerpt, ids):
            measured[pair].append(clip)
    for (challenger, baseline), found in measured.items():
        evidence = Evidence(has_champion=True, clips=tuple(found), reference="quality")
        yield Pair((challenger, baseline), truth[challenger] - truth[baseline], evidence)


def true_score(clips: Sequence[Clip], ids: ClipIds) -> float:
    """Return the set's F1 or J in percent. Clips without an annotated object do not count."""
    scores = []
    for clip in (clip for clip in clips if not clip.set.endswith("-empty")):
        size = clip.size()
        scores.append(
            np.mean(next(iter(score(clip, [resize_nearest(each, size) for each in ids[clip.name]]).values())))
        )
    return 100 * float(np.mean(scores))


def measure(excerpt: Excerpt, ids: Mapping[str, ClipIds]) -> Iterator[tuple[tuple[str, str], MeasuredClip]]:
    """Yield the gate's measures of an excerpt for each pair that has an object in it."""
    labels = excerpt.read_labels(teacher_key(TEACHER))
    scoring = scoring_of(excerpt, labels, "cpu", with_features=True)
    found = {}
    for name, clips in ids.items():
        frames = clips[clip_name(excerpt.window)]
        masks = [resize_area(np.float32(frames[frame] > 0), labels.masks.shape[1:]) > 0.5 for frame in excerpt.scored]
        found[name] = Segmented(masks=np.stack(masks), ids=[frames[frame] for frame in excerpt.tracked])
    for first, second in combinations(found, 2):
        if any(each.masks.any() for each in (labels, found[first], found[second])):
            clip = replace(
                scoring.measure(found[first], found[second]),
                recording=excerpt.window.clip.video_id,
                camera=camera_name(excerpt.window),
                clip=str(excerpt),
            )
            assert clip.champion
            yield (first, second), clip
            yield (second, first), replace(clip, challenger=clip.champion, champion=clip.challenger)


def report(pairs: Sequence[Pair]) -> None:
    """Print how often a challenger is called better, and how often it is accepted as no worse."""
    for band, (low, high) in _BANDS.items():
        if found := [pair.evidence for pair in pairs if low <= pair.true_gain <= high]:
            num_better = sum(is_better(each, GateRule()) for each in found)
            num_accepted = sum(is_no_worse(each, GateRule()) for each in found)
            print(f"  true gain {band:11} {len(found):4} pairs, {num_better:4} better, {num_accepted:4} no worse")


def _outcome(evidence: Evidence) -> str:
    return f"{outcome_of(evidence, GateRule())}, {'accepted' if is_no_worse(evidence, GateRule()) else 'rejected'}"
