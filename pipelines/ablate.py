"""Flow ``ablate-gwm``: train and score the rows of a paper's ablation table, and compare with the published numbers.

Rows run sequentially, since each may use the whole machine. An interrupted run resumes, even in the middle of a
training, and rows that have scores are skipped. ``compare.py`` uses the same steps.
"""

from __future__ import annotations

import json
import sys
from typing import Annotated, Any

from prefect import flow, get_run_logger, task

from pipelines.evaluate import BenchmarkName, FeatureSourceName, score_sequences
from pipelines.runtime.environment import EXPERIMENTS, load_settings
from pipelines.runtime.parameters import Preset, one_of
from pipelines.runtime.progress import publish_table
from pipelines.runtime.retries import retried
from pipelines.training_steps import train_preset
from tasks.base.errors import AblationError
from tasks.base.text import plural
from tasks.evaluation.ablation import (
    AblationPlan,
    AblationRequest,
    PlannedRow,
    ablation_tables,
    find_table,
    plan_ablation,
)
from tasks.evaluation.comparison import row_record, table_document, table_page, table_rows
from tasks.evaluation.evaluate import require_writable
from tasks.experiment.config import load_experiment
from tasks.storage.location import Location, location, prove_writable
from tasks.training.adaptation import AdaptationOptions
from tasks.weights.features import MergingFeatures

BASE_EXPERIMENT = "gwm_unet_davis16"


@flow(name="ablate-gwm")
def ablate_gwm(
    table: Annotated[str, one_of(ablation_tables())],
    root: str,
    dataset: str | None = None,
    benchmark: BenchmarkName = "davis16",
    experiment: Preset = BASE_EXPERIMENT,
    overrides: list[str] | None = None,
    rows: list[str] | None = None,
    sequences: list[str] | None = None,
    datasets: dict[str, str] | None = None,
    features: FeatureSourceName = "decoder",
    feature_weights: str | None = None,
    feature_sha256: str | None = None,
    out: str | None = None,
    json_file: str | None = None,
) -> dict[str, Any]:
    """Train and score the rows of an ablation table, reusing rows that were scored before.

    Args:
        table: Name of the table; ``gwm ablate --help`` lists them.
        root: Folder of the benchmark.
        dataset: Training dataset.
        benchmark: Benchmark to score on.
        experiment: Base preset that the rows vary.
        overrides: Overrides of the preset for all rows.
        rows: Names of the rows to run; all by default.
        sequences: Names of the sequences to score; all by default.
        datasets: Datasets by optical flow estimator, for the rows that name one.
        features: Features for merging segments in the paper's procedure.
        feature_weights: DINO weights, for those features and for the clustering baselines.
        feature_sha256: SHA-256 of those weights.
        out: Folder for the table and the scores; by default below GWM_HOME.
        json_file: Where to write a copy of the table.

    Raises:
        AblationError: A row failed. It is raised after all other rows have run, and holds the table.
    """
    request = AblationRequest(
        table=find_table(table),
        experiment=experiment,
        benchmark=benchmark,
        root=root,
        dataset=dataset,
        datasets=datasets or {},
        sequences=tuple(sequences) if sequences else None,
        overrides=tuple(overrides or ()),
        rows=tuple(rows) if rows else None,
        merging=MergingFeatures(name=features, weights=feature_weights, sha256=feature_sha256),
    )
    return run_table(request, location(out or load_settings().home_path / "ablations"), json_file)


def run_table(request: AblationRequest, folder: Location, json_file: str | None) -> dict[str, Any]:
    """Train and score the rows of a table sequentially, and write the table to ``folder``."""
    plan = plan_rows(request, folder, json_file)
    records = [run_row(plan, planned) for planned in plan.rows]
    return publish_ablation(plan, records, folder, json_file)


@task(**retried(2, 10))
def plan_rows(request: AblationRequest, folder: Location, json_file: str | None) -> AblationPlan:
    """Validate the request first, so that a misspelt key or a missing benchmark does not surface after hours."""
    prove_writable(folder)
    require_writable(json_file, None)
    return plan_ablation(request, lambda name, sets: load_experiment(name, EXPERIMENTS, sets), folder / "scores")


def run_row(plan: AblationPlan, planned: PlannedRow) -> dict[str, Any]:
    """Train and score one row unless it has scores; an error becomes the row's reason."""
    sys.stderr.write(f"\n== {plan.request.table.name}: {planned.row.name}\n")
    if planned.rejection is not None:
        return row_record(plan, planned, "failed", planned.rejection)
    try:
        if location(planned.scores).exists():
            return row_record(plan, planned, "reused")
        train_and_score(plan.request, planned)
        return row_record(plan, planned, "done")
    except Exception as error:  # one failed row must not stop the others
        get_run_logger().exception("row %s of %s failed", planned.row.name, plan.request.table.name)
        return row_record(plan, planned, "failed", f"{type(error).__name__}: {error}")


def train_and_score(request: AblationRequest, planned: PlannedRow) -> None:
    """Write the scores of a row into its file."""
    row = planned.row
    model = row.model or ""
    adaptation = AdaptationOptions(num_steps=row.adapt_steps, learning_rate=row.adapt_rate) if row.adapt_steps else None
    if planned.dataset is not None and planned.version is not None:
        model = train_preset(planned.experiment, planned.overrides, planned.dataset, planned.version).model_uri
    score_sequences(
        folder=model,
        reference=row.name if row.model else model,
        benchmark=request.benchmark,
        root=request.root,
        sequences=list(request.sequences) if request.sequences else None,
        json_file=planned.scores,
        pictures_file=planned.pictures,
        report=None,
        merging=request.merging,
        baseline=row.baseline,
        adaptation=adaptation,
        crf=row.crf,
    )


def publish_ablation(
    plan: AblationPlan, records: list[dict[str, Any]], folder: Location, json_file: str | None
) -> dict[str, Any]:
    """Write the table as JSON and as a page, and attach it to the flow run; raise AblationError if a row failed."""
    document = table_document(plan, records)
    rows = table_rows(records)
    table = plan.request.table
    stem = f"{table.name}-{plan.request.benchmark}"
    text = json.dumps(document, indent=1).encode()
    page = folder / f"{stem}.html"
    drawn = {planned.row.name: location(planned.pictures) for planned in plan.rows}
    pictures = {name: json.loads(file.read_bytes()) for name, file in drawn.items() if file.exists()}
    page.write_bytes(table_page(document, pictures).encode())
    file = folder / f"{stem}.json"
    file.write_bytes(text)
    if json_file:
        location(json_file).write_bytes(text)
    publish_table(rows, key="ablation", description=table.title)
    if failed := [record["name"] for record in records if record["status"] == "failed"]:
        raise AblationError(
            f"{len(failed)} of {plural(len(rows), 'row')} failed: {', '.join(failed)}; the table with the reasons is "
            f"{page.uri}. Fix the causes and run the same command again; finished rows are reused",
            rows,
        )
    return {"title": table.title, "rows": rows, "notes": document["notes"], "json": file.uri, "page": page.uri}
