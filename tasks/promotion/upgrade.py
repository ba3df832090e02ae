"""Decisions of earlier formats: the tags in which the first release stored them, and the rules that replay them.

The rules must not change.
"""

from __future__ import annotations

import math
import random
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from statistics import fmean
from typing import Any

from tasks.base.text import plural
from tasks.promotion.decide import MIN_CLIPS, decide, describe, find_collapse, outcome_of
from tasks.promotion.evidence import MEASURES, Decision, Evidence, GateRule, MeasuredClip
from tasks.storage.location import location

DECISION_TAG = "gwm.promotion"
"""The first release's tag on the challenger's training run: ``promoted: why`` or ``champion kept: why``."""


def record_of_tags(tags: Mapping[str, str]) -> dict[str, Any]:
    """Return the fields of a ``DecisionRecord`` that the tags of a run with ``DECISION_TAG`` hold."""
    outcome, _, reason = tags[DECISION_TAG].partition(": ")
    champion = tags.get("gwm.initial_model")  # that release always fine-tuned the champion, if there was one
    return {
        "format": 1,
        "kind": "gate" if champion else "first model",
        "model": tags["gwm.registered_as"].removeprefix("models:/").rpartition("/")[0],
        "challenger": tags["gwm.registered_as"],
        "champion": champion,
        "promoted": outcome == "promoted",
        "reason": reason,
        "dataset": location(tags["gwm.dataset_uri"]).uri,
        "dataset_version": int(tags["gwm.dataset_version"]),
    }


def decide_as_of(record_format: int, evidence: Evidence, rule: GateRule) -> Decision:
    """Decide as the release did that wrote records of this format."""
    if record_format < 6:
        return former_decision(evidence, rule)
    if record_format < 10:
        rule = replace(rule, large_gain=math.inf)
    if record_format == 6:
        rule = replace(rule, min_veto_clips=1, prior_weight=0)
    return former_t_test(evidence, rule) if record_format < 9 else decide(evidence, rule)


def former_t_test(evidence: Evidence, rule: GateRule) -> Decision:
    """Decide by the rule of the formats 6 to 8, for which a challenger is no worse unless it is shown to be worse."""
    if find_collapse(evidence, rule) or not evidence.has_champion:
        return former_decision(evidence, rule)
    outcome = outcome_of(evidence, rule)
    facts = describe(evidence, rule)
    if outcome == "worse" or not evidence.gains:
        return Decision(promote=False, reason=facts)
    if not evidence.benchmark and (loss := _find_large_loss(evidence, rule)):
        return Decision(promote=False, reason=f"{facts}; but {loss}")
    if not evidence.challenges_trained:
        return Decision(promote=True, reason=f"{facts}; a first model only has to be no worse")
    if len(evidence.gains) < MIN_CLIPS or not (evidence.held_out or evidence.benchmark):
        advice = "ingest more footage with moving objects, name a benchmark, or decide with `gwm promote`"
        return Decision(promote=False, reason=f"{facts}; too few to compare, {MIN_CLIPS} must be held out: {advice}")
    if evidence.is_faster and outcome != "better" and fmean(evidence.gains) >= -rule.min_gain:
        return Decision(promote=True, reason=f"{facts}; at equal accuracy, the faster model wins")
    return Decision(promote=outcome == "better", reason=facts)


def _find_large_loss(evidence: Evidence, rule: GateRule) -> str | None:
    cameras = dict.fromkeys(clip.camera for clip in evidence.clips if clip.camera)
    parts = {f"the camera {name}": [clip for clip in evidence.clips if clip.camera == name] for name in cameras}
    if len(evidence.groups) > 1:
        parts |= {f"the {kind}": clips for kind, clips in evidence.groups.items()}
    parts = {where: clips for where, clips in parts.items() if len(clips) >= rule.min_veto_clips}
    parts |= {"the earlier footage": evidence.groups.get("earlier footage", []), "average": list(evidence.clips)}
    for where, clips in parts.items():
        gains = [evidence.gains_of(clip) for clip in clips]
        for measure in dict.fromkeys(name for each in gains for name in each):
            loss = -fmean(each[measure] for each in gains if measure in each)
            if loss > rule.max_camera_loss:
                return f"{measure} falls by {100 * loss:.1f} points on {where}, over {100 * rule.max_camera_loss:g}"
    return None


def former_decision(evidence: Evidence, rule: GateRule) -> Decision:
    """Decide by the rule of the formats 1 to 5. A tie or too little data keeps the champion."""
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
    if not evidence.champion_is_teacher and any(clip.camera and clip.champion for clip in evidence.clips):
        return _compared_students(evidence, rule)
    clips = [(clip.challenger, clip.champion) for clip in evidence.clips if clip.champion is not None]
    both = [(challenger.agreement, champion.agreement) for challenger, champion in clips]
    if evidence.is_against_no_model:
        return _compared_with_no_model(both, evidence)
    both = both if evidence.held_out else []
    what = MEASURES[evidence.reference]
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


def confidence_in(differences: Sequence[float], num_draws: int) -> float:
    """Return the fraction of bootstrap samples whose mean difference is positive.

    ``random.Random(seed).random()`` gives the same numbers in every version of Python, so decisions can be repeated.
    """
    draw = random.Random(0).random
    count = len(differences)
    ahead = sum(sum(differences[int(draw() * count)] for _ in range(count)) > 0 for _ in range(num_draws))
    return ahead / num_draws
