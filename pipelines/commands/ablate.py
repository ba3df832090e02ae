"""``gwm ablate``, ``compare``, ``tune`` and ``fine-tune``: the experiments of the papers."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Annotated, Any

import typer

from pipelines.commands.models import (
    FeatureSha256,
    FeatureWeights,
    MergeFeatures,
    ModelReference,
    Overrides,
    Sequences,
)
from pipelines.commands.options import JsonFile, split
from pipelines.commands.tables import print_table
from tasks.base.text import plural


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


def tune(
    param: Annotated[
        str,
        typer.Option(
            help="Hyperparameters, separated by commas: num_segments, object_channel, foreground_rule, merging.",
            show_default=False,
        ),
    ],
    dataset: Annotated[str, typer.Option(help="Dataset to measure and train on.", show_default=False)],
    model: Annotated[str | None, typer.Option(help="Trained model to tune.")] = None,
    experiment: Annotated[str | None, typer.Option(help="Preset to train, instead of --model.")] = None,
    segments: Annotated[str, typer.Option(help="Values of num_segments to try, separated by commas.")] = "3,4,5",
    override: Overrides = None,
    features: Annotated[str, typer.Option(help="Appearance features: colour, decoder, motion or dino.")] = "colour",
    feature_weights: FeatureWeights = None,
    feature_sha256: FeatureSha256 = None,
    out: Annotated[str | None, typer.Option(help="Folder for the tuned model; default: in GWM_HOME.")] = None,
) -> None:
    """Select hyperparameters without labels, by motion-appearance alignment, and save the tuned model.

    If the dataset has annotations, J is printed next to each candidate, which shows how reliable the selection is.
    """
    counts = split(segments) or []
    if not all(count.isdecimal() for count in counts):
        raise typer.BadParameter(f"{segments!r}: expected integers such as 3,4,5", param_hint="--segments")
    from pipelines.tune import tune_model

    result = tune_model(
        parameters=split(param) or [],
        dataset=dataset,
        model=model,
        experiment=experiment,
        segments=[int(count) for count in counts],
        overrides=override or [],
        features=features,
        feature_weights=feature_weights,
        feature_sha256=feature_sha256,
        out=out,
    )
    print_table(result["rows"], title="tuning")
    if result["correlation"] is not None:
        typer.echo(f"correlation of alignment and J over these options: {result['correlation']:.2f}")
    typer.echo(f"model: {result['model']}")


def fine_tune(
    model: ModelReference,
    root: Annotated[str, typer.Option(help="The VOC2012 folder of PASCAL VOC.", show_default=False)],
    out: Annotated[str, typer.Option(help="Folder for checkpoints.")] = "fine-tuned",
    steps: Annotated[int, typer.Option(min=1, help="Training steps; the default is the AMD paper's.")] = 40_000,
    batch: Annotated[int, typer.Option(min=1, help="Batch size; the default is the AMD paper's.")] = 16,
) -> None:
    """Fine-tune a model's segmentation network on PASCAL VOC2012 and print its mIoU (AMD, Table 2).

    It trains with labels, produces a score, and leaves the original model unchanged. The same command resumes an
    interrupted run.
    """
    from pipelines.runtime.environment import load_settings
    from pipelines.runtime.progress import ConsoleProgress
    from tasks.compute.allocation import select_device
    from tasks.evaluation.pascal_voc import FineTuning, fine_tune_on_voc
    from tasks.registry.registry import resolve_model

    settings = load_settings()
    options = FineTuning(num_steps=steps, batch_size=batch)
    folder = str(resolve_model(model, settings))
    with ConsoleProgress("fine-tune with labels") as progress:
        scores = fine_tune_on_voc(folder, root, out, options, device=select_device(settings), on_progress=progress)
    rows = [{"class": number, "IoU": iou} for number, iou in enumerate(scores.by_class)]
    title = f"VOC2012, {plural(scores.num_images, 'image')}"
    print_table([*rows, {"class": "mean", "IoU": scores.mean}], title=title)
