"""Properties and methods that classes of ``tasks`` had. ``aliases.py`` adds them, so this imports none of them."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from typing import Any

from model._legacy.importer import resolve

num_ingested = property(lambda summary: summary.num("ingested"))
num_skipped = property(lambda summary: summary.num("skipped"))
num_rejected = property(lambda summary: summary.num("rejected"))
num_renamed = property(lambda summary: summary.num("renamed"))
num_removed = property(lambda summary: summary.num("removed"))
num_frames = property(lambda summary: sum(video.num_frames for video in summary.videos))
to_remove = property(lambda plan: plan.gone if plan.policy.prune else ())
prune = property(lambda plan: plan.policy.prune)
reference = property(lambda plan: "quality")
can_score = property(lambda plan: lambda champion: True)
first_overrides = property(lambda plan: lambda sample: ())


def file_names(folder: Any) -> Iterator[str]:
    """Yield the names of the files in a ``Location``."""
    return (each.name for each in folder.list())


def folder_names(folder: Any) -> Iterator[str]:
    """Yield the names of the folders in a ``Location``."""
    return (each.name for each in folder.list_folders())


def read_lines(file: Any) -> Iterator[str]:
    """Yield the lines of a ``Location``, without their ends."""
    return (line.decode() for line in file.read_bytes().splitlines())


def to_json(counter: Any) -> dict[str, int]:
    """Return the state of a ``SkipCounter``."""
    return {"total": counter.total, "in_a_row": counter.in_a_row}


@classmethod  # type: ignore[misc]
def from_json(kind: Any, state: Mapping[str, int] | None) -> Any:
    """Return the ``SkipCounter`` with this state."""
    return kind(**state or {})


def label_file(window: Any, teacher: str) -> Any:
    """Return the file of a ``Window``'s pseudo-labels."""
    return resolve("tasks.dataset.pseudo_labels:label_file")(window, teacher)


def forget_recordings(store: Any, uris: Collection[str]) -> None:
    """Delete from an ``EventStore`` the events that earlier scans found in these files."""
    store.remove_events([record["id"] for record in store.recorded_events() if record["file"] in uris])
