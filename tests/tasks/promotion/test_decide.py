"""The promotion rule, against SciPy's t-test and branch by branch."""

from dataclasses import replace

import numpy as np
import pytest
from scipy.stats import t, ttest_1samp

from model.metrics.detection import BoxCounts
from tasks.promotion.decide import decide, is_clear, paired_difference, prefers_detector
from tasks.promotion.evidence import BenchmarkScores, GateRule, LabelScores
from tasks.promotion.record import DecisionRecord
from tests.tasks.promotion.test_former_rule import compared, students

RULE = GateRule()
RULE_6 = GateRule(min_veto_clips=1, prior_weight=0, large_gain=np.inf)


def gains(*values, **fields):
    return replace(compared([0.5 + each for each in values], [0.5] * len(values)), reference="quality", **fields)


def test_the_interval_is_that_of_the_t_test():
    values = [0.03, -0.01, 0.02, 0.05, 0.0, 0.04]
    assert paired_difference(values, RULE_6).interval == pytest.approx(ttest_1samp(values, 0).confidence_interval(0.9))
    assert paired_difference([0.1], RULE).interval == pytest.approx(t.interval(0.9, 2, loc=0.1, scale=0.02))


@pytest.mark.parametrize("num_clips", [2, 5, 30])
def test_an_equal_challenger_is_rarely_said_to_be_better(num_clips):
    def rate(spread, rule):
        trials = np.random.default_rng(0).normal(0, spread, (1000, num_clips)).tolist()
        return np.mean([paired_difference(each, rule).outcome == "better" for each in trials])

    assert 0.03 < rate(0.05, RULE_6) < 0.07
    assert rate(0.01, RULE) < 0.03
    assert rate(0.05, RULE) < 0.12  # the price of the prior where recordings differ far more than it assumes


def test_a_detector_must_be_ahead_of_the_head_only_on_few_clips():
    assert prefers_detector(gains(0.0, 0.0, 0.0, 0.0, 0.0), RULE)
    assert not prefers_detector(gains(0.0, 0.0, 0.0, 0.0), RULE)
    assert prefers_detector(gains(0.05, 0.0, 0.03, 0.0), RULE)
    assert not prefers_detector(gains(0.3, 0.3, 0.3, -0.3), RULE)


def of_kinds(new, earlier, cameras=(), recording=None):
    kinds = ["new footage"] * len(new) + ["earlier footage"] * len(earlier) + ["new cameras"] * len(cameras)
    evidence = gains(*new, *earlier, *cameras)
    clips = (replace(clip, footage=kind, recording=recording) for clip, kind in zip(evidence.clips, kinds, strict=True))
    return replace(evidence, clips=tuple(clips))


def of_one_camera(evidence):
    return replace(evidence, clips=(evidence.clips[0], *(replace(clip, camera="1") for clip in evidence.clips[1:])))


def test_decisions_of_format_6_keep_their_rule():
    fields = {"key": "", "kind": "gate", "model": "", "challenger": "", "champion": None, "reason": "", "format": 6}
    earlier_rule = {"confidence": 0.95, "max_camera_loss": 0.02, "min_gain": 0.005}
    for evidence, reason in (
        (gains(*[0.1] * 5), "+10.00 points (90% interval +10.00 to +10.00) on held-out frames of 5 clips"),
        (students((0.1, 0.3), (0.1, -0.03)), "but detection quality falls by 3.0 points on the camera 1, over 2"),
    ):
        record = DecisionRecord(**fields, promoted=False, evidence=evidence, rule=earlier_rule)
        assert record.replayed().reason.endswith(reason)


def with_objects(evidence, gain):
    def counted(clip):
        own = replace(clip.challenger, objects=0.5 + gain)
        return replace(clip, challenger=own, champion=replace(clip.champion, objects=0.5))

    return replace(evidence, clips=tuple(map(counted, evidence.clips)))


def with_errors(evidence, **measures):
    """Give each clip two objects per frame, of which the baseline finds all, and the challenger these measures."""

    def counted(clip):
        own = replace(clip.challenger, **{"recall": 1.0, **measures})
        return replace(clip, challenger=own, champion=replace(clip.champion, recall=1.0), num_objects=2)

    return replace(evidence, clips=tuple(map(counted, evidence.clips)))


