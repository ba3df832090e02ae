"""``gwm segment`` and ``gwm render``."""

from __future__ import annotations

import gc
import shlex
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import replace
from functools import partial
from typing import Annotated, Any, Literal

import typer

from pipelines.commands.options import Only, OptionalModel, Quick, Resting, Sam2, Subject, split
from pipelines.commands.review import show
from pipelines.commands.tables import print_ignored_files, print_table
from tasks.base.options import ObjectOptions
from tasks.base.text import plural

_MAX_ROWS = 40  # about one screen of a terminal

Inputs = Annotated[
    list[str], typer.Argument(help="Videos, folders of frames, single images, globs or URIs.", show_default=False)
]


def segment(
    inputs: Inputs,
    out: Annotated[str, typer.Option(help="Output folder.")] = "segmented",
    quick: Quick = False,
    resting: Resting = False,
    subject: Subject = False,
    sam2: Sam2 = False,
    formats: Annotated[
        list[str] | None,
        typer.Option(
            "--format",
            help="Also write coco or ytvis (JSON), yolo (polygons), mot (MOTChallenge tracker results, not ground "
            "truth), csv (a row per object and frame), cutout "
            "(video with alpha), green (green-screen video) or rgba (PNG frames with alpha); repeatable.",
        ),
    ] = None,
    tables_only: Annotated[
        bool, typer.Option("--tables-only", help="With --format: leave out masks/ and the overlay, which is faster.")
    ] = False,
    objects: Annotated[
        list[int] | None,
        typer.Option("--object", min=1, help="Show only this object id in cutout, green and rgba; repeatable."),
    ] = None,
    only: Only = None,
    min_size: Annotated[
        float, typer.Option(min=0, max=1, help="Drop objects that cover less than this fraction of the frame.")
    ] = ObjectOptions.min_size,
    min_seconds: Annotated[
        float, typer.Option(min=0, help="Drop objects that are visible for less than this many seconds.")
    ] = ObjectOptions.min_seconds,
    model: OptionalModel = None,
    max_pixels: Annotated[
        int | None,
        typer.Option(
            help="Analyse a static camera at about this many pixels per frame, such as 230400 for 640 x 360. More "
            "pixels find smaller objects, and take longer.",
            show_default=False,
        ),
    ] = None,
    adapt: Annotated[
        int, typer.Option(min=0, help="With --model: steps of test-time adaptation per clip (GWM, Table 4, uses 20).")
    ] = 0,
    crf: Annotated[
        Literal["gwm", "rcf"] | None, typer.Option(help="With --model: refine masks with this paper's dense CRF.")
    ] = None,
    look: Annotated[bool, typer.Option("--review", help="Afterwards, open the results in `gwm review`.")] = False,
    plan: Annotated[
        bool, typer.Option("--plan", help="Only estimate the run time and the output size, from a small sample.")
    ] = False,
    frame_rate: Annotated[
        float | None,
        typer.Option(min=0.01, max=1000, help="True frames per second; replaces the times in the files."),
    ] = None,
) -> None:
    """Segment and track the moving objects in videos. Needs no training, prompts or labels.

    Writes an overlay video, a mask for every frame and an HTML page. Each object keeps its id throughout the clip.
    Where nothing moves the masks are empty, unless you pass --resting. A photo gets the mask of its main object,
    also in a folder of unrelated photos. Running the command again with another --format only adds that format.
    """
    with _loading_libraries():
        from pipelines.commands.long_footage import announce_long_run
        from pipelines.masks import choose_predictor, resolve_alias, write_masks
        from pipelines.runtime.environment import load_settings
        from pipelines.runtime.progress import ConsoleProgress
        from tasks.footage.frames import DecodeOptions
        from tasks.registry.registry import resolve_model
        from tasks.segmentation.runs.clip_run import SegmentOptions

        reference = resolve_alias(model) if model else None
        folder = str(resolve_model(reference, load_settings())) if reference else None
    spec = choose_predictor(
        folder, reference, adapt_steps=adapt, quick=quick, resting=resting, subject=subject, sam2=sam2, crf=crf
    )
    limits = ObjectOptions(min_size=min_size, min_seconds=min_seconds, only=tuple(split(only) or ()))
    spec = replace(spec, limits=limits, max_pixels=max_pixels)
    decode = DecodeOptions(assumed_frame_rate=frame_rate)
    options = SegmentOptions(
        decode=decode, formats=tuple(formats or ()), chosen=tuple(objects or ()), tables_only=tables_only
    )
    if plan:
        from pipelines.commands.cost import plan_masks

        plan_masks(inputs, spec, options)
        return
    progress = ConsoleProgress("segment")
    announce = partial(announce_long_run, inputs, spec, options, progress)
    result = write_masks(inputs, spec, out, progress, options, announce)
    rows = notable(result["clips"]) if sys.stdout.isatty() else result["clips"]
    print_table(rows, title="segmented")
    if num_hidden := len(result["clips"]) - len(rows):
        typer.echo(f"and {plural(num_hidden, 'more clip')} without warnings")
    print_ignored_files(result["ignored_files"])
    typer.echo(f"results: {result['page']}; to correct them: gwm review {shlex.quote(out)}")
    if result["hint"]:  # repeated here, because a long table may have pushed it off the screen
        typer.echo(result["hint"])
    if look:
        show(out, [row["clip"] for row in result["clips"]])


@contextmanager
def _loading_libraries() -> Iterator[None]:
    """Keep the garbage collector from scanning the objects of torch and MLflow, during their import and at exit.

    The decoder's process starts meanwhile.
    """
    if "torch" in sys.modules:  # a program that calls the command keeps its collector and its allocator
        yield
        return
    gc.disable()
    try:
        from model.memory import reuse_frame_memory
        from tasks.decoding.server_handle import prepare_decoder

        reuse_frame_memory()
        prepare_decoder()
        yield
    finally:
        gc.freeze()
        gc.enable()


def notable(rows: Sequence[Mapping[str, Any]]) -> Sequence[Mapping[str, Any]]:
    """Return the rows to show on a terminal: all if they fit, otherwise those with a rejection or a warning."""
    return rows if len(rows) <= _MAX_ROWS else [row for row in rows if row["status"] != "done"]


def render(
    out: Annotated[str, typer.Argument(help="Local output folder.", show_default=False)],
    seed: Annotated[int, typer.Option(min=0, help="Random seed of the scenes.")] = 0,
) -> None:
    """Render synthetic demo videos (H.264) with ground-truth masks and optical flow."""
    from pipelines.runtime.progress import ConsoleProgress
    from tasks.storage.location import location, prove_writable
    from tasks.synthetic.footage import render_footage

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
