"""The rows that ``gwm rejected`` prints."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from typing import Any

from tasks.base.errors import DatasetError, is_retried, parse_reasons
from tasks.base.options import IngestPolicy
from tasks.dataset.catalog import dataset_exists
from tasks.dataset.rejections import RecordedRejection, read_rejected


def describe_rejected(uri: str, reasons: Sequence[str] = ()) -> list[dict[str, Any]]:
    """Return one row for each rejection of a dataset, newest first.

    The column ``next_ingest`` says whether an ingest with default options will retry the footage or skip it.

    Args:
        uri: The dataset.
        reasons: Return only rejections with these reasons; all if empty.

    Raises:
        InputError: For an unknown reason.
        DatasetError: If the dataset does not exist.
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
            "next_ingest": "tries again" if _will_retry(rejection) else "leaves it out",
            "attempts": rejection.attempts,
            "first_seen": rejection.first_seen.isoformat(timespec="seconds"),
            "last_seen": rejection.last_seen.isoformat(timespec="seconds"),
            "detail": rejection.detail,
        }
        for rejection in recorded
        if rejection.reason in wanted
    ]


def _will_retry(rejection: RecordedRejection) -> bool:
    return rejection.is_obsolete or is_retried(rejection.reason, rejection.attempts, IngestPolicy().max_attempts)


def count_reasons(rows: Sequence[dict[str, Any]]) -> str:
    """Return the number of rows per reason as text, the most frequent first."""
    return ", ".join(f"{number} {reason}" for reason, number in Counter(row["reason"] for row in rows).most_common())
