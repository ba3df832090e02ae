"""The commands that train and score models, change the champion, and show its history."""

from __future__ import annotations

import shlex
from typing import TYPE_CHECKING, Annotated

import typer

from pipelines.commands.data import DatasetUri, Sources
from pipelines.commands.options import JsonFile, Labels, OptionalModel, split
from pipelines.commands.tables import print_facts, print_json, print_table

if TYPE_CHECKING:
    from tasks.promotion.record import DecisionRecord


ModelReference = Annotated[
    str,
    typer.Option("--model", help="models:/NAME@alias, models:/NAME/3, runs:/ID, or a folder.", show_default=False),
]
Overrides = Annotated[
    list[str] | None,
    typer.Option("--set", help="Override a setting of the preset, such as optimisation.num_steps=500; repeatable."),
]
Sequences = Annotated[str | None, typer.Option(help="Score only these sequences or images, separated by commas.")]
MergeFeatures = Annotated[str, typer.Option(help="Features for merging segments: decoder, colour, motion or dino.")]
FeatureWeights = Annotated[str | None, typer.Option(help="DINO ViT weights: dino-vit-s8, a file or a URI.")]
FeatureSha256 = Annotated[str | None, typer.Option(help="SHA-256 of the feature weights; required for a URI.")]

Reason = Annotated[str, typer.Option(help="The reason, which is recorded for `gwm decisions`.", show_default=False)]
Name = Annotated[str, typer.Argument(help="Name of the registered model.", show_default=False)]


def train(
    experiment: Annotated[
        str,
        typer.Option(
            help="Preset. auto trains gwm and detector, and keeps the better model; realtime is for gwm watch. "
            "docs/models.md has those of the papers."
        ),
    ] = "auto",
    dataset: Annotated[
        list[str] | None,
        typer.Option(
            help="Folder or s3://bucket/key; repeat it to train on several. Not needed for the preset motion.",
            show_default=False,
        ),
    ] = None,
    version: Annotated[
        list[int] | None, typer.Option(min=0, help="Dataset version, one for each --dataset; default: the latest.")
    ] = None,
    override: Overrides = None,
    register: Annotated[str | None, typer.Option(help="Register the model in MLflow under this name.")] = None,
    initial_model: Annotated[str | None, typer.Option(help="Initialise the weights from this model.")] = None,
    resume: Annotated[
        str | None, typer.Option(help="Training id of an interrupted run to resume from its last checkpoint.")
    ] = None,
    benchmark: Annotated[str | None, typer.Option(help="Benchmark to score the final model on, e.g. reviewed.")] = None,
    root: Annotated[str | None, typer.Option(help="Folder of the benchmark.")] = None,
) -> None:
    """Train a model on one or more datasets. It needs no labels, and uses those that a dataset has.

    If training is interrupted, the same command resumes it. For datasets with different frame gaps, such as FBMS59 and
    DAVIS2016, add --set data.gaps_from=recipe.
    """
    from pipelines.runtime.environment import AUTO, EXPERIMENTS
    from pipelines.train import paired, train_gwm
    from tasks.experiment.config import load_experiment
    from tasks.training.data.sources import scenes_for

    datasets = dataset or [scenes_for(load_experiment("gwm" if experiment == AUTO else experiment, EXPERIMENTS))]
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
    version: Annotated[int | None, typer.Option(min=0, help="Dataset version; the latest by default.")] = None,
    override: Overrides = None,
    register: Annotated[str | None, typer.Option(help="Register the model in MLflow under this name.")] = None,
) -> None:
    """Fine-tune a model on its own CRF-refined masks, so that they follow image edges.

    This takes a tenth of the steps of the original training. `gwm train --set refinement.enabled=true` runs the same
    stage at the end of training.
    """
    from pipelines.train import refine_model

    result = refine_model(model=model, dataset=dataset, version=version, overrides=override or [], register_as=register)
    print_facts(result, title="refinement")


