"""Gives cameras the names under which an output folder knows them, and records those of new ones."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import suppress

from tasks.base.errors import StorageError
from tasks.watch.regions import Regions, validated
from tasks.watch.sources import Camera, named
from tasks.watch.store import EventStore
from tasks.watch.upgrade import former_names


def enrol(
    cameras: Sequence[Camera], store: EventStore, warn: Callable[[str], None]
) -> tuple[list[Camera], dict[str, Regions]]:
    """Return the cameras with their lasting names, and the drawn regions by name.

    A camera of an earlier release keeps its name. If it is now split or merged, its successors get its regions.
    """
    known = store.read_document("sources")
    drawn = {name: validated(Regions, each, "regions.json") for name, each in store.read_document("regions").items()}
    configured = {each.name for each in cameras if each.identity is None}
    legacy = {*drawn, *store.read_document("state")} - known.keys() - configured
    new = [each for each in named(cameras, known) if each.name not in known]
    files = {each["file"]: each["camera"] for each in store.recorded_events()} if legacy and new else {}
    formers = former_names(new, legacy, files, warn)
    inherited = {}
    num_heirs = Counter(name for names in formers for name in names)
    for camera, names in zip(new, formers, strict=True):
        if camera.identity and len(names) == 1 and num_heirs[names[0]] == 1:
            known[names[0]] = camera.identity.hashes
            continue
        for name in (name for name in names if name in drawn and name != camera.name):
            inherited[camera.name] = drawn[camera.name] = drawn.get(camera.name, Regions()).joined(drawn[name])
            warn(f"{camera.name} has the regions that were drawn on {name!r}; check them on the page")
    cameras = named(cameras, known)
    known |= {each.name: each.identity.hashes if each.identity else known.get(each.name, ()) for each in cameras}
    with suppress(StorageError):  # a watcher must start on a full disk too
        if inherited:
            store.write_document("regions", {name: each.model_dump() for name, each in drawn.items()})
        if cameras:
            store.write_document("sources", known)
    return cameras, drawn
