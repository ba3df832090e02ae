"""Rewrites all files of a clip's result from manually corrected objects."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from functools import cache, partial
from pathlib import Path
from typing import Any

import numpy as np
import torch

from model.foreground.choose import Grouping
from model.masks.ids import object_extents
from model.masks.shapes import Ids
from tasks.base.errors import FootageError
from tasks.footage.frames import DecodeOptions, iterate_frames
from tasks.footage.search import FootageItem
from tasks.segmentation.provenance import PROVENANCE_FILE, MaskProvenance, parse_provenance
from tasks.segmentation.results.finished import objects_of, read_any_summary, write_records
from tasks.segmentation.results.formats import add_formats
from tasks.segmentation.results.relink import footage_of
from tasks.segmentation.results.result_folder import FOOTAGE_FILE, RESULT_FILE
from tasks.segmentation.results.write import ClipSummary, DrawnFrame, write_clip
from tasks.visualisation.pictures import objects_overlay

_SEGMENTS_STRIDE = 4  # downsampling of the segments shown on the page
_MANUAL_CONFIDENCE = 1.0  # of an object that was added by hand


@dataclass(frozen=True, kw_only=True)
class CorrectedClip:
    """The corrected objects that replace the predicted ones.

    Attributes:
        size: Height and width.
        ids: Returns the label map of a frame.
        names: Object names by id.
        record: Stored in ``result.json`` under ``review``. None if all corrections were undone, which makes the result
            a prediction again.
        confidence: Of the objects that come from the prediction, by id. All others were added by hand.
        kinds: Of the objects that come from the prediction, by id. A name replaces the kind.
        doubt: The warning of the result.
    """

    num_frames: int
    size: tuple[int, int]
    ids: Callable[[int], Ids]
    names: Mapping[int, str]
    record: Mapping[str, Any] | None
    confidence: Mapping[int, float | None] = field(default_factory=dict)
    kinds: Mapping[int, tuple[str, float]] = field(default_factory=dict)
    doubt: str | None = None


def write_corrected(
    result: Path, folder: Path, clip: CorrectedClip, on_frame: Callable[[int], None] = lambda done: None
) -> ClipSummary:
    """Write a complete result into the empty ``folder``, with the export formats that ``result`` has.

    ``on_frame`` is called with the number of frames written so far, and restarts at 1 for the export formats.
    Raises FootageError if the footage has changed since it was segmented.
    """
    item = footage_of(result)
    origin = parse_provenance((result / PROVENANCE_FILE).read_bytes(), str(result / PROVENANCE_FILE))
    origin = _with_correction(origin, is_corrected=clip.record is not None)
    request, before = read_any_summary(result)
    decode = DecodeOptions(max_side=max(clip.size), assumed_frame_rate=before.assumed_frame_rate if before else None)
    summary = write_clip(item, _draw(item, decode, clip, before), folder, decode, provenance=origin, on_frame=on_frame)
    if summary.num_frames != clip.num_frames:
        raise _changed(item, clip, f"{summary.num_frames}")
    summary = replace(_named(summary, clip.names), doubt=clip.doubt)
    if before:
        summary = replace(summary, seconds=before.seconds, adaptation=before.adaptation, crf=before.crf)
        summary = replace(summary, notices=before.notices or summary.notices, removals=before.removals)
        summary = add_formats(item, folder, decode, summary, dict(before.formats), on_frame)
    record = _updated_record(json.loads((result / RESULT_FILE).read_bytes()), summary, clip.record)
    if (result / FOOTAGE_FILE).exists():
        (folder / FOOTAGE_FILE).write_bytes((result / FOOTAGE_FILE).read_bytes())
    write_records(folder, summary, record, origin, request)
    return summary


def _with_correction(origin: MaskProvenance, *, is_corrected: bool) -> MaskProvenance:
    """Return the provenance with or without the mark of a correction, which takes format 2 or later."""
    number = max(2 if is_corrected else 1, origin.format if origin.format > 2 else 1)
    return origin.model_copy(update={"format": number, "corrected": is_corrected or None})


def _updated_record(
    before: Mapping[str, Any], summary: ClipSummary, review: Mapping[str, Any] | None
) -> dict[str, Any]:
    """Return the content of ``result.json`` for the rewritten result."""
    is_edited = bool(review and review.get("masks_edited"))
    record = {
        **before,
        "num_empty_frames": summary.num_empty_frames,
        "foreground": {**before.get("foreground", {}), "label_free": not is_edited},
        "objects": objects_of(summary),
        "doubt": summary.doubt,
        "review": review,
    }
    if review is None:
        del record["review"]
    return record


def _changed(item: FootageItem, clip: CorrectedClip, got: str) -> FootageError:
    return FootageError(
        "changed", f"{item.uri} has {got} frames, and there are masks for {clip.num_frames}: segment it again"
    )


def _named(summary: ClipSummary, names: Mapping[int, str]) -> ClipSummary:
    cards = (replace(card, found=replace(card.found, name=names.get(card.found.id))) for card in summary.cards)
    objects = (replace(each, name=names.get(each.id)) for each in summary.objects)
    return replace(summary, objects=tuple(objects), cards=tuple(cards))


def _draw(
    item: FootageItem, decode: DecodeOptions, clip: CorrectedClip, before: ClipSummary | None
) -> Iterator[DrawnFrame]:
    """Yield every frame with its corrected objects."""
    pieces = dict(before.pieces) if before else {0: Grouping(segments=(1,), rule="method", score=0.0)}
    numbered = max(clip.confidence, default=1) > 1
    kinds = {**clip.kinds, **{number: (name, _MANUAL_CONFIDENCE) for number, name in clip.names.items() if clip.kinds}}
    for frame in iterate_frames(item, decode):
        if frame.index >= clip.num_frames:
            raise _changed(item, clip, "more")
        ids = clip.ids(frame.index)
        mask = ids > 0
        extents = object_extents(ids)
        numbered = numbered or bool(ids.max() > 1)
        small = torch.from_numpy(mask[::_SEGMENTS_STRIDE, ::_SEGMENTS_STRIDE].astype(np.float32))
        yield DrawnFrame(
            frame=frame,
            mask=mask,
            ids=ids,
            extents=extents,
            overlay=cache(partial(objects_overlay, frame.image, ids, numbered=numbered, extents=extents, kinds=kinds)),
            segments=partial(torch.stack, [1 - small, small]),
            grouping=pieces.get(frame.index, pieces[0]),
            first=frame.index in pieces,
            confidence={number: clip.confidence.get(number, _MANUAL_CONFIDENCE) for number in extents},
            kinds=kinds,
        )
