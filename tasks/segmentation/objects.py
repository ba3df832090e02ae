"""Per-object statistics of a clip, and readers for the files that store its objects.

``<clip>/objects/NNNNN.png`` is a label map: 0 for the background, otherwise the object's id. It is an indexed PNG with
the DAVIS palette, or 16-bit grey if the frame has an id above 255.
``<clip>/result.json`` lists one ``FoundObject`` per object under ``"objects"``.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, fields
from pathlib import Path

import numpy as np
from PIL import Image

from model.masks.ids import Extent, object_extents
from model.masks.shapes import Ids
from tasks.base.release import refuse_newer
from tasks.segmentation.upgrade import label_folder
from tasks.visualisation.pictures import palette_colour

OBJECT_FOLDER = "objects"

WIDE_IDS_FORMAT = 2
"""Format of a result with ids above 255, whose label maps older releases would misread. All others have format 1."""


@dataclass(frozen=True, kw_only=True)
class FoundObject:
    """One object of a clip.

    Attributes:
        id: Its value in ``objects/NNNNN.png``, from 1.
        num_frames: Frames in which it is visible; fewer than from first to last if it is occluded in between.
        mean_share: Mean area in those frames, as a fraction of the frame.
        confidence: In 0..1, that the track is a single object; None if there is no estimate.
        name: A name given during review.
    """

    id: int
    first_frame: int
    last_frame: int
    num_frames: int
    mean_share: float
    confidence: float | None = None
    name: str | None = None

    @property
    def colour(self) -> tuple[int, int, int]:
        """Red, green and blue in DAVIS's palette."""
        return palette_colour(self.id)


class ObjectTally:
    """Accumulates the frame range and area of each object."""

    def __init__(self) -> None:
        self._seen: dict[int, tuple[int, int, int, float]] = {}  # first and last frame, frame count, sum of areas

    def add(self, frame: int, extents: Mapping[int, Extent], num_pixels: int) -> None:
        """Add the objects of the next frame, which has ``num_pixels`` in all."""
        for number, extent in extents.items():
            first, _, count, total = self._seen.get(number, (frame, frame, 0, 0.0))
            self._seen[number] = first, frame, count + 1, total + extent.area / num_pixels

    def objects(self, confidence: Mapping[int, float | None]) -> tuple[FoundObject, ...]:
        """Return the objects seen so far, sorted by id."""
        return tuple(
            FoundObject(
                id=number,
                first_frame=first,
                last_frame=last,
                num_frames=count,
                mean_share=total / count,
                confidence=confidence.get(number),
            )
            for number, (first, last, count, total) in sorted(self._seen.items())
        )


def measure_objects(label_maps: Iterable[Ids], confidence: Mapping[int, float | None]) -> tuple[FoundObject, ...]:
    """Return the objects in the label maps of all frames of a clip."""
    tally = ObjectTally()
    for frame, ids in enumerate(label_maps):
        tally.add(frame, object_extents(ids), ids.size)
    return tally.objects(confidence)


def object_boxes(ids: Ids) -> dict[int, tuple[int, int, int, int]]:
    """Return left, top, width and height of each object of an id map, sorted by id."""
    return {n: (e.left, e.top, e.right - e.left, e.bottom - e.top) for n, e in object_extents(ids).items()}


def read_objects(result: Path) -> tuple[FoundObject, ...]:
    """Return the objects of a result folder. They are measured if its record does not list them."""
    record = json.loads((result / "result.json").read_bytes())
    refuse_newer(record.get("format", 1), WIDE_IDS_FORMAT, str(result), record.get("release"))
    if "objects" in record:
        known = {each.name for each in fields(FoundObject)}
        return tuple(
            FoundObject(**{key: value for key, value in found.items() if key in known}) for found in record["objects"]
        )
    return measure_objects(read_clip_ids(result), {})


def read_clip_ids(result: Path) -> Iterator[Ids]:
    """Yield the label map of each frame of a result folder."""
    return map(read_ids, sorted(label_folder(result).iterdir(), key=lambda path: int(path.stem)))


def read_ids(path: Path) -> Ids:
    """Read a label map. A binary mask gives id 1 for the foreground."""
    with Image.open(path) as image:
        ids = np.asarray(image)
        return ids if image.mode in ("P", "I;16") else (ids > 0).astype(np.uint8)
