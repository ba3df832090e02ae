"""Writes the page and the JSON records of a finished clip, and reads them back.

Its summary lets a later run skip the clip and still list it on the overview page.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import asdict, dataclass, field, replace
from pathlib import Path
from typing import Annotated, Any

from pydantic import Field, TypeAdapter

from model.masks.ids import MAX_8_BIT_ID
from tasks.base.credentials import conceal, map_strings, reveal_all
from tasks.base.errors import NewerReleaseError, StorageError
from tasks.base.local_paths import hide_path, remember_paths, without_folder
from tasks.base.release import VERSION, stamped, unstamped
from tasks.registry.model_files import LoadedModel
from tasks.segmentation.objects import OBJECT_FOLDER, WIDE_IDS_FORMAT
from tasks.segmentation.provenance import PROVENANCE_FILE, MaskProvenance, places_of
from tasks.segmentation.results.result_folder import CORRECTIONS_FILE, PAGE_FILE, POSTER_FILE, RESULT_FILE
from tasks.segmentation.results.write import MASK_FOLDER, ClipSummary
from tasks.segmentation.upgrade import upgraded_summary
from tasks.storage.location import Location, location
from tasks.visualisation.pages import jpeg_of

SUMMARY_FILE = ".summary.json"
_Summary = TypeAdapter(ClipSummary)


@dataclass(frozen=True, kw_only=True, slots=True)
class ClipCard:
    """One clip on the overview page.

    Attributes:
        name: Name of its result folder.
        object_names: The distinct kinds of its objects, or the names that they were given in ``gwm review``.
        size: Height and width. None for a result without a summary, as is ``mean_share``.
        mean_share: Mean foreground fraction of a frame.
        doubt: A warning that says why the masks may be wrong and what to try.
        signs: Further warnings, each with the fraction of frames that it affects.
        adapted: How the model was adapted to the clip, if it was.
        seconds: Processing time.
        written: When the result was written, as a Unix time.
        review: "corrected" or "reviewed" once the clip was saved in ``gwm review``.
        made_by: The version of gwm that made the masks; known only for the clips of this run.
    """

    name: str
    source: str
    num_frames: int
    num_empty_frames: int = 0
    num_objects: int = 0
    object_names: tuple[str, ...] = ()
    size: tuple[int, int] | None = None
    mean_share: float | None = None
    rule: str = "method"
    doubt: str | None = None
    signs: Mapping[str, float] = field(default_factory=dict)
    adapted: str | None = None
    seconds: float = 0.0
    written: float = 0.0
    review: str | None = None
    made_by: Annotated[str | None, Field(exclude=True)] = field(default=None, compare=False)


def card_of(summary: ClipSummary, written: float) -> ClipCard:
    """Return the card of a clip."""
    return ClipCard(
        name=summary.name,
        source=summary.source,
        num_frames=summary.num_frames,
        num_empty_frames=summary.num_empty_frames,
        num_objects=len(summary.objects),
        object_names=tuple(dict.fromkeys(filter(None, (each.name or each.kind for each in summary.objects)))),
        size=summary.size,
        mean_share=round(summary.mean_share, 5),
        rule=summary.rule,
        doubt="; ".join(filter(None, (summary.doubt, *summary.notices))) or None,
        signs=summary.mask_warnings,
        adapted=summary.adaptation.sentence if summary.adaptation else None,
        seconds=round(summary.seconds, 2),
        written=written,
    )


def cache_key(*parts: object) -> str:
    """Return a cache key: the hash of everything that a result depends on, given as plain values."""
    return hashlib.sha256(reveal_all(repr(parts)).encode()).hexdigest()


def write_records(
    folder: Path, summary: ClipSummary, record: Mapping[str, Any], origin: MaskProvenance, request: str
) -> None:
    """Write a clip's page, ``result.json`` (``record``), provenance and summary (``request`` is its cache key)."""
    if any(each.id > MAX_8_BIT_ID for each in summary.objects):
        record = {**record, "format": WIDE_IDS_FORMAT}
    if origin.supervised_model:
        foreground = {**record["foreground"], "label_free": False}
        record = {**record, "foreground": foreground, "supervised_model": origin.supervised_model}
    if origin.labelled_frames:
        foreground = {**record["foreground"], "label_free": False}
        record = {**record, "foreground": foreground, "labelled_frames": origin.labelled_frames}
    record = {**record, **{key: map_strings(record[key], hide_path) for key in ("source", "model") if key in record}}
    model = origin.model.model_copy(update={"reference": without_folder(origin.model.reference)})
    page = replace(summary, source=without_folder(summary.source)).to_html(
        model, origin.supervised_model, record.get("review"), origin.labelled_frames
    )
    (folder / PAGE_FILE).write_text(page, encoding="utf-8")
    (folder / RESULT_FILE).write_text(json.dumps(record, indent=1), encoding="utf-8")
    (folder / PROVENANCE_FILE).write_text(origin.to_json(), encoding="utf-8")
    write_summary(folder, request, summary)
    if origin.corrected:  # the paths may be new to this GWM_HOME, as when the footage has moved
        places = places_of(origin.model.reference, origin.model.uri, origin.model.provenance)
        remember_paths([summary.source, origin.source, *places])


