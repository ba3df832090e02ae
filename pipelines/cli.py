"""The ``gwm`` command. Most subcommands call the same flows that Prefect deploys.

An error of the project or of the operating system is printed as one message, with exit status 1; wrong usage is status
2. Each command imports its libraries when it runs, so ``gwm --help`` answers in a fraction of a second.
"""

from __future__ import annotations

from typing import Annotated, Any

import typer
from typer.core import TyperGroup

from model.errors import GwmError
from pipelines.commands import (
    ablate,
    data,
    decisions,
    former,
    inspection,
    machine,
    models,
    output,
    review,
    tune,
    weights,
)
from tasks.errors import printable


class _ExplainingGroup(TyperGroup):
    """Prints errors as a message instead of a traceback."""

    def invoke(self, ctx: Any) -> Any:
        try:
            return super().invoke(ctx)
        except (GwmError, OSError) as error:
            if ctx.params.get("debug"):
                raise
            message = "\n".join(printable(line) for line in str(error).split("\n"))
            from rich.console import Console  # takes a tenth of a second, which --help can do without

            Console(stderr=True, soft_wrap=True).print(f"error: {message}", style="bold red", markup=False)
            raise typer.Exit(1) from error


app = typer.Typer(
    name="gwm",
    cls=_ExplainingGroup,
    no_args_is_help=True,
    add_completion=False,
    pretty_exceptions_enable=False,
    context_settings={"help_option_names": ["-h", "--help"]},
)


def _print_version(wanted: bool) -> None:
    if wanted:
        from pipelines.runtime import project_version

        typer.echo(f"gwm {project_version()}")
        raise typer.Exit


@app.callback()
def _root(
    debug: Annotated[bool, typer.Option("--debug", help="Show tracebacks and Prefect's log.")] = False,
    version: Annotated[
        bool, typer.Option("--version", callback=_print_version, is_eager=True, help="Show the version.")
    ] = False,
) -> None:
    """From footage to masks: label-free video object segmentation."""
    from pipelines.runtime import load_settings, prepare_environment, show_warnings

    prepare_environment(load_settings(), debug=debug)
    if not debug:  # then Prefect's log has them
        show_warnings()


_COMMANDS = {
    "Your video": (
        (output.segment, "gwm segment holiday.mp4"),
        (review.review, "gwm review ./segmented"),
        (inspection.trace, "gwm trace ./segmented/holiday/masks/00000.png"),
    ),
    "Datasets": (
        (data.ingest, "gwm ingest ~/videos s3://bucket/raw --dataset ./dataset --max-side 854"),
        (data.plan, "gwm plan ~/videos s3://bucket/raw --dataset ./dataset --max-side 854"),
        (data.segment_dataset, "gwm segment-dataset ./dataset --model models:/gwm@champion"),
        (data.datasets, "gwm datasets ./dataset"),
        (inspection.show, "gwm show ./dataset --version 3"),
        (inspection.preview, "gwm preview ./dataset --out ./preview"),
        (data.rejected, "gwm rejected ./dataset --reason corrupt"),
        (inspection.verify, "gwm verify ./dataset --sample 1%"),
        (inspection.export_dataset, "gwm export-dataset ./dataset --format webdataset --out s3://bucket/tars"),
        (data.vacuum, "gwm vacuum ./dataset --dry-run"),
        (output.render, "gwm render ./footage"),
    ),
    "Models": (
        (models.train, "gwm train --experiment gwm_unet_davis16 --dataset ./dataset"),
        (models.refine, "gwm refine --model models:/gwm@champion --dataset ./dataset --register gwm"),
        (models.evaluate, "gwm evaluate --model models:/gwm@champion --benchmark davis16 --root ./DAVIS"),
        (ablate.compare, "gwm compare --methods gwm,amd,imas --dataset ./dataset --root ./DAVIS --minutes 20"),
        (tune.tune, "gwm tune --param num_segments,object_channel --experiment imas_davis16 --dataset ./dataset"),
        (tune.fine_tune, "gwm fine-tune --model models:/amd/1 --root ./VOCdevkit/VOC2012"),
        (models.retrain, "gwm retrain ~/videos --dataset ./dataset --model gwm"),
        (decisions.decisions, "gwm decisions gwm"),
        (decisions.promote, "gwm promote models:/gwm/3 --reason 'better at night'"),
        (decisions.rollback, "gwm rollback gwm --reason 'empty masks since Monday'"),
        (ablate.ablate, "gwm ablate segments --dataset ./dataset --root ./DAVIS --set optimisation.num_steps=1500"),
        (weights.weights, "gwm weights dino-vit-s8-timm"),
        (weights.import_checkpoint, "gwm import-checkpoint checkpoint_best.pth --register gwm"),
    ),
    "Servers": (
        (machine.up, "gwm up && export PREFECT_API_URL=http://127.0.0.1:4200/api"),
        (machine.down, "gwm down"),
        (machine.status, "gwm status"),
        (machine.doctor, "gwm doctor --place s3://bucket/dataset"),
    ),
}
"""The subcommands by the group that ``gwm --help`` shows them in, each with the example under its help."""

for _group, _commands in _COMMANDS.items():
    for _command, _example in _commands:
        app.command(epilog=f"Example: {_example}", rich_help_panel=_group)(former.with_idle_options(_command))
app.command(epilog="Example: gwm adapt holiday.mp4 --model models:/gwm@champion", hidden=True)(former.adapt)
app.command(epilog="Example: gwm repair-models", hidden=True)(machine.repair_models)


def main() -> None:
    """Run the command line, as the ``gwm`` script does."""
    app()


if __name__ == "__main__":
    main()
