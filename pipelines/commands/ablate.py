"""``gwm ablate`` and ``gwm compare``: train and score one model for each row of a table."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Annotated, Any

import typer

from pipelines.commands.models import FeatureSha256, FeatureWeights, MergeFeatures, Overrides, Sequences, split
from pipelines.commands.options import JsonFile
from pipelines.commands.tables import print_table


def ablate(
    table: Annotated[
        str,
        typer.Argument(
            help="motion-models, segments, objectives, motion-models-x-objectives, gap-sampling, flow-sources, "
            "generalisation, generalisation-arflow, dino-clustering, amd, amd-settings, imas or rcf.",
            show_default=False,
        ),
    ],
    root: Annotated[str, typer.Option(help="Folder of the benchmark.", show_default=False)],
    dataset: Annotated[str | None, typer.Option(help="Dataset to train on; not needed for dino-clustering.")] = None,
    benchmark: Annotated[str, typer.Option(help="Benchmark to score on.")] = "davis16",
    base: Annotated[str, typer.Option(help="Baseline preset that each row modifies.")] = "gwm_unet_davis16",
    override: Overrides = None,
    rows: Annotated[str | None, typer.Option(help="Run only these rows, separated by commas.")] = None,
    sequences: Sequences = None,
    dataset_for: Annotated[
        list[str] | None,
        typer.Option(
            help="For flow-sources: ESTIMATOR=URI, the same footage ingested with that estimator; repeatable."
        ),
    ] = None,
    features: MergeFeatures = "decoder",
    feature_weights: FeatureWeights = None,
    feature_sha256: FeatureSha256 = None,
    out: Annotated[str | None, typer.Option(help="Output folder; default: ablations in GWM_HOME.")] = None,
    json_file: JsonFile = None,
) -> None:
    """Reproduce an ablation table of a paper and print the scores next to the published ones.

    The rows are trained and scored one after another, and the same command resumes an interrupted run. A failed row is
    shown with its reason and does not stop the others; the exit status is then 1.
    """
    from pipelines.ablate import ablate_gwm

    run = partial(
        ablate_gwm,
        table=table,
        root=root,
        dataset=dataset,
        benchmark=benchmark,
        experiment=base,
        overrides=override or [],
        rows=split(rows),
        sequences=split(sequences),
        datasets=pairs(dataset_for or []),
        features=features,
        feature_weights=feature_weights,
        feature_sha256=feature_sha256,
        out=out,
        json_file=json_file,
    )
    print_result(run, title=table)


def compare(
    root: Annotated[str, typer.Option(help="Folder of the benchmark.", show_default=False)],
    methods: Annotated[
        str,
        typer.Option(
            help="Separated by commas: gwm, amd or imas (their presets for two CPU cores), names of other presets, "
            "or references to trained models, which are only scored."
        ),
    ] = "gwm,amd,imas",
    dataset: Annotated[str | None, typer.Option(help="Dataset to train on.")] = None,
    steps: Annotated[int | None, typer.Option(min=1, help="Training budget of each method in steps.")] = None,
    minutes: Annotated[float | None, typer.Option(min=0.1, help="Approximate budget in minutes, instead.")] = None,
    benchmark: Annotated[str, typer.Option(help="Benchmark to score on.")] = "davis16",
    override: Overrides = None,
    sequences: Sequences = None,
    out: Annotated[str | None, typer.Option(help="Output folder; default: comparisons in GWM_HOME.")] = None,
    json_file: JsonFile = None,
) -> None:
    """Train several methods with the same data and budget, and compare their scores in one report.

    The same command resumes an interrupted run and reuses finished scores.
    """
    from pipelines.compare import compare_methods

    run = partial(
        compare_methods,
        methods=split(methods) or [],
        root=root,
        benchmark=benchmark,
        dataset=dataset,
        steps=steps,
        minutes=minutes,
        overrides=override or [],
        sequences=split(sequences),
        out=out,
        json_file=json_file,
    )
    print_result(run, title="comparison")


def print_result(run: Callable[[], dict[str, Any]], *, title: str) -> None:
    """Run a table and print it, also when some of its rows failed."""
    from tasks.base.errors import AblationError

    try:
        result = run()
    except AblationError as error:
        print_table(error.table, title=title)
        raise
    print_table(result["rows"], title=result["title"])
    for note in result["notes"]:
        typer.echo(note)
    typer.echo(f"page: {result['page']}")


def pairs(items: list[str]) -> dict[str, str]:
    """Parse ``NAME=URI`` items into a dictionary; any other form is a usage error."""
    split_items = [item.partition("=") for item in items]
    for item, (name, _, uri) in zip(items, split_items, strict=True):
        if not name or not uri:
            raise typer.BadParameter(f"--dataset-for {item!r}: expected ESTIMATOR=URI, such as arflow=./dataset-arflow")
    return {name: uri for name, _, uri in split_items}
