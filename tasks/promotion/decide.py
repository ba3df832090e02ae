"""The promotion rule: a challenger must be shown to be no worse, and to replace a trained model it must be better.

Each kind of footage gets a paired t-test over recordings. It is paired because scores vary far more between recordings
than between two models on one. Its variance is moderated by a prior (Smyth, 2004), so one or two recordings can show a
large gain, and a few that agree by chance cannot show a small one.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from statistics import fmean
from typing import Literal

from scipy.special import stdtrit

from tasks.base.text import plural
from tasks.promotion.evidence import MEASURES, Decision, Evidence, FootageKind, GateRule, LabelScores, MeasuredClip

MIN_CLIPS = 5
"""Fewer held-out clips say too little about other footage to replace a trained champion."""

_EARLY_CONFIDENCE = 0.999
_MIN_OBJECT_F1 = 0.5  # above it, a model has not collapsed; mask quality does not resolve tiny objects

Outcome = Literal["better", "no measurable difference", "worse"]


@dataclass(frozen=True, kw_only=True)
class Difference:
    """The challenger's score minus the baseline's, on a scale of 0 to 1. ``num_clips`` counts the independent gains."""

    outcome: Outcome
    num_clips: int
    mean: float = 0.0
    interval: tuple[float, float] | None = None


def paired_difference(gains: Sequence[float], rule: GateRule) -> Difference:
    """Return the mean of independent gains. It counts if it exceeds ``min_gain`` and its interval excludes zero.

    A gain on a few of many recordings widens that interval, so a ``large_gain`` only has to rule out a loss.
    """
    if (interval := _interval(gains, rule)) is None:
        return Difference(outcome="no measurable difference", num_clips=len(gains), mean=float(sum(gains)))
    low, high = interval
    mean = fmean(gains)
    outcome: Outcome = "no measurable difference"
    is_large = len(gains) >= MIN_CLIPS and mean > rule.large_gain
    if (mean > rule.min_gain and low > 0) or (is_large and _rules_out_loss(gains, rule)):
        outcome = "better"
    elif mean < -rule.min_gain and high < 0:
        outcome = "worse"
    return Difference(outcome=outcome, num_clips=len(gains), mean=mean, interval=interval)


def _interval(gains: Sequence[float], rule: GateRule) -> tuple[float, float] | None:
    freedom = len(gains) - 1 + rule.prior_weight
    if not gains or not freedom:
        return None
    mean = fmean(gains)
    variance = (sum((gain - mean) ** 2 for gain in gains) + rule.prior_weight * rule.prior_spread**2) / freedom
    radius = float(stdtrit(freedom, rule.confidence)) * (variance / len(gains)) ** 0.5
    return mean - radius, mean + radius


def _rules_out_loss(gains: Sequence[float], rule: GateRule) -> bool:
    """Test non-inferiority. Gains are capped at the margin, so that a large one cannot widen the interval."""
    interval = _interval([min(gain, rule.margin) for gain in gains], rule)
    return interval is not None and interval[0] > -rule.margin


def outcome_of(evidence: Evidence, rule: GateRule) -> Outcome:
    """Return worse if any kind of footage says so, and else better if new footage does, or the only kind there is."""
    if labels := evidence.labels:
        is_better = labels.gain > _needed_gain(evidence, labels, rule)
        return "better" if is_better else "worse" if labels.gain < -rule.margin else "no measurable difference"
    outcomes = {kind: difference.outcome for kind, difference in _differences(evidence, rule).items()}
    if "worse" in outcomes.values():
        return "worse"
    if len(outcomes) > 1:
        outcomes.pop("earlier footage", None)
    return "better" if "better" in outcomes.values() else "no measurable difference"


def _differences(evidence: Evidence, rule: GateRule) -> dict[FootageKind, Difference]:
    if evidence.benchmark:
        return {"new footage": paired_difference(evidence.gains, rule)}
    return {kind: paired_difference(evidence.recording_gains(clips), rule) for kind, clips in evidence.groups.items()}


def decide(evidence: Evidence, rule: GateRule) -> Decision:
    """Decide whether the challenger becomes the champion, or whatever else ``Evidence.purpose`` names."""
    facts = describe(evidence, rule)
    if evidence.labels:
        return _decide_by_labels(evidence, evidence.labels, rule, facts)
    if evidence.purpose == "upgrade":
        harm = find_collapse(evidence, rule) or find_loss(evidence, rule)
        is_replaced = bool(harm) or outcome_of(evidence, rule) == "worse"
        return Decision(promote=is_replaced, reason=f"{facts}; {harm}" if harm else facts)
    if collapse := find_collapse(evidence, rule):
        advice = "if its masks are in fact correct, promote it with `gwm promote`"
        return Decision(promote=False, reason=f"the challenger has collapsed: {collapse}; {advice}")
    outcome = outcome_of(evidence, rule)
    if outcome == "worse" or not evidence.gains:
        return Decision(promote=False, reason=facts)
    if objection := find_loss(evidence, rule) or _find_doubt(evidence, rule):
        return Decision(promote=False, reason=f"{facts}; but {objection}")
    if evidence.purpose == "cameras":
        return Decision(promote=True, reason=f"{facts}; for cameras, a champion only has to be no worse")
    if not (evidence.has_champion and evidence.challenges_trained):
        return Decision(promote=True, reason=f"{facts}; a first model only has to be no worse")
    if len(evidence.gains) < MIN_CLIPS or not (evidence.held_out or evidence.benchmark):
        advice = "ingest more footage with moving objects, name a benchmark, or decide with `gwm promote`"
        return Decision(promote=False, reason=f"{facts}; too few to compare, {MIN_CLIPS} must be held out: {advice}")
    if evidence.is_faster and outcome != "better":
        return Decision(promote=True, reason=f"{facts}; at equal accuracy, the faster model wins")
    return Decision(promote=outcome == "better", reason=facts)


def _decide_by_labels(evidence: Evidence, labels: LabelScores, rule: GateRule, facts: str) -> Decision:
    """Demand a clear gain where the kind of training changes, and no loss where a model has only had more to learn."""
    if labels.challenger_has_learned:
        may_tie = labels.champion_has_learned
    else:
        may_tie = evidence.purpose == "cameras" or not evidence.challenges_trained
    needed = _needed_gain(evidence, labels, rule)
    if labels.gain > needed:
        return Decision(promote=True, reason=facts)
    if labels.gain < -rule.min_gain:
        doubt = "; with so few objects that may be chance: label more frames, or decide with `gwm promote`"
        return Decision(promote=False, reason=facts + doubt * misses_by_chance(labels, rule))
    demand = (
        "it only has to be no worse" if may_tie else f"it has to gain {100 * needed:.0f} points, so label more frames"
    )
    return Decision(promote=may_tie, reason=f"{facts}; {demand}")


def misses_by_chance(labels: LabelScores, rule: GateRule) -> bool:
    """Return whether the gain falls short of the margin by less than its standard error."""
    return 0 <= rule.margin - labels.gain < labels.standard_error


def _needed_gain(evidence: Evidence, labels: LabelScores, rule: GateRule) -> float:
    """A network learns a few objects by heart, so on its training frames it must gain a standard error more."""
    return rule.margin + (0.0 if evidence.held_out else labels.standard_error)


def is_clear(evidence: Evidence, rule: GateRule, has_every_camera: bool = True) -> bool:
    """Return whether further clips would hardly change the outcome.

    Looking at a test several times raises its error rate, so an early look needs a far higher confidence (Haybittle,
    1971). A gain on new footage is not enough while a large loss on other footage is still possible.
    """
    strict = replace(rule, confidence=_EARLY_CONFIDENCE)
    outcome = outcome_of(evidence, strict)
    intervals = [each.interval for each in _differences(evidence, rule).values()]
    is_safe = has_every_camera and all(interval and interval[0] > -rule.max_camera_loss for interval in intervals)
    return len(evidence.gains) >= MIN_CLIPS and (outcome == "worse" or (outcome == "better" and is_safe))


def is_no_worse(evidence: Evidence, rule: GateRule) -> bool:
    """Return whether a challenger is shown to be no worse: a loss is neither seen nor left possible."""
    if evidence.labels:  # so that no label-free training continues from a rejected model that has learned from labels
        return evidence.labels.gain >= -rule.min_gain and not evidence.labels.challenger_has_learned
    if not evidence.gains or outcome_of(evidence, rule) == "worse":
        return False
    return not (find_collapse(evidence, rule) or find_loss(evidence, rule) or _find_doubt(evidence, rule))


def prefers_detector(evidence: Evidence, rule: GateRule) -> bool:
    """Return whether a detector is shown to be no worse than the much slower head of the same training.

    On very few clips it must also be ahead, because one of so little footage may fail on any other.
    """
    is_tested = len(evidence.gains) >= MIN_CLIPS or sum(evidence.gains) > rule.min_gain * len(evidence.gains)
    return is_tested and is_no_worse(evidence, rule)


def is_better(evidence: Evidence, rule: GateRule) -> bool:
    """Return whether a challenger gains, and nothing speaks against it."""
    return outcome_of(evidence, rule) == "better" and (bool(evidence.labels) or is_no_worse(evidence, rule))


def describe(evidence: Evidence, rule: GateRule, baseline: str | None = None) -> str:
    """Return the outcome with its numbers as a sentence. ``baseline`` replaces the name that the evidence implies."""
    outcome = outcome_of(evidence, rule)
    preposition = "from" if outcome == "no measurable difference" else "than"
    verdict = f"{outcome} {preposition} {baseline or evidence.baseline}{' on streams' * evidence.is_streamed}"
    if evidence.labels:
        return f"{verdict}: {_describe_labels(evidence.labels, evidence.held_out)}"
    if not evidence.gains:
        return f"{verdict}: no held-out frame shows a moving object, so ingest longer or other footage"
    differences = _differences(evidence, rule)
    parts = []
    for kind, difference in differences.items():
        interval = "no interval"
        if difference.interval:
            low, high = difference.interval
            interval = f"{2 * rule.confidence - 1:.0%} interval {100 * low:+.2f} to {100 * high:+.2f}"
        where = _footage_of(evidence, kind, difference.num_clips)
        label = f" of {kind}" if len(differences) > 1 else ""
        parts.append(f"{100 * difference.mean:+.2f} points ({interval}) on {where}{label}")
    return f"{verdict}: {evidence.measure} {', and '.join(parts)}"


def _describe_labels(labels: LabelScores, is_held_out: bool) -> str:
    scores = f"F1 {100 * labels.challenger.mean_f1:.1f} against {100 * labels.champion.mean_f1:.1f}"
    frames = f"{plural(labels.num_frames, 'labelled frame')} with {plural(labels.challenger.num_true, 'object')}"
    if is_held_out:
        return f"{scores} on {frames}, which neither model was trained on"
    return f"{scores} on {frames}. Too few are held out to decide, so these include training frames"


def _footage_of(evidence: Evidence, kind: FootageKind, num_recordings: int) -> str:
    if evidence.benchmark:
        return plural(num_recordings, "labelled sequence")
    num_clips = len(evidence.groups[kind])
    recordings = f" in {plural(num_recordings, 'recording')}" if num_recordings < num_clips else ""
    return f"{'held-out' if evidence.held_out else 'training'} frames of {plural(num_clips, 'clip')}{recordings}"


def _find_doubt(evidence: Evidence, rule: GateRule) -> str | None:
    """Describe why a challenger that is not clearly better may be worse."""
    if outcome_of(evidence, rule) == "better":
        return None
    if not (evidence.held_out or evidence.benchmark):
        return "on the frames of its training, only a clear gain counts"
    gains = evidence.gains if evidence.benchmark else evidence.recording_gains(_compared(evidence))
    if (mean := fmean(gains)) < -rule.min_gain:
        return f"it is behind by {-100 * mean:.1f} points on average"
    if not _rules_out_loss(gains, rule):
        return f"a loss of {100 * rule.margin:g} points is not ruled out: add footage, or decide with `gwm promote`"
    return None


def find_loss(evidence: Evidence, rule: GateRule) -> str | None:
    """Describe a loss that is too large to risk, even if other footage or the other measure makes up for it."""
    if evidence.labels:
        return None
    for what, where, gains, limit in _guarded(evidence, rule):
        if gains and (loss := -fmean(gains)) > limit:
            return f"{what} falls by {100 * loss:.1f} points on {where}, over {100 * limit:g}"
    return None if evidence.benchmark else _find_new_errors(_compared(evidence), rule)


def _find_new_errors(clips: Sequence[MeasuredClip], rule: GateRule) -> str | None:
    """Describe a kind of error that the challenger makes far more often than the baseline."""
    num_objects = sum(clip.num_objects for clip in clips)
    pairs = [(clip.challenger, clip.champion, clip.num_objects) for clip in clips if clip.champion]
    for what, rises, limit in (
        ("missed objects", [count * ((b.recall or 0) - (a.recall or 0)) for a, b, count in pairs], rule.max_new_misses),
        ("split objects", [a.split_per_frame - b.split_per_frame for a, b, _ in pairs], rule.max_new_splits),
        ("false boxes", [a.clutter_per_frame - b.clutter_per_frame for a, b, _ in pairs], rule.max_new_clutter),
    ):
        if (rise := sum(rises) / max(num_objects, 1)) > limit:
            return f"it has {100 * rise:.0f} more {what} per 100 objects, over {100 * limit:g}"
    return None


def _guarded(evidence: Evidence, rule: GateRule) -> Iterator[tuple[str, str, list[float], float]]:
    """Yield each measure and part of the footage that has a veto, with its gains and their largest mean loss.

    A few frames of one clip vary by many points, so a small loss of a camera or recording must also be consistent.
    """
    if labelled := evidence.benchmark:
        for name in sorted(labelled.challenger.keys() & labelled.champion.keys()):
            gain = labelled.challenger[name] - labelled.champion[name]
            yield "J", f"the sequence {name}", [gain], rule.max_recording_loss
        return
    clips = _compared(evidence)
    scores = [(clip.challenger, clip.champion) for clip in clips if clip.champion]
    objects = [a.objects - b.objects for a, b in scores if a.objects is not None and b.objects is not None]
    yield "object F1", "average", objects, rule.max_camera_loss
    yield MEASURES[evidence.reference], "average", [a.agreement - b.agreement for a, b in scores], rule.max_camera_loss
    for kind, own in evidence.groups.items():
        if kind == "earlier footage" or len(own) >= rule.min_veto_clips:
            yield "the score", f"the {kind}", list(map(evidence.gain_of, own)), rule.max_camera_loss
    for where, own in _cameras_and_recordings(clips):
        gains = list(map(evidence.gain_of, own))
        is_consistent = len(gains) >= rule.min_veto_clips and paired_difference(gains, rule).outcome == "worse"
        yield "the score", where, gains, rule.max_camera_loss if is_consistent else rule.max_recording_loss


def _cameras_and_recordings(clips: Sequence[MeasuredClip]) -> Iterator[tuple[str, list[MeasuredClip]]]:
    cameras = defaultdict[str, list[MeasuredClip]](list)
    recordings = defaultdict[object, list[MeasuredClip]](list)
    for number, clip in enumerate(clips):
        recordings[clip.recording or number].append(clip)
        if clip.camera:
            cameras[clip.camera].append(clip)
    yield from ((f"the camera {name}", own) for name, own in cameras.items())
    yield from ((f"the recording of {own[0].clip}", own) for own in recordings.values())


def _compared(evidence: Evidence) -> list[MeasuredClip]:
    return [clip for clip in evidence.clips if clip.champion]


def find_collapse(evidence: Evidence, rule: GateRule) -> str | None:
    """Describe how the challenger's masks have collapsed; None if they have not, or there is no evidence."""
    if evidence.degenerate is not None:
        has_collapsed = evidence.degenerate > rule.most_degenerate_anywhere
        return f"{evidence.degenerate:.0%} of its masks are empty or full" if has_collapsed else None
    if not evidence.clips:
        return None
    degenerate = fmean(clip.challenger.empty + clip.challenger.full for clip in evidence.clips)
    if degenerate > rule.most_degenerate:
        return f"{degenerate:.0%} of its masks are empty or full"
    own = fmean(clip.challenger.agreement for clip in evidence.clips)
    rectangle = fmean(clip.rectangle.agreement for clip in evidence.clips)
    finds_objects = fmean(clip.challenger.objects or 0 for clip in evidence.clips) > _MIN_OBJECT_F1
    if own <= rectangle and not finds_objects:
        own_score = f"its {MEASURES[evidence.reference]} is {own:.3f}"
        return f"{own_score}, no better than a centred rectangle with {rectangle:.3f}"
    return None
