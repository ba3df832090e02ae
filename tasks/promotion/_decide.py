"""The promotion rule: a paired t-test over clips, with three outcomes.

The test is paired because scores vary far more between clips than between two models on one clip. Unlike a percentile
bootstrap, it does not become overconfident with a handful of clips.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from statistics import fmean, stdev
from typing import Literal

from scipy.special import stdtrit

from tasks.promotion._evidence import MEASURES, Decision, Evidence, GateRule
from tasks.text import plural

MIN_CLIPS = 5
"""Fewer held-out clips say too little about other footage to replace a trained champion."""

Outcome = Literal["better", "no measurable difference", "worse"]


@dataclass(frozen=True, kw_only=True)
class Difference:
    """The challenger's score minus the baseline's, on a scale of 0 to 1. The interval needs two clips."""

    outcome: Outcome
    num_clips: int
    mean: float = 0.0
    interval: tuple[float, float] | None = None


def paired_difference(gains: Sequence[float], rule: GateRule) -> Difference:
    """Return the mean of the clips' gains. It counts if it exceeds ``min_gain`` and its interval excludes zero."""
    count = len(gains)
    if count < 2:
        return Difference(outcome="no measurable difference", num_clips=count, mean=float(sum(gains)))
    mean = fmean(gains)
    radius = float(stdtrit(count - 1, rule.confidence)) * stdev(gains) / count**0.5
    outcome: Outcome = "no measurable difference"
    if abs(mean) > max(radius, rule.min_gain):
        outcome = "better" if mean > 0 else "worse"
    return Difference(outcome=outcome, num_clips=count, mean=mean, interval=(mean - radius, mean + radius))


def decide(evidence: Evidence, rule: GateRule) -> Decision:
    """Decide whether the challenger becomes the champion.

    It must be better than a trained champion, and not worse than a bundled baseline.
    """
    if collapse := find_collapse(evidence, rule):
        advice = "if its masks are in fact correct, promote it with `gwm promote`"
        return Decision(promote=False, reason=f"the challenger has collapsed: {collapse}; {advice}")
    if not evidence.has_champion:
        return Decision(promote=True, reason="there is no champion yet")
    difference = paired_difference(evidence.gains, rule)
    facts = describe(evidence, rule)
    if difference.outcome == "worse" or not difference.num_clips:
        return Decision(promote=False, reason=facts)
    if loss := _find_large_loss(evidence, rule):
        return Decision(promote=False, reason=f"{facts}; but {loss}")
    if not evidence.challenges_trained:
        return Decision(promote=True, reason=f"{facts}; a first model only has to be no worse")
    num_held_out = difference.num_clips if evidence.held_out or evidence.benchmark else 0
    if num_held_out < MIN_CLIPS:
        advice = "ingest more footage with moving objects, name a benchmark, or decide with `gwm promote`"
        return Decision(promote=False, reason=f"{facts}; too few to compare, {MIN_CLIPS} must be held out: {advice}")
    return Decision(promote=difference.outcome == "better", reason=facts)


def describe(evidence: Evidence, rule: GateRule, baseline: str | None = None) -> str:
    """Return the outcome with its numbers as a sentence. ``baseline`` replaces the name that the evidence implies."""
    difference = paired_difference(evidence.gains, rule)
    preposition = "from" if difference.outcome == "no measurable difference" else "than"
    outcome = f"{difference.outcome} {preposition} {baseline or evidence.baseline}"
    if not difference.num_clips:
        return f"{outcome}: no held-out frame shows a moving object, so ingest longer or other footage"
    interval = "no interval"
    if difference.interval:
        low, high = difference.interval
        interval = f"{2 * rule.confidence - 1:.0%} interval {100 * low:+.2f} to {100 * high:+.2f}"
    where = f"{'held-out' if evidence.held_out else 'training'} frames of {plural(difference.num_clips, 'clip')}"
    if evidence.benchmark:
        where = plural(difference.num_clips, "labelled sequence")
    return f"{outcome}: {evidence.measure} {100 * difference.mean:+.2f} points ({interval}) on {where}"


def _find_large_loss(evidence: Evidence, rule: GateRule) -> str | None:
    """Describe a mean loss that is too large to risk, even if it is uncertain or other cameras make up for it."""
    if evidence.benchmark:
        return None
    for camera in dict.fromkeys(clip.camera for clip in evidence.clips):
        gains = [evidence.gains_of(clip) for clip in evidence.clips if clip.camera == camera]
        for measure in dict.fromkeys(name for each in gains for name in each):
            loss = -fmean(each[measure] for each in gains if measure in each)
            if loss > rule.max_camera_loss:
                where = f"the camera {camera}" if camera else "average"
                return f"{measure} falls by {100 * loss:.1f} points on {where}, over {100 * rule.max_camera_loss:g}"
    return None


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
    if own <= rectangle:
        own_score = f"its {MEASURES[evidence.reference]} is {own:.3f}"
        return f"{own_score}, no better than a centred rectangle with {rectangle:.3f}"
    return None
