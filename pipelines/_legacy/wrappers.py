"""Functions of ``pipelines`` whose successors take other arguments, or return another type."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from typing import Any

from prefect import task
from prefect.client.orchestration import SyncPrefectClient

from pipelines import evaluate
from pipelines._growth import growth_deferred
from pipelines._reports import ingest as reports
from pipelines.ingest import ingest_footage
from pipelines.runtime import retried, servers
from pipelines.runtime.deploy import create_pool
from tasks import evaluation as scoring
from tasks import ingest_options
from tasks.dataset import Recipe, list_versions
from tasks.dataset.describe import version_rows
from tasks.ingest import make_recipe
from tasks.ingest_options import IngestPolicy
from tasks.release import VERSION
from tasks.settings import Settings


@dataclass(frozen=True, kw_only=True)
class StackAddresses:
    """Where the local servers answer."""

    prefect_api: str
    mlflow: str | None

    @property
    def prefect_page(self) -> str:
        """The address of Prefect's user interface."""
        return self.prefect_api.removesuffix("/api")


def up(settings: Settings, **options: Any) -> StackAddresses:
    """Start the servers that are not running; ``options`` are those of ``pipelines.runtime.servers.up``."""
    prefect_api, mlflow = servers.up(settings, **options)
    return StackAddresses(prefect_api=prefect_api, mlflow=mlflow)


def make_queues(api: str) -> None:
    """Create the work queues that run one flow at a time; existing queues are left unchanged."""
    with SyncPrefectClient(api) as client:
        create_pool(client)


def describe_versions(uri: str) -> list[dict[str, Any]]:
    """Return a row for each version of a dataset, oldest first."""
    return list(version_rows(list_versions(uri)))


def project_version() -> str:
    """Return the version that ``gwm --version`` prints."""
    return VERSION


@task(**retried(2, 10))
def score_objects(
    folder: str | None,
    reference: str,
    benchmark: str,
    root: str,
    sequences: list[str] | None,
    json_file: str | None,
    report: str | None,
    crf: str | None = None,
    quick: bool = False,
    resting: bool = False,
    sam2: bool = False,
) -> dict[str, Any]:
    """Score a model on a benchmark of objects."""
    flags = {"crf": crf, "quick": quick, "resting": resting, "sam2": sam2}
    return evaluate.score_objects(folder, reference, benchmark, root, sequences, json_file, report, **flags)


def write_scores(evaluation: scoring.Evaluation, json_file: str | None, report: str | None) -> str | None:
    """Write the scores and their page where they are wanted, and return the page's URI."""
    return scoring.write_scores(evaluation.report.document(), evaluation.to_html, json_file, report)["page"]


@dataclass(frozen=True, kw_only=True)
class RecipeRequest(ingest_options.RecipeRequest):
    """``kept_from`` names a dataset whose recipe is used instead, if it has one."""

    kept_from: str | None = None


@task(**retried(2, 10))
def choose_recipe(request: RecipeRequest) -> Recipe:
    """Return the recipe that a request stands for."""
    return make_recipe(replace(request, keep_recipe=request.kept_from is not None), request.kept_from)


def make_policy(prune: bool, retry: list[str] | None, max_attempts: int, max_rejected: float | None) -> IngestPolicy:
    """Return what is done about footage that was rejected or is gone."""
    return IngestPolicy(prune=prune, retry=tuple(retry or ()), max_attempts=max_attempts, max_rejected=max_rejected)


@contextmanager
def ingested(
    sources: list[str],
    dataset: str,
    recipe: ingest_options.RecipeRequest,
    policy: IngestPolicy,
    allow_empty: bool,
    keep_everything: bool = False,
) -> Iterator[dict[str, Any]]:
    """Ingest and yield the summary. If footage was added, emit ``dataset.grown`` when the block ends."""
    with growth_deferred():
        yield ingest_footage.fn(sources, dataset, recipe, policy, allow_empty, keep_everything)


publish_ingest = task(**retried(2, 10))(reports.publish_ingest)
