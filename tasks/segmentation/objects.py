"""The objects of a result folder: their statistics, and the files that hold them::

out/<clip>/objects/NNNNN.png   0 for the background, else the object's id; indexed, in DAVIS's colours
out/<clip>/result.json         "objects": a FoundObject each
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

    id: from 1, its value in ``objects/NNNNN.png``. num_frames: that show it, fewer than from the first to the last
    where it is hidden in between. mean_share: of the frame, where it is seen.
    confidence: 0..1, how surely this is one thing; None where nothing tells. name: that a person gave it.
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
    """Counts where and when each object is seen, frame by frame."""

    def __init__(self) -> None:
        self._first, self._last = np.zeros(_NUM_IDS, int), np.zeros(_NUM_IDS, int)
        self._frames, self._share = np.zeros(_NUM_IDS, int), np.zeros(_NUM_IDS)

    def add(self, frame: int, ids: UInt8[np.ndarray, "h w"]) -> Float[np.ndarray, " n"]:
        """Count the pixels of one frame and return the share of each id; frames come in order."""
        share = np.bincount(ids.ravel(), minlength=_NUM_IDS) / ids.size
        seen = share > 0
        self._first[seen & (self._frames == 0)] = frame
        self._last[seen] = frame
        self._frames += seen
        self._share += share
        return share

    def objects(self, confidence: Mapping[int, float]) -> tuple[FoundObject, ...]:
        """Return what was seen, by id."""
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
    """Return the objects in the folder of a clip; earlier releases knew one, which is all that moves."""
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
    """Yield the ids in each frame of a clip, from the folder of its results."""
    folder = place if (place := result / OBJECT_FOLDER).exists() else result / "masks"
    return map(read_ids, sorted(folder.iterdir(), key=lambda path: int(path.stem)))


def read_ids(path: Path) -> UInt8[np.ndarray, "H W"]:
    """Return the ids in a picture of objects, or 1 for the foreground of a mask."""
    with Image.open(path) as image:
        ids = np.asarray(image)
        return ids if image.mode == "P" else (ids > 0).astype(np.uint8)
