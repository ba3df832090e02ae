"""What a scan is about to read: each camera's files, their time span, and where those times come from."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence

from tasks.base.errors import GwmError
from tasks.base.limits import DecodeLimits
from tasks.base.text import plural
from tasks.decoding.feed_session import Feed
from tasks.footage.files import base_name
from tasks.watch.recordings import Recording, Span, recording_span
from tasks.watch.records import local_time
from tasks.watch.sources import Camera

_ORIGINS = {
    "metadata": "the video's creation time",
    "modified": "the modification time (a guess)",
    "sequence": "the end of the previous file",
}


def describe_recordings(camera: Camera, limits: DecodeLimits) -> str:
    """Return one line about a camera's recordings."""
    files = camera.recordings
    spans = list(_spans(camera.recordings, limits))
    names = " to ".join(base_name(each.uri) for each in dict.fromkeys((files[0], files[-1])))
    text = f"{camera.name}: {plural(len(files), 'file')} ({names})"
    if not spans:
        return f"{text}, unreadable"
    start, end = local_time(min(span.start for _, span in spans)), local_time(max(span.end for _, span in spans))
    counts = Counter(_ORIGINS.get(span.source, f"the path ({each.facts.origin})") for each, span in spans)
    origins = ", ".join(origin if n == len(files) else f"{origin} for {n}" for origin, n in counts.items())
    return f"{text}, {start:%Y-%m-%d %H:%M:%S %Z} to {end:%Y-%m-%d %H:%M:%S %Z}; times from {origins}"


def _spans(files: Sequence[Recording], limits: DecodeLimits) -> Iterator[tuple[Recording, Span]]:
    """Read only the headers that matter: of files without a time in their path, and of the last recording."""
    span = None
    for each in files:
        duration = None
        created = ""
        modified = 0.0
        if each.facts.start in (None, files[-1].facts.start):
            try:
                with (
                    each.open(limits) as file,
                    Feed(file, base_name(each.uri), limits, max_side=32, interval=1) as feed,
                ):
                    duration, created = feed.open()
                    modified = each.modified()
            except (GwmError, OSError):  # the scan reports it
                continue
        span = recording_span(each.facts, created=created, modified=modified, duration=duration or 0.0, previous=span)
        yield each, span
