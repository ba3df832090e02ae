"""The promotion rule: a paired bootstrap test over clips, which needs no labels.

Both models segment the same frames, and each clip is scored by one of ``MEASURES``. Clips are
resampled with replacement, and the challenger's mean must be higher in a given fraction of the samples. The test is
paired because scores vary far more between clips than between two models on one clip.
"""

from __future__ import annotations

import random
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from statistics import fmean

from tasks.text import plural
from tasks.training import Reference

MEASURES: dict[Reference, str] = {
    "motion": "IoU with motion masks",
    "teacher": "IoU with teacher masks",
    "fit": "fit to edges and motion",
    "coherence": "feature coherence",
}

MAX_AREA = 0.8
"""A mask that covers a larger fraction of the frame counts as full."""

MIN_CLIPS = 5
"""A challenger wins all of five clips by chance with probability 1/32, all of four with 1/16: too likely to count."""


@dataclass(frozen=True, kw_only=True)
class MaskMeasures:
    """One model's measures on one clip: means over a few frames, each from 0 to 1.

    Attributes:
        agreement: The score of the model's foreground, which ``Evidence.reference`` names.
        empty: Fraction of frames whose mask is almost empty.
        full: Fraction of frames whose mask covers almost everything.
        instances: How well it detects the clip's objects in pasted crowds; None if that was not measured.
    """

    agreement: float
    empty: float
    full: float
    instances: float | None = None


@dataclass(frozen=True, kw_only=True)
class MeasuredClip:
    """The measures of all models on one clip.

    Attributes:
        rectangle: A trivial baseline, a rectangle in the centre of each frame.
        champion: None if there is no champion yet.
        likeness: IoU between the two models' foregrounds. It shows how much a promotion changes, and is not used in
            the decision.
        camera: Set for the windows on which students are compared.
    """

    clip: str
    challenger: MaskMeasures
    rectangle: MaskMeasures
    champion: MaskMeasures | None = None
    likeness: float | None = None
    camera: str | None = None


@dataclass(frozen=True, kw_only=True)
class BenchmarkScores:
    """J of each annotated sequence, 0..1, with the foreground chosen without labels."""

    name: str
    challenger: Mapping[str, float]
    champion: Mapping[str, float] = field(default_factory=dict)


@dataclass(frozen=True, kw_only=True)
class Evidence:
    """All inputs of a decision.

    Attributes:
        has_champion: False for the first model of a name.
        clips: The clips that contain motion.
        held_out: Whether the clips were held out of training. A small dataset has too few, so all its clips are used;
            these reveal a collapsed model, but can not rank two models, since the challenger was trained on them.
        benchmark: Scores on labelled data, which take precedence over ``clips`` for ranking.
        degenerate: Fraction of the challenger's masks that are empty or full on any footage; set only if ``clips`` is
            empty.
        reference: What ``clips`` are scored by.
        champion_is_teacher: The champion is the default pipeline: no model or, for a student, any that runs in it.
        champion_is_bundled: The champion is the bundled real-time model, which a student starts from.
    """

    has_champion: bool
    clips: tuple[MeasuredClip, ...]
    held_out: bool = True
    benchmark: BenchmarkScores | None = None
    degenerate: float | None = None
    reference: Reference = "motion"
    champion_is_teacher: bool = False
    champion_is_bundled: bool = False

    @property
    def is_by_camera(self) -> bool:
        """Whether two students are compared, so that no camera may lose. Earlier releases recorded no cameras."""
        return not self.champion_is_teacher and any(clip.camera and clip.champion for clip in self.clips)

    @property
    def is_against_no_model(self) -> bool:
        """Whether the default pipeline has the champion's place, and is scored like the challenger."""
        return self.champion_is_teacher and self.reference != "teacher"


@dataclass(frozen=True, kw_only=True)
class GateRule:
    """The thresholds of a decision. They are recorded with it, so that a later release can replay it.

    Attributes:
        confidence: Fraction of bootstrap samples in which the challenger must be better. Higher values mostly reject
            more models that are in fact better.
        most_degenerate: Maximum fraction of empty or full masks on clips with motion.
        most_degenerate_anywhere: The same on arbitrary footage, where some empty masks may be correct.
        num_draws: Number of bootstrap samples.
        teacher_parity: IoU with its teacher above which a student is about as accurate as the teacher.
        max_camera_loss: By how much a student may fall behind on any camera, in pixels or in instances.
        min_gain: By how much a student must lead the bundled model.
    """

    confidence: float = 0.7
    most_degenerate: float = 0.5
    most_degenerate_anywhere: float = 0.95
    num_draws: int = 4000
    teacher_parity: float = 0.84
    max_camera_loss: float = 0.02
    min_gain: float = 0.005


@dataclass(frozen=True, kw_only=True)
class Decision:
    """Whether to promote, and the reason as a sentence with the numbers."""

    promote: bool
    reason: str


def decide(evidence: Evidence, rule: GateRule) -> Decision:
    """Decide whether the challenger becomes the champion. A tie or too little data keeps the champion."""
    collapse = find_collapse(evidence, rule)
    if collapse is not None:
        advice = "if its masks are in fact correct, promote it with `gwm promote`"
        return Decision(promote=False, reason=f"the challenger has collapsed: {collapse}; {advice}")
    if not evidence.has_champion:
        return Decision(promote=True, reason="there is no champion yet")
    labelled = evidence.benchmark
    if labelled is not None:
        names = sorted(labelled.challenger.keys() & labelled.champion.keys())
        both = [(labelled.challenger[name], labelled.champion[name]) for name in names]
        return _compared(both, rule, f"J on {labelled.name}", "sequences")
    if evidence.is_by_camera:
        return _compared_students(evidence, rule)
    clips = [(clip.challenger, clip.champion) for clip in evidence.clips if clip.champion is not None]
    both = [(challenger.agreement, champion.agreement) for challenger, champion in clips]
    if evidence.is_against_no_model:
        return _compared_with_no_model(both, evidence)
    both, what = both if evidence.held_out else [], MEASURES[evidence.reference]
    if evidence.champion_is_teacher:
        parity = [(challenger, rule.teacher_parity) for challenger, _ in both]
        return _compared(parity, rule, what, "held-out clips", "the teacher's parity level")
    return _compared(both, rule, what, "held-out clips")


