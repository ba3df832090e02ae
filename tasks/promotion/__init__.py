"""The promotion gate: whether a newly trained model (the challenger) replaces the one in use (the champion).

::

    judge_training     compare a new model with its baseline on held-out footage, and write its page
    decide             Evidence, GateRule -> Decision: a pure function
    apply_gate         decide, record the decision in MLflow, and move the aliases, exactly once
    read_decisions     the history of decisions, with reasons
    promote, roll_back manual decisions
    delete_rejected_versions     delete old rejected versions
"""

from tasks.promotion.evidence import Evidence, MaskMeasures

__all__ = ["Evidence", "MaskMeasures"]
