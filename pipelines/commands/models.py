"""``gwm train``, ``gwm refine``, ``gwm evaluate`` and ``gwm retrain``."""

from __future__ import annotations

from typing import Annotated

import typer

from pipelines.commands.data import DatasetUri, Sources
from pipelines.commands.tables import print_facts, print_table

ModelReference = Annotated[
    str,
    typer.Option("--model", help="models:/NAME@alias, models:/NAME/3, runs:/ID, or a folder.", show_default=False),
]
Overrides = Annotated[
    list[str] | None,
    typer.Option("--set", help="Override of the preset, such as optimisation.num_steps=500; may be repeated."),
]
Sequences = Annotated[str | None, typer.Option(help="Only these sequences, or images, separated by commas.")]


def train(
    experiment: Annotated[str, typer.Option(help="Preset: a file name in pipelines/experiments.", show_default=False)],
    dataset: Annotated[
        list[str] | None,
        typer.Option(
            help="Folder or s3://bucket/key; several are trained on together. The motion network needs none.",
            show_default=False,
        ),
    ] = None,
    version: Annotated[
        list[int] | None, typer.Option(min=0, help="Dataset version, one for each dataset; unset takes the latest.")
    ] = None,
    override: Overrides = None,
    register: Annotated[str | None, typer.Option(help="Register the model in MLflow under this name.")] = None,
    initial_model: Annotated[
        str | None, typer.Option(help="Start from the weights of this model, not from scratch.")
    ] = None,
    resume: Annotated[
        str | None, typer.Option(help="Training id of a run that was cut short; it goes on from its checkpoint.")
    ] = None,
    benchmark: Annotated[str | None, typer.Option(help="Score the model on it at the end, such as reviewed.")] = None,
    root: Annotated[str | None, typer.Option(help="Folder of the benchmark.")] = None,
) -> None:
    """Train a model on one or several datasets. If it is interrupted, the same command continues.

    For datasets with different frame gaps, such as FBMS59 and DAVIS2016, add --set data.gaps_from=recipe.
    """
    from pipelines.runtime import EXPERIMENTS
    from pipelines.train import paired, train_gwm
    from tasks.experiment import load_experiment
    from tasks.training import scenes_for

    datasets = dataset or [scenes_for(load_experiment(experiment, EXPERIMENTS))]
    (first, pinned), *others = paired(datasets, version)
    result = train_gwm(
        experiment=experiment,
        dataset=first,
        version=pinned,
        joint=[uri for uri, _ in others],
        joint_versions=version[1:] if version else None,
        overrides=override or [],
        register_as=register,
        training_id=resume,
        initial_model=initial_model,
        benchmark=benchmark,
        root=root,
    )
    scores = result.pop("scores", None)
    print_facts(result, title="training")
    if scores:
        print_table(scores["averages"], title=f"{benchmark}, {scores['coverage']}")


def refine(
    model: ModelReference,
    dataset: DatasetUri,
    version: Annotated[int | None, typer.Option(min=0, help="Dataset version; unset takes the latest.")] = None,
    override: Overrides = None,
    register: Annotated[str | None, typer.Option(help="Register the model in MLflow under this name.")] = None,
) -> None:
    """Let the edges of the images correct the masks of a trained model: a tenth of its training's steps.

    Training does the same at its end with --set refinement.enabled=true.
    """
    from pipelines.train import refine_model

    result = refine_model(model=model, dataset=dataset, version=version, overrides=override or [], register_as=register)
    print_facts(result, title="refinement")


