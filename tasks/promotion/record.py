"""The stored record of a promotion decision, with everything needed to replay it."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Any, Final, Literal

from pydantic import BaseModel, ConfigDict, Field

from tasks.dataset.catalog import earlier_state
from tasks.dataset.snapshot import DatasetPin, DatasetSnapshot
from tasks.promotion.evidence import Decision, Evidence, GateRule
from tasks.promotion.upgrade import decide_as_of

DecisionKind = Literal["first model", "gate", "by hand", "rollback", "cameras", "upgrade", "kinds"]
"""What made the decision: the rule for a name's first model, the promotion gate, a user, another ``Purpose``, or
new kinds for the champion's objects."""

FORMAT: Final = 11


class DecisionRecord(BaseModel):
    """One promotion decision, as stored in MLflow.

    Attributes:
        key: Idempotency key; a decision is applied once.
        challenger: ``models:/NAME/VERSION`` of the candidate.
        champion: The champion before the decision; None for the first model.
        promoted: Whether the challenger became the champion. Of the kind ``cameras``, both refer to their model.
        release: The version that made a stored decision.
        dataset: The challenger's training dataset, at ``dataset_version``; None for manual decisions.
        dataset_content: ``DatasetPin.content``. It is stored as a tag of the run.
        used_labels: Whether the challenger was trained on that version's labels.
        evidence: The gate's inputs, judged by ``rule``; None for manual decisions.
    """

    model_config = ConfigDict(frozen=True, extra="forbid")

    format: Literal[1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11] = FORMAT
    key: str
    kind: DecisionKind
    model: str
    challenger: str
    champion: str | None
    promoted: bool
    reason: str
    time: datetime = Field(default_factory=lambda: datetime.now(UTC).replace(microsecond=0))
    dataset: str | None = None
    dataset_version: int | None = None
    dataset_content: str | None = Field(default=None, exclude=True)
    release: str | None = Field(default=None, exclude=True)
    used_labels: bool = False
    evidence: Evidence | None = None
    rule: GateRule | None = None

    def stored(self) -> dict[str, Any]:
        """Return the content of ``decision.json``."""
        return self.model_dump(mode="json")

    def footage_in(self, dataset: DatasetSnapshot) -> DatasetSnapshot | None:
        """Return the state of a dataset that the challenger was trained on; None if it saw other footage."""
        if self.dataset is None or self.dataset_version is None:
            return None
        pin = DatasetPin(uri=self.dataset, version=self.dataset_version, content=self.dataset_content)
        return earlier_state(dataset, pin, self.time)

    def replayed(self) -> Decision | None:
        """Apply the recorded rule to the recorded evidence again; None for manual decisions."""
        if self.evidence is None or self.rule is None:
            return None
        return decide_as_of(self.format, self.evidence, self.rule)
