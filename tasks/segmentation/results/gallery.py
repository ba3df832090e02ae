"""The overview page of an output folder, which can search, filter and sort thousands of clips.

It works from a local disk without external scripts, and lazily loads the poster image stored with each clip. Its data
is embedded as JSON with one line per clip, which doubles as a cache: a later run reads only the results that changed.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import asdict, replace
from itertools import takewhile
from typing import Any

from markupsafe import Markup
from pydantic import TypeAdapter, ValidationError

from model.threads import mapped
from tasks.base.credentials import conceal, map_strings, redact
from tasks.base.errors import Rejection, StorageError
from tasks.base.local_paths import without_folder, without_folders
from tasks.footage.files import natural_key
from tasks.segmentation.results.finished import ClipCard, read_card
from tasks.segmentation.results.result_folder import PAGE_FILE, ResultFolder
from tasks.storage.location import Location
from tasks.visualisation.pages import render_into

_FIRST_LINE = '<script type="application/json" id="clips">['
_REJECTIONS = '<script type="application/json" id="rejections">'
_Card = TypeAdapter(ClipCard)
_READ_AT_ONCE = 8


def write_gallery(
    results: ResultFolder, made: Iterable[ClipCard], rejections: Sequence[Rejection], *, is_last: bool = True
) -> str:
    """Write the overview page and return its URI.

    Args:
        results: The output folder.
        made: Clips that the caller has just written.
        rejections: Inputs that the run rejected.
        is_last: Also scan the folder for other results. Intermediate updates skip this, because scanning thousands of
            results would stall the workers that wait for their next clip.
    """
    page = results.place / PAGE_FILE
    known = read_page(page)
    known.update((card.name, card) for card in made)

    def write(names: Iterable[str]) -> None:
        cards = (replace(card, source=without_folder(card.source)) for card in map(known.get, names) if card)
        with results.scratch(PAGE_FILE) as folder:
            render_into(
                folder / PAGE_FILE,
                "clips.html",
                title="Segmented footage",
                clips=_lines(_Card.dump_python(card, mode="json", exclude_defaults=True) for card in cards),
                rejections=_lines(asdict(_without_local_folders(each)) for each in rejections),
                first_line=Markup(_FIRST_LINE),
            )
            page.upload(folder / PAGE_FILE)

    try:
        if not is_last:
            write(sorted(known, key=natural_key))
            return page.uri
        for found in results.listings_for_page():
            changed = [(name, when) for name, when in found if _is_outdated(known.get(name), when)]
            read = mapped(lambda each: read_card(results.place / each[0], each[1]), changed, _READ_AT_ONCE)
            known.update((each.name, each) for each in read if each)
            write(name for name, _ in found)
    except OSError as error:
        raise StorageError(f"can not write {page.uri}: {error}") from error
    return page.uri


def _without_local_folders(rejection: Rejection) -> Rejection:
    detail = without_folders(rejection.detail, rejection.source)
    return replace(rejection, source=without_folder(rejection.source), detail=detail)


def _is_outdated(card: ClipCard | None, written: float) -> bool:
    """Return whether a result has to be read again. The pages of 0.6.0 and earlier lack the names of objects."""
    return card is None or card.written != written or (card.review == "corrected" and not card.object_names)


def refresh_gallery(results: ResultFolder) -> None:
    """Update an existing overview page after a result has changed, keeping its list of rejected inputs."""
    page = results.place / PAGE_FILE
    if page.exists():
        listed = page.read_bytes().decode(errors="replace").partition(_REJECTIONS)[2].partition("</script>")[0]
        write_gallery(results, (), [Rejection(**map_strings(each, redact)) for each in json.loads(listed or "[]")])


def _lines(records: Iterable[Mapping[str, Any]]) -> Iterator[Markup]:
    """Yield JSON with ``<`` escaped, so that no record can close the script element around it."""
    return (Markup(json.dumps(record).replace("<", "\\u003c")) for record in records)


def read_page(page: Location) -> dict[str, ClipCard]:
    """Return the clips listed on an existing page, by name; empty if the page is missing or has another format."""
    known: dict[str, ClipCard] = {}
    with suppress(StorageError, ValidationError, ValueError):
        lines = iter(page.read_bytes().decode().split("\n"))
        if _FIRST_LINE in lines:  # advances the iterator past that line
            for line in takewhile(lambda line: line != "]</script>", lines):
                card = _Card.validate_json(line.rstrip(","))
                known[card.name] = replace(card, source=conceal(card.source))
    return known
