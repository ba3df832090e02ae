"""Statistics of each object of a clip, per frame and in total, and readers for the files that store its objects.

``<clip>/objects/NNNNN.png`` is a label map: 0 for the background, otherwise the object's id. It is an indexed PNG with
the DAVIS palette, or 16-bit grey if the frame has an id above 255.
``<clip>/result.json`` lists one ``FoundObject`` per object under ``"objects"``.

The statistics of each frame are measured on downsampled id maps while the masks are written. They are stored beside
the masks, so that ``gwm review`` can flag suspicious frames without reading every mask.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, fields
from pathlib import Path

import cv2
import numpy as np
from PIL import Image

from model.masks.ids import Extent, object_extents
from model.masks.shapes import Ids
from tasks.base.errors import NewerReleaseError
from tasks.base.release import refuse_newer, stamped, unstamped
from tasks.segmentation.upgrade import label_folder
from tasks.visualisation.pictures import palette_colour

OBJECT_FOLDER = "objects"

WIDE_IDS_FORMAT = 2
"""Format of a result with ids above 255, whose label maps older releases would misread. All others have format 1."""

_FRAMES_FILE = ".frames.jsonl"
"""One line per frame: its timestamp, then the id and statistics of each object."""

_SIDE = 256  # pixels of the longer side, at most


@dataclass(frozen=True, kw_only=True)
class FoundObject:
    """One object of a clip.

    Attributes:
        id: Its value in ``objects/NNNNN.png``, from 1.
        num_frames: Frames in which it is visible; fewer than from first to last if it is occluded in between.
        mean_share: Mean area in those frames, as a fraction of the frame.
        confidence: In 0..1, that the track is a single object; None if there is no estimate.
        name: A name given during review.
        kind, kind_confidence: Its class or ``unknown``, and the confidence in that; None unless the model knows kinds.
    """

    id: int
    first_frame: int
    last_frame: int
    num_frames: int
    mean_share: float
    confidence: float | None = None
    name: str | None = None
    kind: str | None = None
    kind_confidence: float | None = None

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

    def objects(
        self, confidence: Mapping[int, float | None], kinds: Mapping[int, tuple[str, float]] | None = None
    ) -> tuple[FoundObject, ...]:
        """Return the objects seen so far, sorted by id."""
        named = kinds or {}
        return tuple(
            FoundObject(
                id=number,
                first_frame=first,
                last_frame=last,
                num_frames=count,
                mean_share=total / count,
                confidence=confidence.get(number),
                kind=named[number][0] if number in named else None,
                kind_confidence=named[number][1] if number in named else None,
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


@dataclass(frozen=True)
class Seen:
    """One object in one frame.

    Attributes:
        share: Fraction of the frame that the object covers.
        overlap: IoU with its mask in the previous frame; 0 if it was absent there.
        whole: Fraction of its area that lies in its largest connected component.
        at_border: Whether it touches the border of the frame.
    """

    share: float
    overlap: float
    whole: float
    at_border: bool


def small(ids: Ids) -> Ids:
    """Downsample an id map by striding."""
    step = -(-max(ids.shape) // _SIDE)
    return np.ascontiguousarray(ids[step // 2 :: step, step // 2 :: step])


def measure(ids: Ids, before: Ids | None) -> dict[int, Seen]:
    """Measure every object in a downsampled id map; ``before`` is the previous frame's map."""
    extents = object_extents(ids)
    before = np.zeros_like(ids) if before is None else before
    earlier_areas = np.bincount(before[before > 0], minlength=max(extents, default=0) + 1)
    seen = {}
    for number, extent in extents.items():
        mask = ids[extent.box()] == number
        common = np.count_nonzero(before[extent.box()][mask] == number)
        count, pieces = cv2.connectedComponents(mask.view(np.uint8))
        largest = extent.area if count == 2 else np.bincount(pieces[mask]).max()
        seen[number] = Seen(
            share=_rounded(extent.area / ids.size),
            overlap=_rounded(common / (extent.area + earlier_areas[number] - common)),
            whole=_rounded(largest / extent.area),
            at_border=0 in (extent.top, extent.left, ids.shape[0] - extent.bottom, ids.shape[1] - extent.right),
        )
    return seen


def _rounded(share: float) -> float:
    return round(float(share), 5)


class FrameMeasures:
    """Measures a clip's frames in order and streams the results to a file in its folder."""

    def __init__(self, folder: Path) -> None:
        self._file = (folder / _FRAMES_FILE).open("w", encoding="utf-8")
        self._before: Ids | None = None
        self._write(stamped({}))

    def close(self) -> None:
        """Close the file."""
        self._file.close()

    def add(self, seconds: float, ids: Ids) -> None:
        """Measure the next frame, whose timestamp is ``seconds``."""
        reduced = small(ids)
        seen = measure(reduced, self._before)
        self._write([round(seconds, 6), *([number, *vars(each).values()] for number, each in seen.items())])
        self._before = reduced

    def _write(self, line: object) -> None:
        self._file.write(json.dumps(line, separators=(",", ":")) + "\n")


def read_measures(folder: Path) -> tuple[list[float], list[dict[int, Seen]]] | None:
    """Return the timestamps and the objects of each frame, or None if the file is missing or unreadable."""
    file = folder / _FRAMES_FILE
    with suppress(OSError, ValueError, TypeError, AttributeError, NewerReleaseError):  # they can be measured again
        head, *frames = (json.loads(line) for line in file.read_text(encoding="utf-8").splitlines())
        unstamped(head, str(file))
        return [frame[0] for frame in frames], [{number: Seen(*each) for number, *each in seen} for _, *seen in frames]
    return None
