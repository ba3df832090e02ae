"""Flow ``verify-dataset``: check every shard against the Delta log, and a sample of videos against their footage."""

from __future__ import annotations

from typing import Any

from prefect import flow, task

from pipelines.runtime.environment import load_settings
from pipelines.runtime.parameters import Natural
from pipelines.runtime.progress import Progress, publish_table
from pipelines.runtime.retries import retried
from tasks.base.errors import DatasetError
from tasks.base.text import plural
from tasks.dataset.catalog import open_dataset
from tasks.inspection.verify import VerifyReport, verify_dataset

PROBLEMS_IN_ERROR = 20  # the table of the flow run lists all


@flow(name="verify-dataset")
def verify_stored(
    dataset: str,
    version: Natural | None = None,
    sample: str = "1%",
    seed: int = 0,
    weights: str | None = None,
    fail: bool = True,
) -> VerifyReport:
    """Check the integrity of a dataset version.

    Args:
        dataset: Path or URI of the dataset.
        version: Dataset version; by default the newest.
        sample: Percentage or number of videos to rebuild from their footage and compare, such as 1% or 20.
        seed: Selects the sample.
        weights: Weights of the optical flow estimator, if the dataset was ingested with your own.
        fail: Fail the flow run if anything differs.
    """
    report = check(dataset, version, sample, seed, weights)
    publish_problems(report)
    if fail:
        require_sound(report)
    return report


@task(**retried(30))
def check(dataset: str, version: int | None, sample: str, seed: int, weights: str | None) -> VerifyReport:
    """Read all shards, and ingest the sample again in Ray actors."""
    snapshot = open_dataset(dataset, version)
    settings = load_settings()
    with Progress("verify", key="verify") as progress:
        return verify_dataset(snapshot, settings, sample=sample, seed=seed, weights=weights, on_progress=progress)


@task(**retried(2, 10))
def publish_problems(report: VerifyReport) -> None:
    """Attach a table of the differences to the flow run."""
    publish_table(problem_rows(report), key="verify-problems", description=verdict(report))


@task(**retried(2, 10))
def require_sound(report: VerifyReport) -> None:
    """Raise DatasetError that lists the differences, if there are any."""
    if not report.is_sound:
        problems = [f"{row['problem']} {row['place']}: {row['detail']}" for row in problem_rows(report)]
        raise DatasetError(f"{verdict(report)}: {'; '.join(problems[:PROBLEMS_IN_ERROR])}")


def problem_rows(report: VerifyReport) -> list[dict[str, Any]]:
    """Return a row for each difference, and for each sampled video whose footage is gone."""
    return [
        {"problem": problem.kind, "clip": problem.clip, "place": problem.place, "detail": problem.detail}
        for problem in (*report.problems, *report.not_compared)
    ]


def verdict(report: VerifyReport) -> str:
    """Return a sentence that says how much was checked and how much differs."""
    found = plural(len(report.problems), "problem") if report.problems else "nothing differs"
    if not report.is_sound and not report.problems:
        found = "the footage of all sampled videos is gone"
    if any(problem.kind in ("shard_missing", "shard_bytes") for problem in report.problems):
        found += " (gwm ingest with --keep-recipe rebuilds damaged frames, and gwm segment-dataset damaged masks)"
    compared = f"{report.num_compared} of {plural(report.num_sampled, 'sampled video')} rebuilt"
    if report.num_frames:
        compared += (
            f" ({plural(report.num_frames, 'frame')}, {plural(report.num_equal, 'image')} identical, "
            f"optical flow to within {report.max_flow_px:.4f} px)"
        )
    return f"{report.uri} version {report.version}: {found}; {plural(report.num_shards, 'shard')} read, {compared}"