def evaluate(
    benchmark: Annotated[
        str,
        typer.Option(
            help="davis16, segtrackv2, fbms59, rendered, reviewed; cub, duts, ecssd, dut-omron; davis17, ytvis: each "
            "object.",
            show_default=False,
        ),
    ],
    root: Annotated[str, typer.Option(help="Folder of the benchmark.", show_default=False)],
    model: Annotated[
        str | None,
        typer.Option(help="models:/NAME@alias, models:/NAME/3, runs:/ID, or a folder; unset: gwm segment itself."),
    ] = None,
    sequences: Sequences = None,
    json_file: Annotated[str | None, typer.Option("--json", help="Write the scores to this file.")] = None,
    report: Annotated[str | None, typer.Option(help="Write an HTML report into this folder.")] = None,
    features: Annotated[str, typer.Option(help="Merge segments by decoder, colour, motion or dino.")] = "decoder",
    feature_weights: Annotated[str | None, typer.Option(help="DINO ViT: dino-vit-s8, a file or a URI.")] = None,
    feature_sha256: Annotated[str | None, typer.Option(help="SHA-256 of the checkpoint; required for a URI.")] = None,
    network_size: Annotated[
        str, typer.Option(help="Size at which still images are looked at: auto, native, model or ROWSxCOLUMNS.")
    ] = "auto",
    adapt_steps: Annotated[
        int, typer.Option(min=0, help="Score also after so many steps of adaptation to each sequence (GWM: 20).")
    ] = 0,
    crf: Annotated[
        str | None, typer.Option(help="Refine masks by a dense CRF before they are scored: gwm or rcf.")
    ] = None,
    quick: Annotated[bool, typer.Option("--quick", help="Score gwm segment --quick.")] = False,
    resting: Annotated[bool, typer.Option("--resting", help="Score gwm segment --resting.")] = False,
) -> None:
    """Score a model on annotated sequences. The foreground is chosen without labels, and by ground truth beside it."""
    from pipelines.evaluate import evaluate_model

    result = evaluate_model(
        model=model,
        benchmark=benchmark,
        root=root,
        sequences=split(sequences),
        json_file=json_file,
        report=report,
        features=features,
        feature_weights=feature_weights,
        feature_sha256=feature_sha256,
        network_size=network_size,
        adapt_steps=adapt_steps,
        crf=crf,
        quick=quick,
        resting=resting,
    )
    print_table(result["sequences"], title=f"{benchmark}, {result['coverage']}")
    print_table(result["averages"], title="averages")


def retrain(
    sources: Sources,
    dataset: DatasetUri,
    model: Annotated[str, typer.Option(help="Name of the registered model.", show_default=False)],
    experiment: Annotated[str | None, typer.Option(help="Preset to train with; unset: what fits the machine.")] = None,
    override: Overrides = None,
    anew: Annotated[bool, typer.Option("--anew", help="Train from the start, not on from the champion.")] = False,
    min_new: Annotated[float, typer.Option(min=0, max=100, help="Percentage of new frames worth a training.")] = 25.0,
    benchmark: Annotated[str | None, typer.Option(help="Decide by J on this benchmark, not without labels.")] = None,
    root: Annotated[str | None, typer.Option(help="Folder of the benchmark.")] = None,
    force: Annotated[bool, typer.Option("--force", help="Train although nothing is new.")] = False,
    weights: Annotated[
        str | None, typer.Option(help="Weights of the dataset's flow estimator, if it was made with your own.")
    ] = None,
) -> None:
    """Ingest new footage, train on from the champion, and promote the result if it is better (docs/retraining.md).

    New footage is ingested by the recipe of the dataset: estimator, gaps, frame rate and size.
    """
    from pipelines.retrain import retrain_on_new_footage

    if (benchmark is None) != (root is None):
        raise typer.BadParameter("--benchmark and --root go together")
    result = retrain_on_new_footage(
        sources=sources,
        dataset=dataset,
        model=model,
        experiment=experiment,
        overrides=override or [],
        anew=anew,
        min_new_percent=min_new,
        benchmark=benchmark,
        root=root,
        force=force,
        weights=weights,
    )
    print_facts(result, title="retraining")


def split(names: str | None) -> list[str] | None:
    """Turn ``a,b,c`` into a list; None stays None."""
    return None if names is None else [name.strip() for name in names.split(",") if name.strip()]
