"""The promotion gate: whether a newly trained model (the challenger) replaces the one in use (the champion).

::

    judge_training     compare a new model with its baseline on held-out footage, and write its page
    decide             Evidence, GateRule -> Decision: a pure function
    apply_gate         decide, record the decision in MLflow, and move the aliases, exactly once
    read_decisions     the history of decisions, with reasons
    promote, roll_back manual decisions
    delete_rejected_versions     delete old rejected versions
"""

from typing import TYPE_CHECKING

from tasks.lazy import lazy_exports
from tasks.promotion._decide import decide, paired_difference
from tasks.promotion._evidence import BenchmarkScores, Decision, Evidence, GateRule, MaskMeasures, MeasuredClip
from tasks.promotion._ledger import (
    REJECTED_KEPT,
    apply_decision,
    apply_gate,
    can_register_baseline,
    delete_rejected_versions,
    last_judged_version,
    new_share,
    promote,
    promote_if_first,
    read_decisions,
    roll_back,
    runner_up,
    trained_state,
)
from tasks.promotion._record import DecisionRecord

if TYPE_CHECKING:
    from tasks.promotion._compare import windows_to_measure
    from tasks.promotion._verdict import Verdict, judge_training, read_verdict

__all__ = [
    "REJECTED_KEPT",
    "BenchmarkScores",
    "Decision",
    "DecisionRecord",
    "Evidence",
    "GateRule",
    "MaskMeasures",
    "MeasuredClip",
    "Verdict",
    "apply_decision",
    "apply_gate",
    "can_register_baseline",
    "decide",
    "delete_rejected_versions",
    "judge_training",
    "last_judged_version",
    "new_share",
    "paired_difference",
    "promote",
    "promote_if_first",
    "read_decisions",
    "read_verdict",
    "roll_back",
    "runner_up",
    "trained_state",
    "windows_to_measure",
]

if not TYPE_CHECKING:
    __getattr__ = lazy_exports(__name__, __all__, "._compare", "._verdict")
