"""``gwm segment`` and ``gwm render``."""

from __future__ import annotations

import sys
from collections.abc import Mapping, Sequence
from typing import Annotated, Any, Literal

import typer

from pipelines.commands.review import show
from pipelines.commands.tables import print_ignored_files, print_table
from tasks.object_options import ObjectOptions

_FEW = 40  # lines of a terminal

Inputs = Annotated[
    list[str], typer.Argument(help="Videos, folders of frames, single images, globs or URIs.", show_default=False)
]


def segment(
    inputs: Inputs,
    out: Annotated[str, typer.Option(help="Folder to write into.")] = "segmented",
    quick: Annotated[bool, typer.Option("--quick", help="Look less closely: faster and coarser.")] = False,
    resting: Annotated[
        bool, typer.Option("--resting", help="Mark all that could move, such as people and animals, also at rest.")
    ] = False,
    formats: Annotated[
        list[str] | None,
        typer.Option(
            "--format",
            help="Also write coco or ytvis (JSON), cutout (video with alpha), green (on green) or rgba (pictures with "
            "alpha); may be repeated. PNG masks are always written.",
        ),
    ] = None,
    objects: Annotated[
        list[int] | None,
        typer.Option("--object", min=1, help="Number of an object that these pictures show; may be repeated."),
    ] = None,
    min_size: Annotated[
        float, typer.Option(min=0, max=1, help="Leave out objects that cover less of the frame, 0 to 1.")
    ] = ObjectOptions.min_size,
    min_seconds: Annotated[
        float, typer.Option(min=0, help="Leave out objects that are seen for less.")
    ] = ObjectOptions.min_seconds,
    model: Annotated[
        str | None,
        typer.Option(help="A model of your own: models:/NAME@alias, models:/NAME/3, runs:/ID, or a folder."),
    ] = None,
    adapt: Annotated[
        int, typer.Option(min=0, help="With --model: train it as many steps on each clip first (GWM, Table 4: 20).")
    ] = 0,
    crf: Annotated[
        Literal["gwm", "rcf"] | None, typer.Option(help="With --model: refine masks by a dense CRF.")
    ] = None,
    look: Annotated[
        bool, typer.Option("--review", help="Then open them in the browser, to correct them by a few clicks.")
    ] = False,
    plan: Annotated[
        bool, typer.Option("--plan", help="Only tell how long it takes and how much is written, by a small sample.")
    ] = False,
) -> None:
    """Find what moves in any video: an overlay to look at, and masks for every frame. Needs no model and no labels.

    Every object has a number that it keeps. Where nothing moves masks are empty, unless --resting is given. A single
    image gets a mask of what could move. The same command with another --format only adds that.
    """
    from pipelines.masks import choose_options, name_job, name_version, write_masks
    from pipelines.runtime import ConsoleProgress, load_settings
    from tasks.tracking import resolve_model

    reference = name_version(model) if model else None
    folder = str(resolve_model(reference, load_settings())) if reference else None
    options = choose_options(
        folder,
        reference=reference,
        quick=quick,
        adapt_steps=adapt,
        formats=formats,
        crf=crf,
        resting=resting,
        objects=ObjectOptions(min_size=min_size, min_seconds=min_seconds),
        chosen=objects,
    )
    job = name_job(folder, out, options, adapt_steps=adapt)
    if plan:
        from pipelines.commands.cost import plan_masks

        plan_masks(inputs, job)
        return
    result = write_masks(inputs, job, ConsoleProgress("segment"))
    rows = notable(result["clips"]) if sys.stdout.isatty() else result["clips"]
    print_table(rows, title=f"segmented; look at {result['page']}, and correct it by gwm review {out}")
    if len(rows) < len(result["clips"]):
        typer.echo(f"and {len(result['clips']) - len(rows)} more without anything to say of them: {result['page']}")
    print_ignored_files(result["ignored_files"])
    if result["hint"]:  # again, below a table that may be long
        typer.echo(result["hint"])
    if look:
        show(out, [row["clip"] for row in result["clips"]])


def notable(rows: Sequence[Mapping[str, Any]]) -> Sequence[Mapping[str, Any]]:
    """Return the rows to read on a terminal: all of a few clips, else those that were rejected or are doubtful."""
    return rows if len(rows) <= _FEW else [row for row in rows if row["status"] != "done"]


def render(
    out: Annotated[str, typer.Argument(help="Folder of this machine to write into.", show_default=False)],
    seed: Annotated[int, typer.Option(min=0, help="Another seed renders other footage.")] = 0,
) -> None:
    """Render the demo's footage: H.264 videos with exact masks and exact optical flow beside them."""
    from pipelines.runtime import ConsoleProgress
    from tasks.footage.rendering import render_footage
    from tasks.storage import location, prove_writable

    place = location(out)
    folder = place.local_path  # raises for a remote place: the encoder needs a real file
    prove_writable(place)
    with ConsoleProgress("render") as progress:
        clips = render_footage(folder, seed=seed, on_progress=progress)
    rows = [
        {"clip": clip.name, "frames": clip.num_frames, "video": str(clip.video), "reused": clip.reused}
        for clip in clips
    ]
    print_table(rows, title=f"rendered into {out}")
