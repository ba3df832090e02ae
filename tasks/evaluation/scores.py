"""Scores of one sequence or still image under each foreground choice.

A method predicts several segments, and a foreground choice selects which of them form the mask. Choices that use
annotations are reported only for comparison with papers, and never decide anything.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from statistics import fmean

import numpy as np
from numpy.typing import NDArray

from model.metrics.video import PROTOCOLS, ScoredFrames, average

LABEL_FREE = "label-free"
ONE_SEGMENT = "one-segment-of-all-clips"
BORDER_RULE = "border-rule"
GROUND_TRUTH_PER_FRAME = "ground-truth-per-frame"
GROUND_TRUTH_PER_IMAGE = "ground-truth-per-image"
ORACLE_PER_CLIP = "oracle-per-clip"
ORACLE_PER_FRAME = "oracle-per-frame"
ORACLE_PER_IMAGE = "oracle-per-image"


@dataclass(frozen=True, kw_only=True)
class ForegroundChoice:
    """A rule that selects the foreground segments."""

    name: str
    title: str
    uses_annotations: bool
    description: str


_MERGED = "the segments are merged into two groups by feature similarity, and the foreground is the group that"
_CHOICES = {
    LABEL_FREE: "one set of segments for the whole clip, chosen without labels from motion and the image border "
    "(in still images: from colour, centre and border)",
    ONE_SEGMENT: "the same segment in all footage, chosen without labels on the training footage, as in AMD, IMAS "
    "and RCF",
    BORDER_RULE: f"{_MERGED} touches the image border less, as in GWM's code (which merges by DINO keys)",
    GROUND_TRUTH_PER_FRAME: f"{_MERGED} matches the frame's annotation better, as in GWM's code (which merges by DINO "
    "keys)",
    GROUND_TRUTH_PER_IMAGE: "of the same two groups, the one that matches the annotation better",
    ORACLE_PER_CLIP: "the set of segments with the highest mean J in each clip: an upper bound for any choice per clip",
    ORACLE_PER_FRAME: "the best set of segments in each frame: an upper bound for these segments",
    ORACLE_PER_IMAGE: "the best set of segments in each image: an upper bound for these segments",
}

FOREGROUND_CHOICES: dict[str, ForegroundChoice] = {
    name: ForegroundChoice(
        name=name,
        title=name if name == LABEL_FREE else name.replace("-", " "),
        uses_annotations=name not in (LABEL_FREE, ONE_SEGMENT, BORDER_RULE),
        description=description,
    )
    for name, description in _CHOICES.items()
}
"""In display order. Only some apply to videos, and only some to still images."""


@dataclass(frozen=True, kw_only=True)
class FrameScores:
    """One annotated frame under one foreground choice.

    Attributes:
        segments: The segments selected as foreground.
        measures: J and F for a video frame; accuracy, J, F_beta and MAE for a still image.
        both_empty: Whether annotation and mask are both empty; each averaging protocol defines its own J for that.
        f_curve: F_beta of a still image at each threshold k / 255.
        counts: Pixels that are true positives, and pixels that are wrong (false positives and false negatives).
    """

    segments: tuple[int, ...]
    measures: Mapping[str, float]
    both_empty: bool = False
    f_curve: NDArray[np.float64] | None = field(default=None, compare=False)
    counts: tuple[int, int] = field(default=(0, 0), compare=False)


@dataclass(frozen=True, kw_only=True)
class SequenceScores:
    """One sequence of a benchmark; a still image is a sequence of one frame.

    Attributes:
        size: Rows and columns.
        frames: Indices of the annotated frames, to which all scores refer.
        foreground: The segments that the label-free choice selected.
        rule: The rule that made this choice.
        choices: Scores of each annotated frame, by foreground choice.
        rules: J of each annotated frame under each alternative label-free rule, before mask refinement.
        seconds: Time to segment all frames.
        category: The video's category in CDnet; None in other benchmarks.
    """

    name: str
    num_frames: int
    size: tuple[int, int]
    frames: tuple[int, ...]
    foreground: tuple[int, ...]
    rule: str
    choices: Mapping[str, tuple[FrameScores, ...]]
    rules: Mapping[str, tuple[float, ...]] = field(default_factory=dict)
    seconds: float = field(default=0.0, compare=False)
    category: str | None = None

    @property
    def middle(self) -> int:
        """Position of the middle annotated frame, which the report always shows."""
        return len(self.frames) // 2

    @property
    def scored(self) -> ScoredFrames:
        """Which of the sequence's frames have a score."""
        return ScoredFrames(numbers=self.frames, num_frames=self.num_frames)

    def values(self, measure: str, choice: str, protocol: str = "davis") -> list[float]:
        """Return the score of each annotated frame, with the protocol's J for empty frames."""
        empty = PROTOCOLS[protocol].empty_score
        frames = self.choices[choice]
        return [empty if measure == "J" and frame.both_empty else frame.measures[measure] for frame in frames]

    def mean(self, measure: str, protocol: str, choice: str) -> float:
        """Return the mean over the frames that a protocol counts; NaN where it counts none."""
        return average_scores([self], measure, protocol, choice)


def average_scores(sequences: Sequence[SequenceScores], measure: str, protocol: str, choice: str) -> float:
    """Average a measure over sequences; NaN where the protocol counts no frame of one that it needs."""
    values = {sequence.name: sequence.values(measure, choice, protocol) for sequence in sequences}
    return average(values, protocol, {sequence.name: sequence.scored for sequence in sequences})


@dataclass(frozen=True, kw_only=True)
class FMeasures:
    """CDnet's F-measure of pixels: per video, its mean per category, and the mean of the categories."""

    overall: float
    categories: dict[str, float]
    videos: dict[str, float]


def f_measures(sequences: Sequence[SequenceScores], choice: str) -> FMeasures | None:
    """Return CDnet's F-measures, or None for sequences without categories.

    A video's F-measure is 2 TP / (2 TP + FP + FN), with the counts summed over its frames. It is 1 if all three are 0,
    which CDnet leaves undefined.
    """
    videos = {}
    grouped = dict[str, list[float]]()
    for sequence in sequences:
        if sequence.category is None:
            return None
        found, wrong = np.sum([frame.counts for frame in sequence.choices[choice]], axis=0).tolist()
        videos[sequence.name] = 2 * found / (2 * found + wrong) if found or wrong else 1.0
        grouped.setdefault(sequence.category, []).append(videos[sequence.name])
    categories = {name: fmean(scores) for name, scores in grouped.items()}
    return FMeasures(overall=fmean(categories.values()), categories=categories, videos=videos)


def average_rules(sequences: Sequence[SequenceScores], protocol: str) -> dict[str, float]:
    """Average J by label-free rule; a rule that does not apply to one of the sequences is left out."""
    common = [rule for rule in sequences[0].rules if all(rule in sequence.rules for sequence in sequences)]
    frames = {sequence.name: sequence.scored for sequence in sequences}
    return {
        rule: average({sequence.name: sequence.rules[rule] for sequence in sequences}, protocol, frames)
        for rule in common
    }
