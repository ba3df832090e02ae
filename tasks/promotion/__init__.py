"""The promotion gate: whether a newly trained model (the challenger) replaces the one in use (the champion).

::

    gather_evidence    measure both models on the same footage, without labels
    judge_training     compare a new model with using none, and write its page
    measure_collapse   check the first model of a name for collapsed masks
    decide             Evidence, GateRule -> Decision: a pure function
    apply_decision     record a decision in MLflow and move the aliases, exactly once
    read_decisions     the history of decisions, with reasons
    promote, roll_back manual decisions
    delete_rejected_versions     delete old rejected versions
"""

from tasks.promotion._decide import BenchmarkScores, Decision, Evidence, GateRule, MaskMeasures, MeasuredClip, decide
from tasks.promotion._ledger import (
    REJECTED_KEPT,
    apply_decision,
    delete_rejected_versions,
    last_judged_version,
    promote,
    promote_if_first,
    read_decisions,
    roll_back,
)
from tasks.promotion._measures import gather_evidence, measure_collapse, new_share
from tasks.promotion._record import DecisionRecord
from tasks.promotion._verdict import Verdict, judge_training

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
    "decide",
    "delete_rejected_versions",
    "gather_evidence",
    "judge_training",
    "last_judged_version",
    "measure_collapse",
    "new_share",
    "promote",
    "promote_if_first",
    "read_decisions",
    "roll_back",
]
