"""``gwm review``."""

from __future__ import annotations

import signal
import threading
from collections.abc import Sequence
from typing import Annotated

import typer


def review(
    folder: Annotated[str, typer.Argument(help="Output folder of gwm segment, or one clip in it.")] = "segmented",
    port: Annotated[int, typer.Option(min=0, max=65535, help="Local port; 0 picks a free one.")] = 0,
    browser: Annotated[bool, typer.Option("--browser/--no-browser", help="Open the page in a browser.")] = True,
) -> None:
    """Inspect and correct masks in the browser; each click is propagated through the clip.

    The server listens on this machine only. Every correction is stored immediately, so you can stop at any time.
    """
    show(folder, port=port, opens=browser)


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
