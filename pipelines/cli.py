"""The ``gwm`` command line. Most subcommands call the same flows that Prefect deploys.

A ``GwmError`` or ``OSError`` is printed as one message with exit status 1; a usage error has status 2. Each command
imports its libraries when it runs, so ``gwm --help`` answers in a fraction of a second.
"""

from __future__ import annotations

import inspect
import textwrap
from collections.abc import Callable
from typing import Annotated, Any

import typer
from typer.core import TyperCommand, TyperGroup, TyperOption

from model.errors import GwmError
from pipelines.commands import (
    ablate,
    data,
    machine,
    models,
    output,
    review,
    watch,
    weights,
)
from pipelines.commands.options import printing_json, with_json_value
from tasks.base.credentials import conceal_argument, map_strings, redacted_errors, reveal
from tasks.base.errors import printable

_EVERYDAY = {
    "ingest": "Add footage to a dataset",
    "train": "Train a model, without labels",
    "retrain": "Ingest, fine-tune, and promote the model if it is better",
    "evaluate": "Score a model on an annotated benchmark",
    "segment": "Write masks and tracks of moving objects; needs no model",
    "review": "Correct masks in the browser",
    "label": "Correct a few frames, to teach a model what you want",
    "watch": "Turn fixed cameras into events",
    "up": "Start the servers that ingest and retrain on a schedule",
    "down": "Stop them",
    "status": "Show runs, champions and datasets",
    "doctor": "Check this machine",
}
"""The commands that ``gwm --help`` describes. It only names the others."""

_COMMON_OPTIONS = {
    "ingest": {"--dataset", "--labels", "--excerpts", "--max-side", "--exclude"},
    "train": {"--dataset", "--register", "--experiment", "--set"},
    "retrain": {"--dataset", "--register", "--labels", "--experiment", "--min-new", "--force"},
    "evaluate": {"--labels", "--benchmark", "--root", "--model", "--report", "--json"},
    "segment": {"--out", "--model", "--subject", "--quick", "--format", "--review"},
    "watch": {"--out", "--model", "--record", "--keep"},
}
"""The other options of these commands follow in a panel of their own."""


class _Command(TyperCommand):
    """A subcommand whose flags are listed without a value, and which gets URIs with their secrets concealed."""

    def get_params(self, ctx: Any) -> Any:
        common = _COMMON_OPTIONS.get(self.name or "")
        for parameter in self.params:
            if common and isinstance(parameter, TyperOption) and common.isdisjoint(parameter.opts):
                parameter.rich_help_panel = "More options"
        parameters = super().get_params(ctx)  # also has --help
        for parameter in parameters:
            if getattr(parameter, "is_flag", False):
                parameter.metavar = ""  # Typer would print ``<bool>``, which suggests that a flag takes a value
        return parameters

    def parse_args(self, ctx: Any, args: list[str]) -> Any:
        if any(parameter.name == "json_file" for parameter in self.params):
            args = with_json_value(args)
        return super().parse_args(ctx, [conceal_argument(argument) for argument in args])

    def invoke(self, ctx: Any) -> Any:
        from pipelines.runtime.refusals import tidy_refusals
        from tasks.base.environment import settle_environment

        if weights := ctx.params.get("weights"):  # a Ray worker downloads them itself; only their hash is recorded
            ctx.params["weights"] = map_strings(weights, reveal)
        settle_environment()
        if ctx.obj:
            ctx.obj()
        with printing_json(ctx.params), tidy_refusals():
            return super().invoke(ctx)


class _Group(TyperGroup):
    """The root command, which prints expected errors as a message instead of a traceback."""

    def format_help(self, ctx: Any, formatter: Any) -> None:
        typer.echo(_overview())

    def invoke(self, ctx: Any) -> Any:
        try:
            with redacted_errors():
                return super().invoke(ctx)
        except (GwmError, OSError) as error:
            if ctx.params.get("debug"):
                raise
            message = "\n".join(printable(line) for line in str(error).split("\n"))
            from rich.console import Console  # imported late to keep start-up fast

            Console(stderr=True, soft_wrap=True).print(f"error: {message}", style="bold red", markup=False)
            raise typer.Exit(1) from error


def _overview() -> str:
    """Return the help of the root command, which fits a screen of 80 by 24 characters."""
    lines = ["Usage: gwm [--debug] [--version] COMMAND [--help] ...", ""]
    lines += ["Label-free video object segmentation. To start: gwm segment holiday.mp4", ""]
    for group, commands in _COMMANDS.items():
        names = [command.__name__.replace("_", "-") for command, _ in commands]
        described = [f"{name:10}{_EVERYDAY[name]}" for name in names if name in _EVERYDAY]
        first, *others = described or textwrap.wrap(", ".join(names), 70, break_on_hyphens=False)
        lines.append(typer.style(f"{group:10}", bold=True) + first)
        lines += [" " * 10 + row for row in others]
    return "\n".join(lines)


app = typer.Typer(
    name="gwm",
    cls=_Group,
    no_args_is_help=True,
    add_completion=False,
    pretty_exceptions_enable=False,
    context_settings={"help_option_names": ["-h", "--help"]},
)


