"""The stored record of a promotion decision, with everything needed to replay it."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Any, Literal

from pydantic import BaseModel, ConfigDict, Field

from tasks.promotion._decide import Decision, Evidence, GateRule, decide

Kind = Literal["first model", "gate", "by hand", "rollback"]
"""What made the decision: the rule for a name's first model, the promotion gate, or a user."""


class DecisionRecord(BaseModel):
    """One promotion decision, as stored in MLflow.

    Attributes:
        key: Idempotency key; a decision is applied once.
        challenger: ``models:/NAME/VERSION`` of the candidate.
        champion: The champion before the decision; None for the first model.
        promoted: Whether the challenger became the champion.
        dataset: The challenger's training dataset, at ``dataset_version``; None for manual decisions.
        evidence: The gate's inputs, judged by ``rule``; None for manual decisions.
    """

    model_config = ConfigDict(frozen=True, extra="forbid")

    format: Literal[1, 2, 3, 4] = 1
    key: str
    kind: Kind
    model: str
    challenger: str
    champion: str | None
    promoted: bool
    reason: str
    time: datetime = Field(default_factory=lambda: datetime.now(UTC).replace(microsecond=0))
    dataset: str | None = None
    dataset_version: int | None = None
    evidence: Evidence | None = None
    rule: GateRule | None = None

    def stored(self) -> dict[str, Any]:
        """Return the content of ``decision.json``. It has the oldest format whose readers can replay it."""
        if self.evidence is not None and self.evidence.reference == "coherence":
            return {**self.model_dump(mode="json"), "format": 4}
        if self.evidence is not None and (self.evidence.reference == "fit" or self.evidence.is_against_no_model):
            return {**self.model_dump(mode="json"), "format": 3}
        if self.evidence is not None and self.evidence.reference == "teacher":
            return {**self.model_dump(mode="json"), "format": 2}
        added = {"evidence": {"reference", "champion_is_teacher"}, "rule": {"teacher_parity"}}
        return self.model_dump(mode="json", exclude=added)

    def replayed(self) -> Decision | None:
        """Apply the recorded rule to the recorded evidence again; None for manual decisions."""
        return None if self.evidence is None or self.rule is None else decide(self.evidence, self.rule)
