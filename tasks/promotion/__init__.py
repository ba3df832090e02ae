"""The promotion gate: whether a newly trained model (the challenger) replaces the one in use (the champion).

::

    gather_evidence    measure both models on the same footage, without labels
    glance             check the first model of a name for collapsed masks
    decide             Evidence, GateRule -> Decision: a pure function
    carry_out          record a decision in MLflow and move the aliases, exactly once
    read_decisions     the history of decisions, with reasons
    promote, roll_back manual decisions
    forget_refused     delete old rejected versions
"""

from tasks.promotion._decide import BenchmarkScores, Decision, Evidence, GateRule, MaskMeasures, MeasuredClip, decide
from tasks.promotion._ledger import (
    REFUSED_KEPT,
    carry_out,
    crown_first,
    forget_refused,
    promote,
    read_decisions,
    roll_back,
)
from tasks.promotion._measures import gather_evidence, glance
from tasks.promotion._newness import new_share
from tasks.promotion._record import DecisionRecord

__all__ = [
    "REFUSED_KEPT",
    "BenchmarkScores",
    "Decision",
    "DecisionRecord",
    "Evidence",
    "GateRule",
    "MaskMeasures",
    "MeasuredClip",
    "carry_out",
    "crown_first",
    "decide",
    "forget_refused",
    "gather_evidence",
    "glance",
    "new_share",
    "promote",
    "read_decisions",
    "roll_back",
]
