"""``gwm weights``, ``gwm import-checkpoint`` and ``gwm export-model``."""

from __future__ import annotations

from typing import Annotated

import typer

from pipelines.commands.tables import print_facts, print_table


def weights(
    name: Annotated[str | None, typer.Argument(help="Weights to download; omit it to list all names.")] = None,
    sha256: Annotated[str | None, typer.Option(help="Expected SHA-256 of the file; required for a URI.")] = None,
) -> None:
    """List the available pretrained weights with their licences, or download one file.

    On a machine without network access, copy the file into the folder printed in the last line, under the listed file
    name.
    """
    from pipelines.runtime.environment import load_settings
    from tasks.weights.fetch import fetch_weights, weights_table

    settings = load_settings()
    if name is None:
        print_table(weights_table(settings.weights_path), title="weights")
        typer.echo(f"files belong in {settings.weights_path}")
        return
    from pipelines.runtime.progress import ConsoleProgress

    with ConsoleProgress(f"fetch {name}") as progress:
        local = fetch_weights(
            name,
            sha256,
            cache=settings.weights_path,
            on_bytes=lambda done, size: progress(done, size or 0, f"{done / 1e6:.0f} MB"),
        )
    print_table(
        [{"name": name, "network": local.network, "sha256": local.sha256, "file": str(local.path)}], title="fetched"
    )


def import_checkpoint(
    file: Annotated[str, typer.Argument(help="A checkpoint file, a gwm model folder, or a URI.", show_default=False)],
    register: Annotated[
        str | None, typer.Option(help="Name under which to register the model in MLflow, or to store the backbone.")
    ] = None,
    out: Annotated[str | None, typer.Option(help="Also write the result to this folder.")] = None,
    backbone: Annotated[
        str | None,
        typer.Option(
            help="Backbone weights that a released GWM head was trained with; default: the named DINO weights."
        ),
    ] = None,
    backbone_sha256: Annotated[str | None, typer.Option(help="SHA-256 of the backbone; required for a URI.")] = None,
    sha256: Annotated[str | None, typer.Option(help="SHA-256 of the checkpoint; required for a URI.")] = None,
) -> None:
    """Import a checkpoint of GWM, AMD or RCF, a backbone (DINO, MoBY Swin, Swin, ResNet-50) or a gwm model.

    No code in the checkpoint is executed. A GWM head and its backbone become a model in MLflow. A backbone becomes
    named weights for method.maskformer.backbone_weights, --feature-weights and --backbone.
    """
    from pipelines.resolve import require_model_name
    from pipelines.runtime.environment import load_settings
    from tasks.promotion.ledger import promote_if_first
    from tasks.registry.imports import ImportRequest, import_checkpoint

    require_model_name(register)
    request = ImportRequest(
        source=file,
        sha256=sha256,
        register_as=register,
        out=out,
        backbone=backbone,
        backbone_sha256=backbone_sha256,
    )
    imported = import_checkpoint(request, load_settings())
    if imported.reference.startswith("models:/"):
        promote_if_first(imported.reference, load_settings())
    print_facts(vars(imported), title="imported")


def export_model(
    model: Annotated[
        str,
        typer.Argument(help="realtime, models:/NAME@alias, models:/NAME/3, runs:/ID, or a folder.", show_default=False),
    ],
    out: Annotated[str, typer.Option(help="Path or URI of the ONNX file.")] = "model.onnx",
) -> None:
    """Export a detector or a realtime model as ONNX, to run it without this project.

    docs/detector.md and docs/serving.md describe their inputs and outputs.
    """
    from pipelines.runtime.environment import load_settings
    from tasks.prediction.export import export_onnx
    from tasks.registry.model_files import load_model
    from tasks.registry.registry import resolve_model
    from tasks.storage.location import location

    target = location(out)
    metadata = export_onnx(load_model(str(resolve_model(model, load_settings()))), target)
    print_facts({"file": target.uri, **metadata}, title="exported")