def test_a_large_gain_on_one_recording_counts_from_format_10_on():
    evidence = gains(0.4, 0, 0, 0, 0.01)
    records = (DecisionRecord(**RECORD, format=each, promoted=True, evidence=evidence, rule=RULE) for each in (9, 10))
    assert [each.replayed().promote for each in records] == [False, True]


def test_a_comparison_stops_early_only_if_further_clips_would_hardly_change_it():
    assert is_clear(gains(*[0.1] * 8), RULE)
    assert is_clear(gains(*[-0.1] * 8), RULE)
    assert not is_clear(gains(*[0.1] * 8), RULE, has_every_camera=False)
    assert not is_clear(of_kinds([0.3] * 4, [0.05, -0.05, 0.05, -0.05]), RULE)  # the earlier footage may be worse
    trials = np.random.default_rng(0).normal(0, 0.05, (300, 32)).tolist()
    assert np.mean([any(is_clear(gains(*each[:count]), RULE) for count in (8, 16, 32)) for each in trials]) < 0.05


LABELLED = BenchmarkScores(name="davis16", challenger=dict.fromkeys("abcde", 0.8), champion=dict.fromkeys("abcde", 0.7))


RECORD = {"key": "", "kind": "gate", "model": "", "challenger": "", "champion": None, "reason": ""}
FIRST = {"champion_is_teacher": True}


def on_camera(evidence, count, **fields):
    """Give the last clips one camera or recording."""
    clips = evidence.clips
    return replace(evidence, clips=(*clips[:-count], *(replace(clip, **fields) for clip in clips[-count:])))


@pytest.mark.parametrize(
    ("evidence", "promote", "reason"),
    [
        (gains(*[0.1] * 5), True, "better than the champion: mask quality +10.00 points (90% interval +9.00 to"),
        (gains(*[-0.015] * 5), False, "worse than the champion"),
        (of_kinds([0.3] * 2, [0] * 8), True, "2 clips of new footage, and +0.00 points"),
        (of_kinds([0] * 5, [0.1] * 5), False, "no measurable difference"),
        (of_kinds([0.3] * 5, [-0.03]), False, "falls by 3.0 points on the earlier footage"),
        (of_kinds([0.1] * 6, [0.1] * 5 + [-0.55]), False, "falls by 55.0 points on the recording of 11"),
        (gains(*[0.2] * 30, -0.26), False, "falls by 26.0 points on the recording of 30"),
        (gains(*[0.2] * 30, -0.1), True, "better than the champion"),
        (on_camera(gains(*[0.2] * 20, *[-0.04] * 3), 3, camera="gate"), False, "4.0 points on the camera gate"),
        (on_camera(gains(*[0.2] * 20, *[-0.04] * 3), 3, recording="a"), False, "4.0 points on the recording of 20"),
        (on_camera(gains(*[0.2] * 20, 0.1, -0.2, 0), 3, camera="gate"), True, "better than the champion"),
        (with_objects(gains(*[-0.05] * 5), 0.25), False, "mask quality falls by 5.0 points on average"),
        (with_objects(gains(*[0.25] * 5), -0.05), False, "object F1 falls by 5.0 points on average"),
        (with_objects(gains(*[-0.01] * 5), 0.25), True, "object F1 and mask quality +12.00"),
        (with_errors(gains(*[0.2] * 5), recall=0.85), False, "15 more missed objects per 100 objects, over 10"),
        (with_errors(gains(*[0.2] * 5), split_per_frame=0.8), False, "40 more split objects per 100"),
        (with_errors(gains(*[0.2] * 5), clutter_per_frame=0.4), False, "20 more false boxes per 100"),
        (with_errors(gains(*[0.2] * 5), recall=0.95, split_per_frame=0.4, clutter_per_frame=0.2), True, "better"),
        (gains(0.6, -0.1, -0.1, 0, 0), False, "not ruled out"),
        (gains(*[0.1] * 4), False, "too few to compare"),
        (gains(*[-0.1] * 5, benchmark=LABELLED, held_out=False), True, "J on davis16 +10.00"),
        (
            gains(0, benchmark=replace(LABELLED, champion={**dict.fromkeys("abcd", 0.1), "e": 1.1})),
            False,
            "J falls by 30.0 points on the sequence e",
        ),
        (gains(-0.019, **FIRST), False, "behind by 1.9 points"),
        (gains(0.01, **FIRST), False, "a loss of 3 points is not ruled out"),
        (gains(0.1, **FIRST), True, "better than the default pipeline"),
        (gains(0.15, -0.15, 0.1, -0.1, **FIRST), False, "a loss of 3 points is not ruled out"),
        (gains(0.01, 0, -0.01, 0, **FIRST), True, "a first model only has to be no worse"),
        (gains(0.4, 0, -0.01, 0, **FIRST), True, "a first model only has to be no worse"),
        (gains(*[0] * 9, held_out=False, **FIRST), False, "only a clear gain counts"),
        (gains(**FIRST), False, "no held-out frame shows a moving object"),
        (gains(-0.3, -0.3, has_champion=False, **FIRST), False, "worse than the default pipeline"),
        (gains(0.3, 0.3, has_champion=False, **FIRST), True, "better than the default pipeline"),
        (gains(has_champion=False, degenerate=1.0), False, "100% of its masks are empty or full"),
        (gains(*[0.001] * 5, is_faster=True), True, "at equal accuracy, the faster model wins"),
        (gains(-0.1, 0.1, 0, 0, 0, is_faster=True), False, "not ruled out"),
        (gains(0, 0, 0, purpose="cameras", is_streamed=True), True, "from the cameras' model on streams"),
        (gains(0.1, 0.1, 0.1, -0.3, purpose="cameras"), False, "falls by 30.0 points"),
        (gains(0.01, purpose="upgrade", **FIRST), False, "no measurable difference"),
        (gains(purpose="upgrade", **FIRST), False, "no held-out frame"),
        (gains(-0.1, -0.05, purpose="upgrade", **FIRST), True, "falls by 7.5 points on average"),
    ],
)
def test_decisions_and_their_replay(evidence, promote, reason):
    decision = decide(evidence, RULE)
    assert decision.promote is promote
    assert reason in decision.reason
    stored = DecisionRecord(**RECORD, promoted=promote, evidence=evidence, rule=RULE).stored()
    assert stored["format"] == 11
    assert DecisionRecord.model_validate(stored).replayed() == decision


