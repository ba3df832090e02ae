"""The progress and the outcome of an ingest."""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Callable
from dataclasses import asdict
from datetime import timedelta
from typing import TYPE_CHECKING, Any

from prefect import task

from pipelines.runtime.progress import log_step, publish_table
from pipelines.runtime.retries import retried
from tasks.dataset.kept import kept_sentence
from tasks.footage.libraries import SKIP_REASONS
from tasks.ingest.outcome import IngestSummary, VideoOutcome

if TYPE_CHECKING:
    from tasks.promotion.drift import DriftReport

MAX_ROWS = 500
"""A table lists at most this many videos, rejected ones first."""


@task(**retried(2, 10))
def report_ingest(outcome: IngestSummary, dataset: str) -> dict[str, Any]:
    """Publish and return the summary, with how much of its footage the dataset holds."""
    summary = describe_ingest(outcome) | {"kept": kept_sentence(dataset)}
    publish_ingest(summary, dataset)
    return summary


def describe_ingest(summary: IngestSummary) -> dict[str, Any]:
    """Return the summary as plain values."""
    outcomes = summary.videos
    by_reason = Counter((outcome.status, outcome.explanation.partition(":")[0]) for outcome in outcomes)
    first = sorted(outcomes, key=lambda outcome: outcome.status != "rejected")[:MAX_ROWS]
    shown = ("source", "status", "explanation", "clip", "num_frames")
    return {
        "version": summary.version,
        "num_ingested": summary.num("ingested"),
        "num_skipped": summary.num("skipped"),
        "num_rejected": summary.num("rejected"),
        "num_renamed": summary.num("renamed"),
        "num_removed": summary.num("removed"),
        "num_frames": sum(outcome.num_frames for outcome in outcomes),
        "num_near_duplicates": sum(outcome.num_near_duplicates for outcome in outcomes),
        "ignored_files": dict(summary.ignored_files),
        "reasons": [
            {"status": status, "reason": reason, "videos": number} for (status, reason), number in by_reason.items()
        ],
        "videos": [{key: asdict(outcome)[key] for key in shown} for outcome in first],
    }


def publish_ingest(summary: dict[str, Any], dataset: str) -> None:
    """Log the outcome, and attach it to the flow run as two tables."""
    counts = [f"{kind} {summary[f'num_{kind}']}" for kind in ("ingested", "rejected", "skipped")]
    counts += [f"{kind} {summary[f'num_{kind}']}" for kind in ("renamed", "removed") if summary[f"num_{kind}"]]
    counts += [f"left out {kind} ({n})" for kind, n in summary["ignored_files"].items() if kind in SKIP_REASONS]
    version = "is empty" if summary["version"] is None else f"is at version {summary['version']}"
    publish_table(summary["videos"], key="ingest-videos", description="Outcome of each video")
    publish_table(summary["reasons"], key="ingest-reasons", description="Videos by outcome")
    log_step(f"{', '.join(counts)}; {dataset} {version}")
    if kept := summary.get("kept"):
        log_step(kept)


def publish_drift(report: DriftReport) -> dict[str, Any]:
    """Attach a table of the measures to the flow run, and return the finding as plain values."""
    found = {
        "has_drifted": report.has_drifted,
        "sentence": report.sentence,
        "champion": report.champion,
        "page": report.page,
    }
    measures = [
        {"measure": compared.measure, "changed": compared.has_drifted, "finding": compared.sentence}
        for compared in report.comparisons
    ]
    publish_table(measures, key="drift", description=f"New footage: {report.sentence}. Plots: {report.page}")
    return found


class IngestRates:
    """Measures the speed of an ingest."""

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock = clock
        self._started = clock()
        self._num_frames = self._num_bytes = self._num_rejected = self._num_done = 0

    def add(self, outcome: VideoOutcome) -> int:
        """Count a finished video; return the number of finished videos."""
        self._num_done += 1
        self._num_frames += outcome.num_frames
        self._num_bytes += outcome.num_bytes
        self._num_rejected += outcome.status == "rejected"
        return self._num_done

    def line(self, num_total: int) -> str:
        """Return a line with frames and megabytes per second, the number of rejections, and the time left."""
        seconds = max(self._clock() - self._started, 1e-9)
        left = timedelta(seconds=round(seconds / max(self._num_done, 1) * (num_total - self._num_done)))
        return (
            f"{self._num_frames / seconds:.1f} frames/s, {self._num_bytes / seconds / 1e6:.1f} MB/s, "
            f"{self._num_rejected} rejected, {left} left"
        )
