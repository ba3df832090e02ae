"""Ingest footage into a dataset: discover it, plan each video, write its rows, commit them, and report.

A killed run leaves no partial data visible, and the next run does the remaining work.
"""

from tasks.ingest._cost import (
    Cost,
    Footage,
    Sample,
    choose_samples,
    estimate_cost,
    read_headers,
    size_notice,
    total_cost,
)
from tasks.ingest._ingest import prepare_ingest, run_ingest
from tasks.ingest._outcome import IngestSummary, VideoOutcome
from tasks.ingest._plan import IngestPlan, PlannedVideo, WantedVideo
from tasks.ingest._recipes import is_camera_sample, make_recipe
from tasks.ingest._report import over_budget, plan_lines, plan_totals
from tasks.ingest._rows import frame_rows
from tasks.ingest._worker import (
    IngestJob,
    IngestWorker,
    WorkDone,
    estimator_of,
    is_small_job,
    needs_of,
    rejection_of,
    splits_shots,
)

__all__ = [
    "Cost",
    "Footage",
    "IngestJob",
    "IngestPlan",
    "IngestSummary",
    "IngestWorker",
    "PlannedVideo",
    "Sample",
    "VideoOutcome",
    "WantedVideo",
    "WorkDone",
    "choose_samples",
    "estimate_cost",
    "estimator_of",
    "frame_rows",
    "is_camera_sample",
    "is_small_job",
    "make_recipe",
    "needs_of",
    "over_budget",
    "plan_lines",
    "plan_totals",
    "prepare_ingest",
    "read_headers",
    "rejection_of",
    "run_ingest",
    "size_notice",
    "splits_shots",
    "total_cost",
]
