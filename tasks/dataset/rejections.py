"""The table ``<dataset>/rejected``: footage that could not be ingested, with the reason and the number of attempts.

There is one row per source and content. ``tasks/base/errors.py`` lists all reasons.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any

import pyarrow as pa

from tasks.base.credentials import conceal, is_concealed, redact, reveal
from tasks.base.errors import Rejection, is_retried
from tasks.base.options import IngestPolicy
from tasks.dataset.tables import REJECTED_TABLE, merge_rows, read_table, table_exists, table_uri

SCHEMA = pa.schema(
    [
        ("video_id", pa.string()),
        ("recipe_hash", pa.string()),
        ("source", pa.string()),
        ("stage", pa.string()),
        ("reason", pa.string()),
        ("detail", pa.string()),
        ("attempts", pa.int32()),
        ("first_seen", pa.timestamp("us", "UTC")),
        ("last_seen", pa.timestamp("us", "UTC")),
    ]
)
_KEY = ("source", "video_id", "recipe_hash")
_SAME_FOOTAGE = " and ".join(f"(old.{name} is not distinct from new.{name})" for name in _KEY)
_LATEST = {name: f"new.{name}" for name in ("stage", "reason", "detail", "last_seen")}
_MAX_DETAIL_CHARACTERS = 2000


@dataclass(frozen=True, kw_only=True)
class RecordedRejection(Rejection):
    """A row of the table. Times are in UTC."""

    attempts: int
    first_seen: datetime
    last_seen: datetime

    @property
    def is_obsolete(self) -> bool:
        """Whether an earlier release rejected a video that may open now: a raw stream, or one whose size changes."""
        if self.reason == "not_video":  # the message lists the formats that the release could read
            return "; expected " in self.detail and " mp4, mov, " in self.detail and "H.264" not in self.detail
        return self.reason == "mixed_sizes" and " changes from " in self.detail and self.detail.endswith(" s")

    def is_tried_again(self, policy: IngestPolicy) -> bool:
        """Return whether an ingest with this policy retries the footage, automatically or on request."""
        is_automatic = is_retried(self.reason, self.attempts, policy.max_attempts)
        return is_automatic or self.is_obsolete or self.reason in policy.retry


def read_rejected(uri: str) -> tuple[RecordedRejection, ...]:
    """Return all rejections of a dataset, newest first."""
    rows = read_table(table_uri(uri, REJECTED_TABLE), SCHEMA).to_pylist()
    rejections = (RecordedRejection(**_concealed(row)) for row in rows)
    return tuple(sorted(rejections, key=lambda rejection: (rejection.last_seen, rejection.source), reverse=True))


def record_rejected(uri: str, rejections: Sequence[Rejection]) -> None:
    """Add rejections, or count another attempt of footage that was rejected before. Safe with concurrent writers."""
    if not rejections:
        return
    now = datetime.now(UTC)
    rows = {tuple(row[name] for name in _KEY): row for row in (_row(rejection, now) for rejection in rejections)}
    merge_rows(
        table_uri(uri, REJECTED_TABLE),
        pa.Table.from_pylist(list(rows.values()), schema=SCHEMA),
        _SAME_FOOTAGE,
        lambda merger: merger.when_matched_update(
            {**_LATEST, "attempts": "old.attempts + 1"}
        ).when_not_matched_insert_all(),
    )


def forget_rejected(uri: str, sources: Sequence[str], *, unread_only: bool = False) -> None:
    """Remove the rejections of sources that were ingested after all.

    With ``unread_only``, only rejections of footage that could not be read at all are removed.
    """
    table = table_uri(uri, REJECTED_TABLE)
    if sources and table_exists(table):
        spellings = {*sources, *map(reveal, sources)}
        rows = pa.Table.from_pylist([{"source": source} for source in sorted(spellings)], schema=SCHEMA)
        same = "old.source = new.source" + (" and old.video_id is null" if unread_only else "")
        merge_rows(table, rows, same, lambda merger: merger.when_matched_delete())


def _concealed(row: dict[str, Any]) -> dict[str, Any]:
    """Return a row without the secrets of its source, which earlier releases stored."""
    source = conceal(row["source"])
    return row | {"source": source, "detail": redact(row["detail"])} if is_concealed(source) else row


def _row(rejection: Rejection, now: datetime) -> dict[str, Any]:
    """Return the row of a first rejection.

    Parquet stores text only, so bytes of a file name that are not UTF-8 become escapes such as ``\\udcff``.
    """
    source, detail = (text.encode(errors="backslashreplace").decode() for text in (rejection.source, rejection.detail))
    texts = {"source": source, "detail": detail[:_MAX_DETAIL_CHARACTERS]}
    return vars(rejection) | texts | {"attempts": 1, "first_seen": now, "last_seen": now}
