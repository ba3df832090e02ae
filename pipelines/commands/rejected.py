"""The rows that ``gwm rejected`` prints."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from typing import Any

from tasks.dataset import dataset_exists
from tasks.dataset.rejections import RecordedRejection, read_rejected
from tasks.errors import DatasetError, is_tried_again, parse_reasons
from tasks.ingest_options import IngestPolicy


def describe_rejected(uri: str, reasons: Sequence[str] = ()) -> list[dict[str, Any]]:
    """Return a row per rejection of a dataset, newest first.

    ``next_ingest`` says whether the next one, with the usual options, tries the footage again or leaves it out.

    reasons: only rejections for these; all if empty. Raises InputError for an unknown reason, DatasetError if there is
    no dataset.
    """
    wanted = parse_reasons(reasons or ("all",))
    recorded = read_rejected(uri)
    if not recorded and not dataset_exists(uri):
        raise DatasetError(f"no dataset at {uri}: create it with gwm ingest")
    return [
        {
            "id": rejection.video_id,
            "source": rejection.source,
            "stage": rejection.stage,
            "reason": rejection.reason,
            "next_ingest": "tries again" if _is_tried_again(rejection) else "leaves it out",
            "attempts": rejection.attempts,
            "first_seen": rejection.first_seen.isoformat(timespec="seconds"),
            "last_seen": rejection.last_seen.isoformat(timespec="seconds"),
            "detail": rejection.detail,
        }
        for rejection in recorded
        if rejection.reason in wanted
    ]


def _is_tried_again(rejection: RecordedRejection) -> bool:
    return rejection.is_obsolete or is_tried_again(rejection.reason, rejection.attempts, IngestPolicy().max_attempts)


def count_reasons(rows: Sequence[dict[str, Any]]) -> str:
    """Return the number of rows per reason as text, the most frequent first."""
    return ", ".join(f"{number} {reason}" for reason, number in Counter(row["reason"] for row in rows).most_common())
