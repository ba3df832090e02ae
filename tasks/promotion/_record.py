"""The stored record of a promotion decision, with everything needed to replay it."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Any, Literal

from pydantic import BaseModel, ConfigDict, Field

from tasks.dataset import DatasetPin, DatasetSnapshot, earlier_state
from tasks.promotion._decide import Decision, Evidence, GateRule, decide

Kind = Literal["first model", "gate", "by hand", "rollback"]
"""What made the decision: the rule for a name's first model, the promotion gate, or a user."""

_FORMATS = {"motion": 1, "teacher": 2, "fit": 3, "coherence": 4}


class DecisionRecord(BaseModel):
    """One promotion decision, as stored in MLflow.

    Attributes:
        key: Idempotency key; a decision is applied once.
        challenger: ``models:/NAME/VERSION`` of the candidate.
        champion: The champion before the decision; None for the first model.
        promoted: Whether the challenger became the champion.
        dataset: The challenger's training dataset, at ``dataset_version``; None for manual decisions.
        dataset_content: ``DatasetPin.content``. It is stored as a tag, so that earlier releases can read the record.
        evidence: The gate's inputs, judged by ``rule``; None for manual decisions.
    """

    model_config = ConfigDict(frozen=True, extra="forbid")

    format: Literal[1, 2, 3, 4, 5] = 1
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
    dataset_content: str | None = Field(default=None, exclude=True)
    evidence: Evidence | None = None
    rule: GateRule | None = None

    def stored(self) -> dict[str, Any]:
        """Return the content of ``decision.json``. It has the oldest format whose readers can replay it."""
        number, evidence = 1, self.evidence
        if evidence is not None:
            number = 5 if evidence.is_by_camera else max(_FORMATS[evidence.reference], 3 * evidence.is_against_no_model)
        later: dict[str, dict[str, Any]] = {"evidence": {}, "rule": {}}
        if number < 5:
            clip = {"camera": True, **{side: {"instances"} for side in ("challenger", "rectangle", "champion")}}
            later["evidence"] |= {"champion_is_bundled": True, "clips": {"__all__": clip}}
            later["rule"] |= {"max_camera_loss": True, "min_gain": True}
        if number < 2:
            later["evidence"] |= {"reference": True, "champion_is_teacher": True}
            later["rule"] |= {"teacher_parity": True}
        return {**self.model_dump(mode="json", exclude=later), "format": number}

    def footage_in(self, dataset: DatasetSnapshot) -> DatasetSnapshot | None:
        """Return the state of a dataset that the challenger was trained on; None if it saw other footage."""
        if self.dataset is None or self.dataset_version is None:
            return None
        pin = DatasetPin(uri=self.dataset, version=self.dataset_version, content=self.dataset_content)
        return earlier_state(dataset, pin, self.time)

    def replayed(self) -> Decision | None:
        """Apply the recorded rule to the recorded evidence again; None for manual decisions."""
        return None if self.evidence is None or self.rule is None else decide(self.evidence, self.rule)