def _compared_students(evidence: Evidence, rule: GateRule) -> Decision:
    """Rank by the mean of pixels and instances, unless a camera loses in either.

    Objects that were trained on show no gain. Against the bundled model, a few windows are enough.
    """
    whose = "the bundled model's" if evidence.champion_is_bundled else "the champion's"
    for camera in dict.fromkeys(clip.camera for clip in evidence.clips):
        for what, (own, other) in _student_scores([clip for clip in evidence.clips if clip.camera == camera]).items():
            if own < other - rule.max_camera_loss:
                reason = f"{what} {own:.3f} is worse than {whose} {other:.3f} on the camera {camera}"
                return Decision(promote=False, reason=reason)
    means = _student_scores(evidence.clips, with_instances=evidence.held_out)
    if not evidence.champion_is_bundled:
        both = [_means(_student_scores([clip]).values()) for clip in evidence.clips if evidence.held_out]
        return _compared(both, rule, " averaged with ".join(means), "held-out clips")
    facts = ", and ".join(f"{what} {own:.3f} against {whose} {other:.3f}" for what, (own, other) in means.items())
    where = plural(len(evidence.clips), "held-out window" if evidence.held_out else "training window")
    own, other = _means(means.values())
    return Decision(promote=own >= other + rule.min_gain, reason=f"{facts}, on {where}")


def _student_scores(clips: Sequence[MeasuredClip], *, with_instances: bool = True) -> dict[str, tuple[float, float]]:
    """Return the mean of the challenger and of the champion for each measure that these clips have."""
    pairs = [(clip.challenger, clip.champion) for clip in clips if clip.champion]
    objects = [(a.instances, b.instances) for a, b in pairs if a.instances is not None and b.instances is not None]
    pixels = {MEASURES["teacher"]: _means((a.agreement, b.agreement) for a, b in pairs)}
    return pixels | ({"detection quality": _means(objects)} if objects and with_instances else {})


def _means(both: Iterable[tuple[float, float]]) -> tuple[float, float]:
    first, second = zip(*both, strict=True)
    return fmean(first), fmean(second)


def _compared_with_no_model(both: Sequence[tuple[float, float]], evidence: Evidence) -> Decision:
    """Let the higher mean win. A test of significance would deny every user with a few clips a model."""
    if not both:
        reason = "no held-out frame shows a moving object, so nothing can be compared: ingest longer or other footage"
        return Decision(promote=False, reason=reason)
    model, none = _means(both)
    where = f"{'held-out' if evidence.held_out else 'training'} frames of {plural(len(both), 'clip')}"
    return Decision(
        promote=model > none,
        reason=f"{MEASURES[evidence.reference]} {model:.3f} is {'better' if model > none else 'no better'} than "
        f"{none:.3f} without a model, on {where}; the model leads on {sum(first > second for first, second in both)}",
    )


def _compared(
    both: Sequence[tuple[float, float]], rule: GateRule, what: str, where: str, whose: str = "the champion's"
) -> Decision:
    """Run the paired bootstrap test on (challenger, champion) scores."""
    if len(both) < MIN_CLIPS:
        return Decision(
            promote=False,
            reason=f"{len(both)} {where} are too few to compare the models, {MIN_CLIPS} are needed: ingest more "
            "footage with moving objects, name a benchmark, or decide with `gwm promote`",
        )
    challenger, champion = _means(both)
    confidence = confidence_in([first - second for first, second in both], rule.num_draws)
    verdict = "better than" if confidence >= rule.confidence else "not significantly better than"
    return Decision(
        promote=confidence >= rule.confidence,
        reason=f"{what} {challenger:.3f} is {verdict} {whose} {champion:.3f} on {len(both)} {where}: "
        f"it leads in {confidence:.0%} of bootstrap samples, {rule.confidence:.0%} are needed",
    )


def find_collapse(evidence: Evidence, rule: GateRule) -> str | None:
    """Describe how the challenger's masks have collapsed; None if they have not, or there is no evidence."""
    clips, anywhere = evidence.clips, evidence.degenerate
    if not clips:
        collapsed = anywhere is not None and anywhere > rule.most_degenerate_anywhere
        return f"{anywhere:.0%} of its masks are empty or full" if collapsed else None
    degenerate = fmean(clip.challenger.empty + clip.challenger.full for clip in clips)
    if degenerate > rule.most_degenerate:
        return f"{degenerate:.0%} of its masks are empty or full"
    own = fmean(clip.challenger.agreement for clip in clips)
    baseline = fmean(clip.rectangle.agreement for clip in clips)
    if own <= baseline:
        own_score = f"its {MEASURES[evidence.reference]} is {own:.3f}"
        return f"{own_score}, no better than a centred rectangle with {baseline:.3f}"
    return None


def confidence_in(differences: Sequence[float], num_draws: int) -> float:
    """Return the fraction of bootstrap samples whose mean difference is positive.

    ``random.Random(seed).random()`` gives the same numbers in every version of Python, so decisions can be repeated.
    """
    draw, count = random.Random(0).random, len(differences)
    ahead = sum(sum(differences[int(draw() * count)] for _ in range(count)) > 0 for _ in range(num_draws))
    return ahead / num_draws
