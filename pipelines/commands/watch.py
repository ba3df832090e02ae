"""``gwm watch``."""

from __future__ import annotations

import shlex
import signal
from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Annotated

import typer

from pipelines.commands.options import Only, split
from tasks.base.errors import InputError, printable
from tasks.base.text import plural

if TYPE_CHECKING:
    from tasks.watch.records import Event
    from tasks.watch.watcher import Watcher

Sources = Annotated[
    list[str] | None,
    typer.Argument(
        help="Camera URLs (rtsp, rtmp, http), a YAML file of cameras, /dev/video0, - for stdin, or recordings: videos, "
        "folders, globs or URIs. Without any, only the page of --out is served.",
        show_default=False,
    ),
]


def watch(
    sources: Sources = None,
    out: Annotated[str, typer.Option(help="Local folder for events.jsonl and the clips.")] = "watch",
    model: Annotated[
        str | None,
        typer.Option(
            help="A trained detector or a real-time model. models:/gwm@champion follows the version that is best on "
            "streams, without a restart."
        ),
    ] = None,
    only: Only = None,
    record: Annotated[bool, typer.Option("--record", help="Save training samples to GWM_FOOTAGE.")] = False,
    record_minutes: Annotated[float, typer.Option(help="With --record: minutes per camera and day.")] = 10.0,
    keep: Annotated[
        str | None,
        typer.Option(
            help="Disk space for clips; the oldest are deleted first, and events never. By default, live cameras get "
            "10GB, and all clips of recordings stay."
        ),
    ] = None,
    certificate: Annotated[
        str | None, typer.Option(help="PEM file with the TLS certificate of the camera at a URL, or of its authority.")
    ] = None,
    as_json: Annotated[bool, typer.Option("--json", help="Print each event as JSON when it starts and ends.")] = False,
    port: Annotated[int, typer.Option(min=0, max=65535, help="Local port of the page; 0 picks a free one.")] = 0,
    browser: Annotated[bool, typer.Option("--browser", help="Open the page in a browser.")] = False,
) -> None:
    """Watch fixed cameras, or scan their recordings: one event, with a clip, for each object that moves.

    A page on this machine shows the cameras, the events and their counts; draw zones and counting lines there. Cameras
    are reconnected until you press Ctrl-C. Recordings are scanned as fast as possible.
    """
    import webbrowser

    from pipelines.loopback import single_use_address
    from pipelines.runtime.environment import load_settings
    from pipelines.watch.app import watch_page
    from tasks.compute.allocation import use_threads
    from tasks.watch.options import WatchOptions
    from tasks.watch.sources import find_cameras
    from tasks.watch.watcher import Watcher

    settings = load_settings()
    options = WatchOptions.parse(
        settings,
        out=out,
        model=model,
        keep=keep,
        record_minutes=record_minutes,
        record=record,
        only=tuple(split(only) or ()),
    )
    if not sources and not (options.out and (options.out / "events.jsonl").exists()):
        raise InputError(f"no source, and no events in {out}: expected a camera's URL, a YAML file or recordings")
    cameras = find_cameras(sources or (), out=options.out, certificate=certificate)
    is_scan = bool(cameras) and all(camera.recordings for camera in cameras)
    use_threads(1)
    num_events = 0
    with (
        Watcher(cameras, options, settings, announce=lambda line: typer.echo(line, err=True)) as watcher,
        _stopped_by_signals(watcher) as signals,
        watch_page(watcher, port=port) as address,
    ):
        what = f"{'scanning' if is_scan else 'watching'} {plural(len(cameras), 'camera')}" if cameras else out
        typer.echo(f"{what}: {address}\npress Ctrl-C to stop", err=True)
        if browser:
            webbrowser.open(single_use_address(address))
        for event in watcher.events():
            num_events += event.end is not None
            if as_json or event.end is not None:
                typer.echo(event.to_json() if as_json else _describe(event))
    if cameras:
        typer.echo(f"{plural(num_events, 'event')}; to browse them: gwm watch --out {shlex.quote(out)}", err=True)
    if is_scan and signals:
        raise typer.Exit(128 + signals[0])


@contextmanager
def _stopped_by_signals(watcher: Watcher) -> Iterator[list[int]]:
    """Let Ctrl-C and SIGTERM end the open events in order. Yields the list of the signals that have arrived."""
    received: list[int] = []

    def stop(number: int, _: object) -> None:
        received.append(number)
        watcher.stop()

    handlers = {number: signal.signal(number, stop) for number in (signal.SIGINT, signal.SIGTERM)}
    try:
        yield received
    finally:
        for number, handler in handlers.items():
            signal.signal(number, handler)


def _describe(event: Event) -> str:
    assert event.end is not None
    passed = dict.fromkeys([*event.zones, *(f"{each.line} {each.direction}" for each in event.crossings)])
    seconds = f"{(event.end - event.start).total_seconds():.1f} s"
    start = f"{event.start:%Y-%m-%d %H:%M:%S}{' (guessed)' if event.time_source == 'modified' else ''}"
    parts = (start, event.camera, event.kind, seconds, ", ".join(passed), event.clip)
    return printable("  ".join(filter(None, parts)))
