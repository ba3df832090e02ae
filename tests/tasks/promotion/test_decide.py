"""The promotion rule, against SciPy's t-test and branch by branch."""

from dataclasses import replace

import numpy as np
import pytest
from scipy.stats import ttest_1samp

from tasks.promotion import BenchmarkScores, DecisionRecord, GateRule, decide, paired_difference
from tests.tasks.promotion.test_former_rule import compared, students

RULE = GateRule()


def gains(*values, **fields):
    return replace(compared([0.5 + each for each in values], [0.5] * len(values)), reference="quality", **fields)


def test_the_interval_is_that_of_the_t_test():
    values = [0.03, -0.01, 0.02, 0.05, 0.0, 0.04]
    assert paired_difference(values, RULE).interval == pytest.approx(ttest_1samp(values, 0).confidence_interval(0.9))


@pytest.mark.parametrize("num_clips", [2, 5, 30])
def test_an_equal_challenger_is_rarely_said_to_be_better(num_clips):
    trials = np.random.default_rng(0).normal(0, 0.05, (1000, num_clips)).tolist()
    assert 0.03 < np.mean([paired_difference(each, RULE).outcome == "better" for each in trials]) < 0.07


LABELLED = BenchmarkScores(name="davis16", challenger=dict.fromkeys("abcde", 0.8), champion=dict.fromkeys("abcde", 0.7))


@pytest.mark.parametrize(
    ("evidence", "promote", "reason"),
    [
        (gains(*[0.1] * 5), True, "better than the champion: mask quality +10.00 points (90% interval +10.00 to"),
        (gains(*[-0.01] * 5), False, "worse than the champion"),
        (gains(*[0.001] * 20), False, "no measurable difference from the champion"),
        (gains(0.4, *[-0.02] * 7), False, "no measurable difference"),
        (gains(*[0.1] * 4), False, "too few to compare"),
        (gains(*[0.1] * 5, held_out=False), False, "too few to compare"),
        (gains(*[-0.1] * 5, benchmark=LABELLED, held_out=False), True, "J on davis16 +10.00"),
        (gains(*[-0.45] * 5, benchmark=LABELLED), False, "no better than a centred rectangle"),
        (gains(0.01, -0.01, champion_is_teacher=True), True, "no measurable difference from the default pipeline"),
        (gains(0.3, champion_is_teacher=True), True, "no measurable difference"),
        (gains(-0.01, -0.011, champion_is_teacher=True), False, "worse than the default pipeline"),
        (gains(-0.3, -0.05, champion_is_teacher=True), False, "falls by 17.5 points on average"),
        (gains(champion_is_teacher=True), False, "no held-out frame shows a moving object"),
        (gains(-0.3, -0.3, has_champion=False), True, "no champion yet"),
        (gains(has_champion=False, degenerate=1.0), False, "100% of its masks are empty or full"),
        (students((0, 0.1), (0, 0.1)), True, "better than the bundled model: IoU with teacher masks averaged with"),
        (students((0, 0.1), (0, 0.1), held_out=False), True, "no measurable difference"),
        (students((0.1, 0.3), (0.1, -0.03)), False, "detection quality falls by 3.0 points on the camera 1"),
        (students(*[(0, 0)] * 5, is_stand_in=True), False, "no measurable difference"),
        (students(*[(0, 0.1)] * 5, is_stand_in=True), True, "better than the bundled model"),
    ],
)
def test_decisions_and_their_replay(evidence, promote, reason):
    decision = decide(evidence, RULE)
    assert decision.promote is promote
    assert reason in decision.reason
    fields = {"key": "", "kind": "gate", "model": "", "challenger": "", "champion": None, "reason": ""}
    stored = DecisionRecord(**fields, promoted=promote, evidence=evidence, rule=RULE).stored()
    assert stored["format"] == 6
    assert DecisionRecord.model_validate(stored).replayed() == decision