@pytest.mark.parametrize(
    ("evidence", "promote", "reason"),
    [
        (gains(*[0.1] * 5), True, "better than the champion: mask quality +10.00 points (90% interval +9.00 to"),
        (gains(*[-0.015] * 5), False, "worse than the champion"),
        (of_kinds([0.3] * 2, [0] * 8), True, "2 clips of new footage, and +0.00 points"),
        (of_kinds([0] * 6, [0] * 6, [0.3, 0.2]), True, "2 clips of new cameras"),
        (of_kinds([0] * 5, [0.1] * 5), False, "no measurable difference"),
        (of_kinds([], [0.1] * 5), True, "better than the champion"),
        (of_kinds([0.3] * 5, [-0.015] * 5), False, "worse than the champion"),
        (of_kinds([0.3] * 5, [-0.03]), False, "falls by 3.0 points on the earlier footage"),
        (of_kinds([0.03] * 10, [], recording="one"), False, "10 clips in 1 recording"),
        (students(*[(0.08, 0)] * 7, (-0.021, 0), champion_is_bundled=False), True, "better than the champion"),
        (gains(*[0.001] * 20), False, "no measurable difference from the champion"),
        (gains(0.4, *[-0.02] * 7), False, "no measurable difference"),
        (gains(*[0.1] * 4), False, "too few to compare"),
        (gains(*[0.1] * 5, held_out=False), False, "too few to compare"),
        (gains(*[-0.1] * 5, benchmark=LABELLED, held_out=False), True, "J on davis16 +10.00"),
        (gains(*[-0.45] * 5, benchmark=LABELLED), False, "no better than a centred rectangle"),
        (gains(0.01, -0.01, champion_is_teacher=True), True, "no measurable difference from the default pipeline"),
        (gains(0.03, champion_is_teacher=True), True, "no measurable difference"),
        (gains(*[-0.015] * 5, champion_is_teacher=True), False, "worse than the default pipeline"),
        (gains(-0.3, 0.05, champion_is_teacher=True), False, "falls by 12.5 points on average"),
        (gains(champion_is_teacher=True), False, "no held-out frame shows a moving object"),
        (gains(-0.3, -0.3, has_champion=False), True, "no champion yet"),
        (gains(has_champion=False, degenerate=1.0), False, "100% of its masks are empty or full"),
        (with_objects(gains(*[-0.05] * 5), 0.25), True, "object F1 and mask quality +10.00"),
        (with_objects(gains(*[0.02] * 5), -0.1), False, "worse than the champion"),
        (gains(*[0.001] * 5, is_faster=True), True, "at equal accuracy, the faster model wins"),
        (gains(-0.1, 0.06, 0, 0, 0, is_faster=True), False, "no measurable difference"),
        (gains(*[-0.015] * 5, is_faster=True), False, "worse than the champion"),
        (gains(-0.3, *[0.03] * 4, is_faster=True), False, "falls by 3.6 points on average"),
        (students((0, 0.1), (0, 0.1)), True, "better than the bundled model: IoU with teacher masks averaged with"),
        (students((0, 0.1), (0, 0.1), held_out=False), True, "no measurable difference"),
        (of_one_camera(students((0.1, 0.3), *[(0.1, -0.03)] * 3)), False, "falls by 3.0 points on the camera 1"),
        (students(*[(0, 0)] * 5, is_stand_in=True), False, "no measurable difference"),
        (students(*[(0, 0.1)] * 5, is_stand_in=True), True, "better than the bundled model"),
    ],
)
def test_decisions_of_format_8_keep_their_rule(evidence, promote, reason):
    decision = DecisionRecord(**RECORD, format=8, promoted=promote, evidence=evidence, rule=RULE).replayed()
    assert decision.promote is promote
    assert reason in decision.reason