def evaluate(
    benchmark: Annotated[
        str | None,
        typer.Option(
            help="Foreground in videos: davis16, segtrackv2, fbms59, cdnet, rendered, reviewed. Foreground in images: "
            "cub, duts, ecssd, dut-omron. Individual objects in videos: davis17, ytvis, mot.",
            show_default=False,
        ),
    ] = None,
    root: Annotated[str | None, typer.Option(help="Folder of the benchmark.")] = None,
    labels: Labels = None,
    footage: Annotated[
        list[str] | None, typer.Option(help="With --labels: the videos, unless they lie among the labels; repeatable.")
    ] = None,
    model: OptionalModel = None,
    sequences: Sequences = None,
    json_file: JsonFile = None,
    report: Annotated[str | None, typer.Option(help="Write an HTML report into this folder.")] = None,
    features: MergeFeatures = "decoder",
    feature_weights: FeatureWeights = None,
    feature_sha256: FeatureSha256 = None,
    network_size: Annotated[
        str, typer.Option(help="Network input size for still images: auto, native, model or ROWSxCOLUMNS.")
    ] = "auto",
    adapt_steps: Annotated[
        int, typer.Option(min=0, help="Also score after this many steps of test-time adaptation (GWM uses 20).")
    ] = 0,
    crf: Annotated[str | None, typer.Option(help="Refine masks with a dense CRF before scoring: gwm or rcf.")] = None,
    quick: Annotated[bool, typer.Option("--quick", help="Score gwm segment --quick.")] = False,
    resting: Annotated[bool, typer.Option("--resting", help="Score gwm segment --resting.")] = False,
    subject: Annotated[
        bool | None,
        typer.Option("--subject/--no-subject", help="Score gwm segment --subject; the default for davis16."),
    ] = None,
    sam2: Annotated[bool, typer.Option("--sam2", help="Score gwm segment --sam2, which is not label-free.")] = False,
) -> None:
    """Score the default pipeline or a trained model on an annotated benchmark, or on your own labelled frames.

    For the headline score, the foreground is selected without labels. The score with ground-truth selection, which the
    papers report, is printed next to it.
    """
    if labels and not (benchmark or root):
        benchmark, root = "labels", labels
    elif labels or not (benchmark and root):
        raise typer.BadParameter("expected either --labels, or both --benchmark and --root")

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
        subject=subject,
        sam2=sam2,
        footage=footage,
    )
    print_table(result["sequences"], title=f"{benchmark}, {result['coverage']}")
    print_table(result["averages"], title="averages")
    if result.get("categories"):
        print_table(result["categories"], title="CDnet's F-measure")
    for note in result["notes"]:
        typer.echo(f"note: {note}", err=True)


def retrain(
    sources: Sources,
    dataset: DatasetUri,
    model: Annotated[str, typer.Option("--register", help="Name of the model in MLflow.", show_default=False)],
    labels: Labels = None,
    experiment: Annotated[
        str | None, typer.Option(help="Preset; default: the champion's, else gwm, or realtime for samples of watch.")
    ] = None,
    override: Overrides = None,
    anew: Annotated[bool, typer.Option("--anew", help="Do not start from the champion.")] = False,
    min_new: Annotated[
        float, typer.Option(min=0, max=100, help="Skip training until this percentage of the frames is new.")
    ] = 25.0,
    benchmark: Annotated[
        str | None, typer.Option(help="Decide on promotion by J on this benchmark instead of a label-free metric.")
    ] = None,
    root: Annotated[str | None, typer.Option(help="Folder of the benchmark.")] = None,
    force: Annotated[bool, typer.Option("--force", help="Train even if there is no new footage.")] = False,
    weights: Annotated[
        str | None, typer.Option(help="Optical flow weights, if the dataset was ingested with custom ones.")
    ] = None,
    exclude: Annotated[
        list[str] | None, typer.Option(help="Skip the files and folders that match this glob; repeatable.")
    ] = None,
    keep_everything: Annotated[
        bool, typer.Option("--keep-everything", help="Store all frames of long videos instead of excerpts.")
    ] = False,
) -> None:
    """Ingest new footage, fine-tune the champion model, and promote the result if it is better.

    New footage is ingested with the dataset's existing recipe: flow estimator, frame gaps, frame rate and size. See
    docs/retraining.md.
    """
    from pipelines.retrain import retrain_on_new_footage

    if (benchmark is None) != (root is None):
        raise typer.BadParameter("--benchmark and --root must be given together")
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
        exclude=exclude,
        keep_everything=keep_everything,
        labels=labels,
    )
    print_facts({name: value for name, value in result.items() if value is not None}, title="retraining")
    if page := result.get("page"):
        _copy_page(page, model)
        _suggest_labels(dataset, f"models:/{model}@champion")


