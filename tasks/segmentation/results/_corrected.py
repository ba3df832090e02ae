"""Writes the result of a clip anew from objects that a person corrected: the same files, under the same names."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import numpy as np
import torch
from numpy.typing import NDArray

from model.foreground import Grouping
from tasks.errors import FootageError
from tasks.footage import DecodeOptions, FootageItem, iterate_frames
from tasks.segmentation.provenance import PROVENANCE_FILE, parse_provenance
from tasks.segmentation.results._finished import read_any_summary
from tasks.segmentation.results._formats import add_formats
from tasks.segmentation.results._records import objects_of, write_records
from tasks.segmentation.results._relink import footage_of
from tasks.segmentation.results._result_folder import RESULT_FILE
from tasks.segmentation.results._write import ClipSummary, DrawnFrame, SegmentedFrame, write_drawn
from tasks.visualisation.pictures import objects_overlay

_SMALLER = 4  # times: the segments on the page
_SURE = 1.0  # that an object is one thing, where a person marked it


@dataclass(frozen=True, kw_only=True)
class CorrectedClip:
    """What takes the place of the objects that were found.

    size: rows and columns. ids: of the objects in a frame, uint8 [H, W]. names: of objects, by id.
    record: goes into ``result.json`` as ``review``.
    """

    num_frames: int
    size: tuple[int, int]
    ids: Callable[[int], NDArray[np.uint8]]
    names: Mapping[int, str]
    record: Mapping[str, Any]


def write_corrected(
    result: Path, folder: Path, clip: CorrectedClip, on_frame: Callable[[int], None] = lambda done: None
) -> ClipSummary:
    """Write all that ``segment`` writes into the empty ``folder``, in the formats that ``result`` has.

    on_frame: gets the number of frames written so far, from 1 again for the formats.
    Raises FootageError when the footage has changed since.
    """
    item, decode = footage_of(result), DecodeOptions(max_side=max(clip.size))
    origin = parse_provenance((result / PROVENANCE_FILE).read_bytes(), str(result / PROVENANCE_FILE))
    origin = origin.model_copy(update={"format": 2, "corrected": True})
    request, before = read_any_summary(result)
    summary = write_drawn(item, _draw(item, decode, clip, before), folder, decode, provenance=origin, on_frame=on_frame)
    if summary.num_frames != clip.num_frames:
        raise _changed(item, clip, f"{summary.num_frames}")
    summary = _named(summary, clip.names)
    if before:
        summary = replace(summary, seconds=before.seconds, adaptation=before.adaptation, crf=before.crf)
        summary = add_formats(item, folder, decode, summary, dict(before.formats), on_frame)
    record = json.loads((result / RESULT_FILE).read_bytes()) | {
        "num_empty_frames": summary.num_empty_frames,
        "objects": objects_of(summary),
        "doubt": None,
        "review": dict(clip.record),
    }
    write_records(folder, summary, record, origin, request)
    return summary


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
    found = {each.id: each.confidence for each in before.objects} if before else {}
    confidence = {number: _SURE if (sure := found.get(number)) is None else sure for number in range(1, 256)}
    for frame in iterate_frames(item, decode):
        if frame.index >= clip.num_frames:
            raise _changed(item, clip, "more")
        ids = clip.ids(frame.index)
        mask = ids > 0
        small = torch.from_numpy(mask[::_SMALLER, ::_SMALLER].astype(np.float32))
        each = SegmentedFrame(
            frame=frame,
            probabilities=torch.stack([1 - small, small]),
            grouping=pieces.get(frame.index, pieces[0]),
            first=frame.index in pieces,
            confidence=confidence,
        )
        yield each, mask, ids, objects_overlay(frame.image, ids, numbered=bool(ids.max() > 1))