@pytest.mark.parametrize(
    ("gain", "challenger_has_learned", "champion_has_learned", "promote"),
    [
        (9, True, False, True),
        (2, True, False, False),
        (-1, True, False, False),
        (0, True, True, True),
        (-1, True, True, False),
        (2, False, True, False),
        (9, False, False, True),
    ],
)
@pytest.mark.parametrize("held_out", [False, True])
def test_labels_decide(gain, challenger_has_learned, champion_has_learned, promote, held_out):
    labels = LabelScores(
        num_frames=2,
        challenger=BoxCounts(100, 100, (70 + gain,) * 3),
        champion=BoxCounts(100, 100, (70,) * 3),
        challenger_has_learned=challenger_has_learned,
        champion_has_learned=champion_has_learned,
    )
    evidence = replace(gains(), labels=labels, held_out=held_out)
    fields = {"key": "", "kind": "gate", "model": "", "challenger": "", "champion": None, "reason": ""}
    record = DecisionRecord(**fields, promoted=promote, evidence=evidence, rule=RULE)
    decision = DecisionRecord.model_validate_json(record.model_dump_json()).replayed()
    assert decision.promote == promote
    assert f"F1 {70 + gain}.0 against 70.0 on 2 labelled frames with 100 objects" in decision.reason
    assert ("include training frames" in decision.reason) != held_out


@pytest.mark.parametrize(
    ("num_objects", "held_out", "promote"), [(5, False, False), (5, True, True), (20, False, True)]
)
def test_a_few_objects_that_were_trained_on_prove_little(num_objects, held_out, promote):
    own, other = (BoxCounts(num_objects, num_objects, (n,) * 3) for n in (num_objects, 4 * num_objects // 5))
    learned = {"challenger_has_learned": True, "champion_has_learned": False}
    labels = LabelScores(num_frames=3, challenger=own, champion=other, **learned)
    decision = decide(replace(gains(), labels=labels, held_out=held_out), RULE)
    assert (decision.promote, "label more frames" in decision.reason) == (promote, not promote)


@pytest.mark.parametrize(("num_objects", "is_doubtful"), [(10, True), (100, False)])
def test_a_loss_on_a_few_objects_is_called_doubtful(num_objects, is_doubtful):
    own, other = (BoxCounts(num_objects, num_objects, (n,) * 3) for n in (9 * num_objects // 10, num_objects))
    learned = {"challenger_has_learned": True, "champion_has_learned": False}
    labels = LabelScores(num_frames=2, challenger=own, champion=other, **learned)
    decision = decide(replace(gains(), labels=labels, held_out=True), RULE)
    assert (decision.promote, "label more frames" in decision.reason) == (False, is_doubtful)
