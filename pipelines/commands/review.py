"""``gwm review`` and ``gwm label``."""

from __future__ import annotations

import shlex
import signal
import threading
from collections.abc import Sequence
from typing import Annotated, Literal

import typer

from pipelines.commands.data import DatasetUri
from pipelines.commands.options import OptionalModel
from tasks.base.text import plural


def review(
    folder: Annotated[str, typer.Argument(help="Output folder of gwm segment, or one clip in it.")] = "segmented",
    port: Annotated[int, typer.Option(min=0, max=65535, help="Local port; 0 picks a free one.")] = 0,
    browser: Annotated[bool, typer.Option("--browser/--no-browser", help="Open the page in a browser.")] = True,
) -> None:
    """Inspect and correct masks in the browser; each click is propagated through the clip.

    The server listens on this machine only. Every correction is stored immediately, so you can stop at any time.
    """
    show(folder, port=port, opens=browser)


def label(
    dataset: DatasetUri,
    model: OptionalModel = None,
    out: Annotated[str, typer.Option(help="Output folder.")] = "to-label",
    count: Annotated[int, typer.Option(min=1, max=1000, help="Number of frames.")] = 10,
    export: Annotated[
        Literal["coco", "yolo"] | None, typer.Option(help="Write the frames for a labelling tool instead.")
    ] = None,
    port: Annotated[int, typer.Option(min=0, max=65535, help="Local port; 0 picks a free one.")] = 0,
    browser: Annotated[bool, typer.Option("--browser/--no-browser", help="Open the page in a browser.")] = True,
) -> None:
    """Choose frames that are worth labelling, segment them, and open them for correction.

    Afterwards, `gwm retrain --labels` with the output folder learns from the frames that you have saved.
    """
    from pipelines.masks import choose_predictor, resolve_alias
    from pipelines.runtime.environment import load_settings
    from pipelines.runtime.progress import ConsoleProgress
    from tasks.base.errors import InputError
    from tasks.compute.allocation import select_device
    from tasks.dataset.catalog import open_dataset
    from tasks.inspection.proposals import propose_frames, segment_proposals, write_for_review, write_for_tool
    from tasks.registry.registry import resolve_model
    from tasks.storage.location import location, prove_writable

    settings = load_settings()
    place = location(out)
    if not export:
        place.local_path  # noqa: B018 - raises now for a remote folder, which cannot be reviewed
    elif place.list(recursive=True):
        raise InputError(f"{out} is not empty, and may hold your corrections: name another folder with --out")
    prove_writable(place)
    frames = propose_frames(open_dataset(dataset), count)
    reference = resolve_alias(model) if model else None
    spec = choose_predictor(str(resolve_model(reference, settings)) if reference else None, reference)
    loaded = spec.load(select_device(settings))
    with ConsoleProgress("segment") as progress:
        proposals = segment_proposals(frames, loaded, progress)
        if export:
            write_for_tool(proposals, loaded, place, export)
        else:
            names = write_for_review(proposals, loaded, place)
    if export:
        typer.echo(f"{out} has {plural(len(frames), 'model-labelled frame')}: correct them, and keep their names")
    else:
        typer.echo("correct each frame until all objects are right, and save it; mark one that is right as reviewed")
        show(out, names, port=port, opens=browser)
    typer.echo(f"to learn from them, add to your gwm retrain: --labels {shlex.quote(out)}")


def wait_for_interrupt() -> None:
    """Block until Ctrl-C, SIGTERM or a closed terminal raises KeyboardInterrupt."""
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.default_int_handler)
    threading.Event().wait()


def show(folder: str, first: Sequence[str] = (), *, port: int = 0, opens: bool = True) -> None:
    """Serve the review page until Ctrl-C. ``first`` names the clips to list before the others."""
    import webbrowser
    from contextlib import suppress

    from pipelines.loopback import single_use_address
    from pipelines.review.server import review_page
    from tasks.base.errors import InputError
    from tasks.segmentation.results.result_folder import RESULT_FILE
    from tasks.storage.location import location

    place = location(folder).local_path
    if place.is_file():
        raise InputError(
            f"{folder} is a file: `gwm segment {folder} --review` segments it and then opens the review page"
        )
    if (place / RESULT_FILE).exists():  # the folder of a single clip
        first = [place.name]
        place = place.parent
    with review_page(place, first, port=port) as page:
        typer.echo(f"review at {page.address}\npress Ctrl-C to stop")
        if opens:
            webbrowser.open(single_use_address(page.address))
        with suppress(KeyboardInterrupt):
            wait_for_interrupt()
    if unsaved := page.session.unsaved():
        typer.echo(f"unsaved corrections in {', '.join(unsaved)}: run gwm review again and click Save")