def _suggest_labels(dataset: str, model: str) -> None:
    command = shlex.join(["gwm", "label", "--dataset", dataset, "--model", model])
    typer.echo(f"to teach it what you want, correct ten frames: {command}", err=True)


def _copy_page(page: str, model: str) -> None:
    """Copy the page ``runs:/ID/PATH`` out of MLflow, over that of the model's previous retraining, and say where."""
    from pipelines.runtime.environment import load_settings
    from tasks.base.errors import StorageError
    from tasks.registry.runs import open_run

    settings = load_settings()
    _, run_id, name = page.split("/", 2)
    folder = settings.home_path / "pages" / model
    try:
        copy = open_run(settings, run_id).download(name, folder)
        file = copy.replace(folder / copy.name)
        typer.echo(f"to see what changed, open {file}", err=True)
    except StorageError as error:  # the retraining itself has succeeded
        typer.echo(f"the page was not copied: {error}", err=True)


def promote(
    model: Annotated[str, typer.Argument(help="models:/NAME/3 or models:/NAME@alias.", show_default=False)],
    reason: Reason,
) -> None:
    """Make a model version the champion, overriding the promotion gate.

    The replaced champion gets the alias models:/NAME@previous.
    """
    from pipelines.runtime.environment import load_settings
    from tasks.promotion.ledger import promote as promote_model

    _print_champion(promote_model(model, reason, load_settings()))


def rollback(name: Name, reason: Reason = "rolled back") -> None:
    """Restore the previous champion by swapping the aliases champion and previous."""
    from pipelines.runtime.environment import load_settings
    from tasks.promotion.ledger import roll_back

    _print_champion(roll_back(name, reason, load_settings()))


def decisions(
    name: Name,
    replay: Annotated[
        bool, typer.Option("--replay", help="Recompute each decision from its recorded metrics and compare.")
    ] = False,
    as_json: Annotated[
        bool, typer.Option("--json", help="Print the complete records as JSON, with per-clip metrics.")
    ] = False,
) -> None:
    """List the promotion decisions for a registered model, newest first, with their reasons."""
    from pipelines.runtime.environment import load_settings
    from tasks.base.errors import InputError
    from tasks.promotion.ledger import read_decisions

    records = read_decisions(name, load_settings())
    if not records:
        raise InputError(
            f"no decision on {name!r}: expected a name that was given to gwm train --register or gwm retrain"
        )
    if as_json:
        print_json([record.model_dump(mode="json") for record in records])
        return
    rows = []
    for record in records:
        row = {
            "when (UTC)": f"{record.time:%Y-%m-%d %H:%M}",
            "decided": record.kind,
            "champion": record.challenger if record.promoted else record.champion,
            "why": record.reason,
        }
        if replay:
            again = record.replayed()
            row["again"] = "" if again is None else "same" if again.promote == record.promoted else "DIFFERENT"
        rows.append(row)
    print_table(rows, title=f"decisions on {name}")


def _print_champion(record: DecisionRecord) -> None:
    before = f", in place of {record.champion}" if record.champion else ""
    typer.echo(f"models:/{record.model}@champion is {record.challenger} now{before}")
