"""``gwm.watch``."""

from __future__ import annotations

import logging
from collections.abc import Generator, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from gwm.entry import entry_point

if TYPE_CHECKING:
    from tasks.watch.records import Event
    from tasks.watch.watcher import Watcher


@entry_point()
def watch(
    source: str | Path | Sequence[str | Path],
    *,
    out: str | Path | None = None,
    model: str | Path | None = None,
    starts: bool = False,
    keep: str | None = None,
    record: bool = False,
    record_minutes: float | None = None,
    certificate: str | Path | None = None,
) -> Generator[Event, None, None]:
    """Watch fixed cameras or scan their recordings, and yield the same events as the command ``gwm watch``.

    ```python
    for event in gwm.watch("rtsp://gate.local/stream", out="watch"):
        print(event.start, event.crossings, event.clip)
    ```

    The cameras run in the background from the first ``next`` on, so a slow loop loses no event. The iterator ends with
    the recordings. Live cameras are reconnected until it is closed. Warnings go to the logger ``gwm``.

    Args:
        source: One or more of: a camera's URL, a YAML file of cameras with their zones and lines, a device such as
            ``/dev/video0``, ``-`` for stdin, a video, a folder of videos, or a glob.
        out: Local folder for ``events.jsonl``, thumbnails and clips. With None nothing is stored.
        model: A trained detector or a real-time model; None is the bundled one, which also takes over in scenes on
            which a detector has not been shown to work. ``models:/gwm@champion`` follows the version of ``gwm`` that
            is best on streams, through promotions and rollbacks.
        starts: Also yield each event as soon as its object is confirmed, with an ``end`` of None.
        keep: Disk space for clips; the oldest are deleted first, and events never. With None, the clips of live
            cameras get 10 GB, and those of recordings all stay.
        record: Save training samples to ``GWM_FOOTAGE``.
        record_minutes: Minutes of such samples per camera and day; None means 10.
        certificate: A PEM file with the TLS certificate of the camera at a URL, or of its authority. With None, one of
            the system's authorities must have issued it.

    Returns:
        An iterator over the events, each when it has ended.

    Raises:
        InputError: If an argument or the YAML file is invalid, or a path holds no video.
        FootageError: While iterating, if every camera refuses its password or has an untrusted certificate, or no
            recording can be decoded.
        GwmError: While iterating, if ``out`` is not writable or in use, or the model cannot be loaded.
    """
    from gwm import arguments as check
    from tasks.base.settings import Settings
    from tasks.watch.options import WatchOptions
    from tasks.watch.sources import find_cameras
    from tasks.watch.watcher import Watcher

    expected = "a URL, a path, or a list of them"
    sources = source if isinstance(source, list | tuple) else [source]
    check.require(bool(sources), "source", source, expected)
    check.require(isinstance(keep, str | None), "keep", keep, 'a size such as "10GB"')
    flags = check.as_flags(starts=starts, record=record)
    settings = Settings()
    options = WatchOptions.parse(
        settings,
        out=None if out is None else check.as_path("out", out, "a local folder"),
        model=None if model is None else check.as_path("model", model, check.MODEL),
        keep=keep,
        record=flags["record"],
        **check.as_numbers(record_minutes=record_minutes),
    )
    cameras = find_cameras(
        [check.as_path("source", each, expected) for each in sources],
        out=options.out,
        certificate=None if certificate is None else check.as_path("certificate", certificate, "a PEM file"),
    )
    logger = logging.getLogger("gwm")
    announce = logger.info if logger.isEnabledFor(logging.INFO) else None
    return _events(Watcher(cameras, options, settings, logger, announce), starts=flags["starts"])


def _events(watcher: Watcher, *, starts: bool) -> Generator[Event, None, None]:
    with entry_point(), watcher:
        yield from (event for event in watcher.events() if starts or event.end is not None)
