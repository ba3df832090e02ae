"""The rules that replay the record formats 1 to 5, branch by branch."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

import pytest

from tasks.promotion.evidence import BenchmarkScores, Evidence, GateRule, MaskMeasures, MeasuredClip
from tasks.promotion.record import DecisionRecord
from tasks.promotion.upgrade import confidence_in
from tasks.promotion.upgrade import former_decision as decide

RULE = GateRule(confidence=0.7, min_gain=0.005)


def made(agreement: float, *, empty: float = 0.0, full: float = 0.0) -> MaskMeasures:
    return MaskMeasures(agreement=agreement, empty=empty, full=full)


def clips(challenger: Sequence[float], champion: Sequence[float] | None = None) -> tuple[MeasuredClip, ...]:
    """Clips on which the models have these scores, and a rectangle in the centre 0.1."""
    others = [None] * len(challenger) if champion is None else [made(score) for score in champion]
    return tuple(
        MeasuredClip(clip=str(number), challenger=made(score), champion=other, rectangle=made(0.1))
        for number, (score, other) in enumerate(zip(challenger, others, strict=True))
    )


def compared(challenger: Sequence[float], champion: Sequence[float]) -> Evidence:
    return Evidence(has_champion=True, clips=clips(challenger, champion))


@pytest.mark.parametrize(
    ("evidence", "promote", "reason"),
    [
        (Evidence(has_champion=False, clips=()), True, "no champion yet"),
        (Evidence(has_champion=False, clips=(), degenerate=0.9), True, "no champion yet"),  # empty masks may be right
        (
            Evidence(has_champion=False, clips=(), degenerate=1.0),
            False,
            "100% of its masks are empty or full; if its masks",
        ),
        (Evidence(has_champion=False, clips=clips([0.2])), True, "no champion yet"),
        (Evidence(has_champion=False, clips=clips([0.05, 0.1])), False, "no better than a centred rectangle"),
        (
            compared([0.6] * 5, [0.5] * 5),
            True,
            "0.600 is better than the champion's 0.500 on 5 held-out clips: it leads in 100%",
        ),
        (compared([0.5] * 5, [0.6] * 5), False, "not significantly better"),
        (compared([0.5] * 9, [0.5] * 9), False, "0% of bootstrap samples"),  # a tie keeps the champion
        (compared([0.9] * 4, [0.2] * 4), False, "4 held-out clips are too few"),
        (replace(compared([0.6] * 5, [0.5] * 5), held_out=False), False, "0 held-out clips are too few"),
        (compared([], []), False, "0 held-out clips"),
        # One clip that is much better does not outweigh many that are a little worse.
        (compared([0.9, *[0.45] * 7], [0.2, *[0.5] * 7]), False, "not significantly better"),
    ],
)
def test_only_a_significantly_better_challenger_is_promoted(evidence: Evidence, promote: bool, reason: str) -> None:
    decision = decide(evidence, RULE)
    assert decision.promote is promote
    assert reason in decision.reason


def test_a_collapsed_model_never_passes() -> None:
    """Not as the first model, and not by its benchmark or its score."""
    collapsed = tuple(replace(clip, challenger=made(0.9, empty=0.4, full=0.2)) for clip in clips([0.9] * 6, [0.2] * 6))
    labelled = BenchmarkScores(name="davis16", challenger={"dog": 0.9}, champion={"dog": 0.1})
    for evidence in (
        Evidence(has_champion=False, clips=collapsed),
        Evidence(has_champion=True, clips=collapsed),
        Evidence(has_champion=True, clips=collapsed, benchmark=labelled),
    ):
        decision = decide(evidence, RULE)
        assert not decision.promote
        assert "60% of its masks are empty or full" in decision.reason


@pytest.mark.parametrize(("better", "promote"), [(0.05, True), (-0.05, False)])
def test_a_benchmark_decides_where_there_is_one(better: float, promote: bool) -> None:
    champion = {str(sequence): 0.5 + sequence / 100 for sequence in range(6)}
    challenger = {name: j + better for name, j in champion.items()}
    labelled = BenchmarkScores(name="davis16", challenger=challenger, champion=champion)
    evidence = replace(
        compared([0.4] * 6, [0.4 + better] * 6), benchmark=labelled
    )  # the label-free number says otherwise
    decision = decide(evidence, RULE)
    assert decision.promote is promote
    assert "J on davis16" in decision.reason


def test_confidence_is_that_of_the_bootstrap() -> None:
    """Of n draws from n differences of which one is +n and the others -1, the mean is above 0 if any is the first."""
    count = 6
    expected = 1 - (1 - 1 / count) ** count
    assert confidence_in([count, *[-1.0] * (count - 1)], 20_000) == pytest.approx(expected, abs=0.01)
    assert confidence_in([1.0] * 5, 100) == 1
    assert confidence_in([0.0] * 5, 100) == 0


def test_a_decision_is_replayed_from_its_record() -> None:
    evidence = compared([0.6, 0.7, 0.2, 0.5, 0.8, 0.4], [0.5, 0.6, 0.3, 0.4, 0.7, 0.5])
    decision = decide(evidence, RULE)
    record = DecisionRecord(
        format=1,
        key="models:/gwm/2",
        kind="gate",
        model="gwm",
        challenger="models:/gwm/2",
        champion="models:/gwm/1",
        promoted=decision.promote,
        reason=decision.reason,
        evidence=evidence,
        rule=RULE,
    )
    read = DecisionRecord.model_validate_json(record.model_dump_json())
    assert read.replayed() == decision
    assert read == record


@pytest.mark.parametrize(("agreement", "promote"), [(0.87, True), (0.81, False)])
def test_a_student_replaces_the_pipeline_of_its_teacher_at_parity(agreement: float, promote: bool) -> None:
    evidence = replace(compared([agreement] * 6, [0.98] * 6), reference="teacher", champion_is_teacher=True)
    assert decide(evidence, RULE).promote == promote
    assert "the teacher's parity level 0.840" in decide(evidence, RULE).reason


def students(*gains: tuple[float, float], **fields: bool) -> Evidence:
    """One camera for each pair of gains in pixels and in instances."""
    own = (replace(made(0.8 + pixels), instances=0.5 + instances) for pixels, instances in gains)
    others = {"champion": replace(made(0.8), instances=0.5), "rectangle": made(0.1)}
    measured = tuple(MeasuredClip(clip=str(n), camera=str(n), challenger=each, **others) for n, each in enumerate(own))
    return Evidence(has_champion=True, clips=measured, reference="teacher", **{"champion_is_bundled": True, **fields})


@pytest.mark.parametrize(
    ("evidence", "promote", "reason"),
    [
        (students((-0.01, 0.1)), True, "detection quality 0.600 against the bundled model's 0.500, on 1 held-out"),
        (students((0, 0.1), held_out=False), False, "0.800, on 1 training window"),
        (students((0.002, 0.002)), False, "0.802 against"),
        (students((0.1, 0.3), (0.1, -0.03)), False, "0.470 is worse than the bundled model's 0.500 on the camera 1"),
        (students((-0.03, 0.3)), False, "IoU with teacher masks 0.770 is worse"),
        (students(*[(0, 0.1)] * 5, champion_is_bundled=False), True, "averaged with detection quality 0.700 is better"),
        (students((0, 0.1), champion_is_bundled=False), False, "too few to compare"),
    ],
)
def test_a_student_must_gain_and_lose_on_no_camera(evidence: Evidence, promote: bool, reason: str) -> None:
    fields = {"key": "", "kind": "gate", "model": "", "challenger": "", "champion": None, "reason": ""}
    record = DecisionRecord(**fields, format=5, promoted=promote, evidence=evidence, rule=RULE)
    decision = DecisionRecord.model_validate(record.stored()).replayed()
    assert (decision.promote, record.stored()["format"]) == (promote, 5)
    assert reason in decision.reason