def record_of(summary: ClipSummary, model: LoadedModel) -> dict[str, Any]:
    """Return the content of ``result.json``."""
    return {
        "format": 1,
        "release": VERSION,
        "clip": summary.name,
        "source": summary.source,
        "num_frames": summary.num_frames,
        "num_empty_frames": summary.num_empty_frames,
        "files": summary.files,
        "damaged_frames": list(summary.damaged),
        "assumed_frame_rate": summary.assumed_frame_rate,
        "notices": list(summary.notices),
        "foreground": {"segments": list(summary.foreground), "rule": summary.rule, "label_free": True},
        "pieces": [
            {"first_frame": first, "segments": list(choice.segments), "rule": choice.rule}
            for first, choice in summary.pieces
        ],
        "objects": objects_of(summary),
        "crf": summary.crf,
        "doubt": summary.doubt,
        "model": {
            "uri": model.uri,
            "weights_sha256": model.weights_sha256,
            "experiment": model.experiment.name,
            "provenance": model.provenance.model_dump(mode="json"),
        },
        "adaptation": asdict(summary.adaptation) if summary.adaptation else None,
        "seconds": round(summary.seconds, 2),
    }


def objects_of(summary: ClipSummary) -> list[dict[str, Any]]:
    """Return the objects as ``result.json`` lists them. Only those of a model with kinds have these two keys."""
    listed = [{**asdict(each), "colour": each.colour} for each in summary.objects]
    return [{key: it for key, it in each.items() if each["kind"] or not key.startswith("kind")} for each in listed]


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
    folders = (OBJECT_FOLDER,) if summary.tables_only else (MASK_FOLDER, OBJECT_FOLDER)
    is_complete = all(len((result / name).list()) == summary.num_frames for name in folders)
    return found if is_complete else None


def read_any_summary(result: Path) -> tuple[str, ClipSummary | None]:
    """Return the cache key and summary of a result, whatever its options; ``("", None)`` if it has none."""
    return _read(location(result)) or ("", None)


def cuts_of(result: Path) -> tuple[int, ...]:
    """Return the first frame of every chunk but the first. Chunks are shots, or minutes of long shots."""
    summary = read_any_summary(result)[1]
    return tuple(first for first, _ in summary.pieces[1:]) if summary else ()


def _read(result: Location) -> tuple[str, ClipSummary] | None:
    file = result / SUMMARY_FILE
    try:
        record = unstamped(upgraded_summary(json.loads(file.read_bytes())), file.uri, known=WIDE_IDS_FORMAT)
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
    """Return the card of a result written at Unix time ``written``, and write its poster file if that is missing.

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
