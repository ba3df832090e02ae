"""Per-frame statistics of each object, measured on downsampled id maps while the masks are written.

They are stored beside the masks, so that ``gwm review`` can flag suspicious frames without reading every mask.
"""

from __future__ import annotations

import json
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

import cv2
import numpy as np

from model.masks.ids import object_extents
from model.masks.shapes import Ids
from tasks.base.errors import NewerReleaseError
from tasks.base.release import stamped, unstamped

_FRAMES_FILE = ".frames.jsonl"
"""One line per frame: its timestamp, then the id and statistics of each object."""

_SIDE = 256  # pixels of the longer side, at most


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
    before = np.zeros_like(ids) if before is None else before
    seen = {}
    for number, extent in object_extents(ids).items():
        mask = ids[extent.box()] == number
        previous = before == number
        common = np.count_nonzero(mask & previous[extent.box()])
        count, pieces = cv2.connectedComponents(mask.view(np.uint8))
        largest = extent.area if count == 2 else np.bincount(pieces[mask]).max()
        seen[number] = Seen(
            share=_rounded(extent.area / ids.size),
            overlap=_rounded(common / (extent.area + np.count_nonzero(previous) - common)),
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
