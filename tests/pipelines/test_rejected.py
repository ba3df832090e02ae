"""``gwm rejected`` says which footage the next ingest tries again."""

from __future__ import annotations

from pathlib import Path

from pipelines.commands.data import describe_rejected
from tasks.base.errors import Rejection, RejectionReason
from tasks.dataset.rejections import record_rejected


def test_final_rejections_and_others_are_told_apart(tmp_path: Path) -> None:
    attempts: dict[RejectionReason, int] = {"corrupt": 1, "unavailable": 4, "not_found": 1, "crashed": 2, "timeout": 3}
    for reason, number in attempts.items():
        for _ in range(number):
            record_rejected(str(tmp_path), [Rejection(source=reason, reason=reason, detail="", video_id=reason)])
    assert {row["source"]: row["next_ingest"] for row in describe_rejected(str(tmp_path))} == {
        "corrupt": "leaves it out",
        "unavailable": "tries again",
        "not_found": "tries again",
        "crashed": "tries again",
        "timeout": "leaves it out",  # after three attempts
    }
