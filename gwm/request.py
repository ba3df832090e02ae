"""The validated arguments for segmenting one clip, which are checked before any network is loaded."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from gwm import arguments as check
from gwm.temporary import TemporaryFolder
from tasks.base.options import ObjectOptions
from tasks.footage.arrays import MemoryFootage, check_frame_rate
from tasks.storage.location import location, prove_writable


@dataclass(frozen=True, kw_only=True)
class ClipRequest:
    """One clip and its outputs. ``footage`` is a path as the user gave it, with its absolute ``uri``, or frames."""

    footage: str | MemoryFootage
    uri: str | None
    frame_rate: float | None
    folder: Path
    temporary: TemporaryFolder | None
    limits: ObjectOptions
    formats: tuple[str, ...]
    chosen: tuple[int, ...]
    on_progress: Callable[[float], None]


def clip_request(
    source: Any, out: Any, formats: Any, objects: Any, min_size: Any, min_seconds: Any, fps: Any, on_progress: Any
) -> ClipRequest:
    """Check the arguments of ``gwm.segment``, the cheap ones first, and prove that the output folder is writable."""
    limits = ObjectOptions(**check.as_numbers(min_size=min_size, min_seconds=min_seconds))
    formats = check.as_formats(formats)
    chosen = check.as_object_ids(objects)
    check.require(on_progress is None or callable(on_progress), "on_progress", on_progress, "a function or None")
    folder = None if out is None else location(check.as_path("out", out, "a local folder")).local_path
    footage: str | MemoryFootage
    if check.is_path(source):
        if (frame_rate := check.as_numbers(fps=fps).get("fps")) is not None:
            check_frame_rate(frame_rate)
        footage = check.as_path("source", source, "a path or URI")
        uri = check.single_clip(footage)
    else:
        footage = MemoryFootage(source, **check.as_numbers(fps=fps))
        uri = None
        frame_rate = None
    check.known_formats(formats, chosen)
    temporary = None
    if folder is None:
        temporary = TemporaryFolder()
        folder = temporary.path
    prove_writable(location(folder))
    return ClipRequest(
        footage=footage,
        uri=uri,
        frame_rate=frame_rate,
        folder=folder,
        temporary=temporary,
        limits=limits,
        formats=formats,
        chosen=chosen,
        on_progress=on_progress or (lambda fraction: None),
    )
