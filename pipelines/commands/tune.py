"""``gwm tune`` (label-free hyperparameter selection) and ``gwm fine-tune`` (supervised transfer evaluation)."""

from __future__ import annotations

from typing import Annotated

import typer

from pipelines.commands.models import FeatureSha256, FeatureWeights, ModelReference, Overrides, split
from pipelines.commands.tables import print_table
from tasks.base.text import plural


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

    This is the only command that trains with labels. It produces a score and leaves the original model unchanged. The
    same command resumes an interrupted run.
    """
    from pipelines.runtime.environment import load_settings
    from pipelines.runtime.progress import ConsoleProgress
    from tasks.compute.devices import select_device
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
