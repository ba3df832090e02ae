"""Per-object statistics of a clip, and readers for the files that store its objects.

``<clip>/objects/NNNNN.png`` is a label map with the DAVIS palette: 0 for the background, otherwise the object's id.
``<clip>/result.json`` lists one ``FoundObject`` per object under ``"objects"``.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, fields
from pathlib import Path

import numpy as np
from jaxtyping import Float, UInt8
from PIL import Image

from tasks.visualisation.pictures import OBJECT_PALETTE

OBJECT_FOLDER = "objects"

_NUM_IDS = 256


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
        red, green, blue = OBJECT_PALETTE[self.id].tolist()
        return red, green, blue


class ObjectTally:
    """Accumulates the frame range and area of each object."""

    def __init__(self) -> None:
        self._first, self._last = np.zeros(_NUM_IDS, int), np.zeros(_NUM_IDS, int)
        self._frames, self._share = np.zeros(_NUM_IDS, int), np.zeros(_NUM_IDS)

    def add(self, frame: int, ids: UInt8[np.ndarray, "h w"]) -> Float[np.ndarray, " n"]:
        """Add the next frame, and return the fraction of it that each id covers."""
        share = np.bincount(ids.ravel(), minlength=_NUM_IDS) / ids.size
        seen = share > 0
        self._first[seen & (self._frames == 0)] = frame
        self._last[seen] = frame
        self._frames += seen
        self._share += share
        return share

    def objects(self, confidence: Mapping[int, float]) -> tuple[FoundObject, ...]:
        """Return the objects seen so far, sorted by id."""
        return tuple(
            FoundObject(
                id=number,
                first_frame=int(self._first[number]),
                last_frame=int(self._last[number]),
                num_frames=int(self._frames[number]),
                mean_share=float(self._share[number] / self._frames[number]),
                confidence=confidence.get(number),
            )
            for number in np.flatnonzero(self._frames).tolist()
            if number
        )


def read_objects(result: Path) -> tuple[FoundObject, ...]:
    """Return the objects of a result folder. In results of early releases, the whole foreground is one object."""
    record = json.loads((result / "result.json").read_bytes())
    if "objects" in record:
        known = {each.name for each in fields(FoundObject)}
        return tuple(
            FoundObject(**{key: value for key, value in found.items() if key in known}) for found in record["objects"]
        )
    tally = ObjectTally()
    for frame, ids in enumerate(read_clip_ids(result)):
        tally.add(frame, ids)
    return tally.objects({})


def read_clip_ids(result: Path) -> Iterator[UInt8[np.ndarray, "H W"]]:
    """Yield the label map of each frame of a result folder."""
    folder = place if (place := result / OBJECT_FOLDER).exists() else result / "masks"
    return map(read_ids, sorted(folder.iterdir(), key=lambda path: int(path.stem)))


def read_ids(path: Path) -> UInt8[np.ndarray, "H W"]:
    """Read a label map. A binary mask gives id 1 for the foreground."""
    with Image.open(path) as image:
        ids = np.asarray(image)
        return ids if image.mode == "P" else (ids > 0).astype(np.uint8)
