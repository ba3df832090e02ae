"""Summaries of finished clips. They let a later run skip those clips and still list them on the overview page."""

from __future__ import annotations

import hashlib
import json
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from pydantic import TypeAdapter

from tasks.base.credentials import conceal, reveal_all
from tasks.base.errors import NewerReleaseError, StorageError
from tasks.base.local_paths import hide_path
from tasks.base.release import stamped, unstamped
from tasks.segmentation.objects import OBJECT_FOLDER, WIDE_IDS_FORMAT
from tasks.segmentation.results.cards import ClipCard, card_of
from tasks.segmentation.results.result_folder import CORRECTIONS_FILE, POSTER_FILE, RESULT_FILE
from tasks.segmentation.results.write import MASK_FOLDER, ClipSummary
from tasks.storage.location import Location, location
from tasks.visualisation.pages import jpeg_of

SUMMARY_FILE = ".summary.json"
_Summary = TypeAdapter(ClipSummary)


def cache_key(*parts: object) -> str:
    """Return a cache key: the hash of everything that a result depends on, given as plain values."""
    return hashlib.sha256(reveal_all(repr(parts)).encode()).hexdigest()


def write_summary(folder: Path, request: str, summary: ClipSummary) -> None:
    """Store a clip's summary with its cache key. Of its images only the poster is kept, also as a separate file.

    The summary gets the format number of the folder's ``result.json``, because older releases check only this one.
    """
    number = json.loads((folder / RESULT_FILE).read_bytes()).get("format", 1)
    stored = _Summary.dump_python(summary.without_pictures(), mode="json", exclude={"counts"})
    stored["source"] = hide_path(summary.source)
    record = stamped({"request": request, "summary": stored}, number)
    (folder / SUMMARY_FILE).write_text(json.dumps(record), encoding="utf-8")
    (folder / POSTER_FILE).write_bytes(jpeg_of(summary.poster))


def read_summary(result: Location) -> tuple[str, ClipSummary] | None:
    """Return the key and the summary of a complete result; None if the clip has to be segmented.

    Raises NewerReleaseError for a result in a newer format, which must not be overwritten.
    """
    if not (result / RESULT_FILE).exists() or (found := _read(result)) is None:
        return None
    _, summary = found
    is_complete = all(len((result / name).list()) == summary.num_frames for name in (MASK_FOLDER, OBJECT_FOLDER))
    return found if is_complete else None


def read_any_summary(result: Path) -> tuple[str, ClipSummary | None]:
    """Return the cache key and summary of a result, whatever its options. Early releases wrote neither."""
    return _read(location(result)) or ("", None)


def cache_key_of(result: Path) -> str:
    """Return the cache key of a result; empty for early releases."""
    return read_any_summary(result)[0]


def cuts_of(result: Path) -> tuple[int, ...]:
    """Return the first frame of every chunk but the first. Chunks are shots, or minutes of long shots."""
    summary = read_any_summary(result)[1]
    return tuple(first for first, _ in summary.pieces[1:]) if summary else ()


def _read(result: Location) -> tuple[str, ClipSummary] | None:
    file = result / SUMMARY_FILE
    try:
        record = json.loads(file.read_bytes())
        if isinstance(record, list):  # legacy format
            record = dict(zip(("request", "summary"), record, strict=True))
        record = unstamped(record, file.uri, known=WIDE_IDS_FORMAT)
        summary = _Summary.validate_json(json.dumps(record["summary"]))
        return str(record["request"]), replace(summary, source=conceal(summary.source))
    except NewerReleaseError:
        raise
    except (StorageError, ValueError, KeyError, AttributeError):  # missing or damaged
        return None


def review_status(result: Location) -> str | None:
    """Return "corrected" or "reviewed" for a result that was saved in ``gwm review``, otherwise None."""
    with suppress(StorageError, ValueError, KeyError, TypeError):
        return "corrected" if json.loads((result / RESULT_FILE).read_bytes())["review"]["corrections"] else "reviewed"
    return None


def has_manual_work(result: Location) -> bool:
    """Return whether a result was saved in ``gwm review`` or has unsaved corrections."""
    return (result / CORRECTIONS_FILE).exists() or review_status(result) is not None


def read_card(result: Location, written: float) -> ClipCard | None:
    """Return the card of a result written at Unix time ``written``, and add the poster file that early releases lack.

    Returns None if the folder has disappeared or another program wrote its ``RESULT_FILE``.
    """
    with suppress(NewerReleaseError):  # result.json, read below, is enough for a card
        if found := _read(result):
            _, summary = found
            if not (result / POSTER_FILE).exists():
                (result / POSTER_FILE).write_bytes(jpeg_of(summary.poster))
            return replace(card_of(summary, written), name=result.name, review=review_status(result))
    try:
        record = json.loads((result / RESULT_FILE).read_bytes())
        return ClipCard(
            name=result.name,
            source=conceal(str(record["source"])),
            num_frames=int(record["num_frames"]),
            num_empty_frames=int(record["num_empty_frames"]),
            written=written,
            review=review_status(result),
        )
    except (StorageError, ValueError, KeyError, TypeError):
        return None
