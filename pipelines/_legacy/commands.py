"""Deprecated commands and options. They still work, or are ignored with a notice; ``--help`` hides them."""

from __future__ import annotations

import functools
import inspect
from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import TYPE_CHECKING, Annotated, Any, get_args

import typer

from pipelines.commands.output import Inputs
from pipelines.commands.tables import print_table
from tasks._legacy.settings import notify_ignored, tell

if TYPE_CHECKING:
    from tasks.dataset.describe import DatasetDescription

DatasetArgument = Annotated[
    str, typer.Argument(metavar="DATASET", help="The dataset: a folder or s3://bucket/key.", show_default=False)
]

_LAST_CHECKPOINT = "the model is always the last checkpoint"
_FINAL_RATE = "adaptation uses the final learning rate of the training run"

_IGNORED_OPTIONS: dict[str, dict[str, tuple[Any, str]]] = {
    "train": {"--checkpoint": (str | None, _LAST_CHECKPOINT)},
    "evaluate": {"--candidates": (bool, _LAST_CHECKPOINT), "--adapt-rate": (str | None, _FINAL_RATE)},
}
"""For each command, the options that no longer have an effect, with their type and the current behaviour."""


def with_ignored_options(command: Callable[..., None]) -> Callable[..., None]:
    """Make a command accept its deprecated options."""
    options = _IGNORED_OPTIONS.get(command.__name__, {})
    if not options:
        return command
    own = inspect.signature(command, eval_str=True)
    names = {option.removeprefix("--").replace("-", "_"): option for option in options}
    added = [
        inspect.Parameter(
            name,
            inspect.Parameter.KEYWORD_ONLY,
            default=False if options[option][0] is bool else None,
            annotation=Annotated[options[option][0], typer.Option(option, hidden=True)],
        )
        for name, option in names.items()
    ]

    @functools.wraps(command)
    def call(**values: Any) -> None:
        for name, option in names.items():
            if values.pop(name, None):
                notify_ignored(option, options[option][1])
        command(**values)

    call.__signature__ = own.replace(parameters=[*own.parameters.values(), *added])  # type: ignore[attr-defined]
    call.__annotations__ = {parameter.name: parameter.annotation for parameter in (*own.parameters.values(), *added)}
    return call


_FORMER_SPELLINGS: dict[str, tuple[str, str | None]] = {
    **dict.fromkeys(("segment_dataset", "show", "preview", "verify", "export_dataset"), ("dataset", None)),
    **dict.fromkeys(("datasets", "rejected", "vacuum"), ("uri", None)),
    "status": ("datasets", None),
    "retrain": ("model", "--model"),
}
"""For each command, a parameter and the option that it used to be; None if it was an argument."""


def with_former_spelling(command: Callable[..., None]) -> Callable[..., None]:
    """Make a command accept the former spelling of an option, which then supplies that option's default."""
    if command.__name__ not in _FORMER_SPELLINGS:
        return command
    name, option = _FORMER_SPELLINGS[command.__name__]
    own = inspect.signature(command, eval_str=True)

    def supply(context: typer.Context, value: Any) -> Any:
        if value:
            context.default_map = {name: value}
        return value

    hidden: dict[str, Any] = {"hidden": True, "is_eager": True, "callback": supply}
    spelling = typer.Option(option, **hidden) if option else typer.Argument(**hidden)
    annotation: Any = Annotated[get_args(own.parameters[name].annotation)[0] | None, spelling]
    added = inspect.Parameter(f"former_{name}", inspect.Parameter.KEYWORD_ONLY, default=None, annotation=annotation)

    @functools.wraps(command)
    def call(**values: Any) -> None:
        if (former := values.pop(added.name)) and former != values[name]:
            raise typer.BadParameter(f"got both {former} and {values[name]}: expected one of them")
        command(**values)

    parameters = [*own.parameters.values(), added]
    call.__signature__ = own.replace(parameters=parameters)  # type: ignore[attr-defined]
    call.__annotations__ = {parameter.name: parameter.annotation for parameter in parameters}
    return call


def description_with_former_keys(found: DatasetDescription) -> dict[str, Any]:
    """Return the output of ``gwm show --json``: the current keys, and the legacy keys that scripts may rely on."""
    from tasks.dataset import open_dataset

    snapshot = open_dataset(found.uri, found.version.version)
    hashes = {clip.recipe_hash[:12]: clip.recipe_hash for clip in snapshot.clips}
    clips = [
        {
            **renamed(row, frames="num_frames", bytes="num_bytes", video="video_id"),
            **{name: getattr(clip, name) for name in ("shot", "recipe_hash", "width", "height")},
            "num_shards": len(clip.shards),
            "motion_px": row["motion px"],
        }
        for row, clip in zip(found.clips, snapshot.clips, strict=True)
    ]
    return {
        **vars(found),
        "num_videos": len(snapshot.videos),
        "num_frames": snapshot.num_frames,
        "recipes": [
            {**renamed(row, clips="num_clips", frames="num_frames"), "recipe_hash": hashes[row["recipe"]]}
            for row in found.recipes
        ],
        "clips": clips,
        "columns": [renamed(row, bytes="num_bytes") for row in found.columns],
        "rejected": [{**renamed(row, sources="num_sources"), "last_seen": row["last seen"]} for row in found.rejected],
        "history": [renamed(row, videos="num_videos", clips="num_clips", frames="num_frames") for row in found.history],
    }


def renamed(row: Mapping[str, Any], **former: str) -> dict[str, Any]:
    """Return a copy of a row in which some values also appear under their legacy keys."""
    return {**row, **{name: row[key] for key, name in former.items()}}


def adapt(
    inputs: Inputs,
    model: Annotated[str, typer.Option(show_default=False)],
    steps: Annotated[int, typer.Option(min=1)] = 20,
    out: str = "adapted",
    estimator: str = "dis",
    weights: str | None = None,
    learning_rate: Annotated[float | None, typer.Option(min=0.0)] = None,
    rate: str | None = None,
    crf: str | None = None,
) -> None:
    """Deprecated: use `gwm segment --adapt`. Fine-tunes a model on each clip before segmenting it."""
    from pipelines.masks import choose_predictor, resolve_alias, write_masks
    from pipelines.runtime import ConsoleProgress, load_settings
    from tasks.registry import resolve_model

    tell(f"gwm adapt is deprecated: use gwm segment --adapt {steps}")
    if rate is not None:
        notify_ignored("--rate", _FINAL_RATE)
    reference = resolve_alias(model)
    folder = str(resolve_model(reference, load_settings()))
    spec = choose_predictor(folder, reference, adapt_steps=steps, learning_rate=learning_rate, crf=crf)
    result = write_masks(inputs, replace(spec, estimator=estimator, weights=weights), out, ConsoleProgress("adapt"))
    print_table(result["clips"], title="adapted and segmented")
