"""Renders the README's animation of clips before and after training, from pairs of results of ``gwm segment``.

``python -m benchmarks.training_film docs/training.webp BEFORE AFTER BEFORE AFTER``
"""

from __future__ import annotations

import sys
from collections.abc import Sequence
from pathlib import Path

import av
import cv2
import numpy as np
from numpy.typing import NDArray
from PIL import Image

TILE = (320, 180)
CAPTIONS = ("before training", "after training, without labels")
FRAME_MS = 80


def main(target: Path, results: Sequence[Path]) -> None:
    """Write an animation that is as long as the shortest clip, with one column per clip."""
    rows = [[tiles(folder) for folder in results[start::2]] for start in range(2)]
    pictures = []
    for frame in range(min(map(len, rows[0]))):
        strips = [np.hstack([film[frame] for film in row]) for row in rows]
        for strip, caption in zip(strips, CAPTIONS, strict=True):
            cv2.putText(strip, caption, (8, 20), cv2.FONT_HERSHEY_SIMPLEX, 0.6, (255, 255, 255), 1, cv2.LINE_AA)
        pictures.append(Image.fromarray(np.vstack(strips)))
    pictures[0].save(target, save_all=True, append_images=pictures[1:], duration=FRAME_MS, loop=0, quality=55)


def tiles(result: Path) -> list[NDArray[np.uint8]]:
    with av.open(str(result / "overlay.mp4")) as container:
        overlays = (frame.to_ndarray(format="rgb24") for frame in container.decode(video=0))
        return [np.asarray(cv2.resize(each, TILE, interpolation=cv2.INTER_AREA), np.uint8) for each in overlays]


if __name__ == "__main__":
    main(Path(sys.argv[1]), [Path(each) for each in sys.argv[2:]])