def _print_version(wanted: bool) -> None:
    if wanted:
        from tasks.base.release import VERSION

        typer.echo(f"gwm {VERSION}")
        raise typer.Exit


@app.callback()
def _root(
    context: typer.Context,
    debug: Annotated[bool, typer.Option("--debug", help="Show tracebacks and Prefect's log.")] = False,
    version: Annotated[
        bool, typer.Option("--version", callback=_print_version, is_eager=True, help="Show the version.")
    ] = False,
) -> None:
    """Label-free video object segmentation: masks and tracks for moving objects, and training on your own footage."""
    from pipelines.runtime.environment import load_settings, prepare_environment, prepare_ray_driver, show_warnings

    settings = load_settings()
    prepare_environment(settings, debug=debug)
    if context.invoked_subcommand != "up":
        prepare_ray_driver(settings)
    if not debug:  # with --debug, warnings appear in Prefect's log
        show_warnings()


_COMMANDS: dict[str, tuple[tuple[Callable[..., None], str], ...]] = {
    "Train": (
        (data.ingest, "gwm ingest ~/videos s3://bucket/raw --dataset ./dataset --excerpts"),
        (models.train, "gwm train --dataset ./dataset --register gwm"),
        (models.retrain, "gwm retrain ~/videos --dataset ./dataset --register gwm"),
        (models.evaluate, "gwm evaluate --model models:/gwm@champion --benchmark davis16 --root ./DAVIS"),
    ),
    "Use": (
        (output.segment, "gwm segment holiday.mp4"),
        (review.review, "gwm review ./segmented"),
        (review.label, "gwm label --dataset ./dataset --model models:/gwm@champion"),
        (watch.watch, "gwm watch rtsp://gate.local/stream --out ./watch"),
    ),
    "Operate": (
        (machine.up, "gwm up && source ~/.gwm/servers.env"),
        (machine.down, "gwm down"),
        (machine.status, "gwm status"),
        (machine.doctor, "gwm doctor --place s3://bucket/dataset"),
    ),
    "Datasets": (
        (data.show, "gwm show --dataset ./dataset --version 3"),
        (data.preview, "gwm preview --dataset ./dataset --out ./preview"),
        (data.datasets, "gwm datasets --dataset ./dataset"),
        (data.plan, "gwm plan ~/videos s3://bucket/raw --dataset ./dataset --max-side 854"),
        (data.rejected, "gwm rejected --dataset ./dataset --reason corrupt"),
        (data.verify, "gwm verify --dataset ./dataset --sample 1%"),
        (
            data.export_dataset,
            "gwm export-dataset --dataset ./dataset --format webdataset --out s3://bucket/tars",
        ),
        (data.segment_dataset, "gwm segment-dataset --dataset ./dataset --model models:/gwm@champion"),
        (data.vacuum, "gwm vacuum --dataset ./dataset --dry-run"),
        (output.render, "gwm render ./footage"),
    ),
    "Models": (
        (models.decisions, "gwm decisions gwm"),
        (models.promote, "gwm promote models:/gwm/3 --reason 'better at night'"),
        (models.rollback, "gwm rollback gwm --reason 'empty masks since Monday'"),
        (weights.weights, "gwm weights dinov2-vit-s14"),
        (weights.export_model, "gwm export-model models:/cameras@champion --out model.onnx"),
        (data.trace, "gwm trace ./segmented/holiday/masks/00000.png"),
    ),
    "Papers": (
        (ablate.compare, "gwm compare --methods gwm,amd,imas --dataset ./dataset --root ./DAVIS --minutes 20"),
        (ablate.ablate, "gwm ablate segments --dataset ./dataset --root ./DAVIS --set optimisation.num_steps=1500"),
        (ablate.tune, "gwm tune --param num_segments,object_channel --experiment imas_davis16 --dataset ./dataset"),
        (models.refine, "gwm refine --model models:/gwm@champion --dataset ./dataset --register gwm"),
        (ablate.fine_tune, "gwm fine-tune --model models:/amd/1 --root ./VOCdevkit/VOC2012"),
        (weights.import_checkpoint, "gwm import-checkpoint checkpoint_best.pth --register gwm"),
    ),
}
"""The subcommands and their examples, in the groups and the order of ``gwm --help``: daily commands come first."""


def _register(command: Callable[..., None], example: str, group: str) -> None:
    paragraphs = (inspect.getdoc(command) or "").split("\n\n")
    text = "\n\n".join(" ".join(paragraph.split()) for paragraph in paragraphs)  # Typer would keep the line breaks
    app.command(cls=_Command, help=text, epilog=f"Example: {example}", rich_help_panel=group)(command)


for _group, _commands in _COMMANDS.items():
    for _command, _example in _commands:
        _register(_command, _example, _group)


def main(on_ready: Callable[[], None] | None = None) -> None:
    """Run the command line, as the ``gwm`` script does. ``on_ready`` is called once threads may start."""
    app(obj=on_ready)


if __name__ == "__main__":
    main()
