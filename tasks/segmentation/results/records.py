"""Writes a clip's HTML page and JSON records."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import asdict, replace
from pathlib import Path
from typing import Any

from model.masks.ids import MAX_8_BIT_ID
from tasks.base.credentials import map_strings
from tasks.base.local_paths import hide_path, remember_paths, without_folder
from tasks.base.release import VERSION
from tasks.registry.model_files import LoadedModel
from tasks.segmentation.objects import WIDE_IDS_FORMAT
from tasks.segmentation.provenance import PROVENANCE_FILE, MaskProvenance, places_of
from tasks.segmentation.results.finished import write_summary
from tasks.segmentation.results.result_folder import PAGE_FILE, RESULT_FILE
from tasks.segmentation.results.write import ClipSummary


def write_records(
    folder: Path, summary: ClipSummary, record: Mapping[str, Any], origin: MaskProvenance, request: str
) -> None:
    """Write a clip's page, ``result.json`` (``record``), provenance and summary (``request`` is its cache key)."""
    if any(each.id > MAX_8_BIT_ID for each in summary.objects):
        record = {**record, "format": WIDE_IDS_FORMAT}
    if origin.supervised_model:
        foreground = {**record["foreground"], "label_free": False}
        record = {**record, "foreground": foreground, "supervised_model": origin.supervised_model}
    record = {**record, **{key: map_strings(record[key], hide_path) for key in ("source", "model") if key in record}}
    model = origin.model.model_copy(update={"reference": without_folder(origin.model.reference)})
    page = replace(summary, source=without_folder(summary.source)).to_html(
        model, origin.supervised_model, record.get("review")
    )
    (folder / PAGE_FILE).write_text(page, encoding="utf-8")
    (folder / RESULT_FILE).write_text(json.dumps(record, indent=1), encoding="utf-8")
    (folder / PROVENANCE_FILE).write_text(origin.to_json(), encoding="utf-8")
    write_summary(folder, request, summary)
    if origin.corrected:  # an earlier release may have made the result, or the footage may have moved
        remember_paths(
            [
                summary.source,
                origin.source,
                *places_of(origin.model.reference, origin.model.uri, origin.model.provenance),
            ]
        )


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
    """Return the objects as ``result.json`` lists them."""
    return [{**asdict(each), "colour": each.colour} for each in summary.objects]
