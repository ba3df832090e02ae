"""Renders the README's animation: synthetic clips with the masks that ``gwm segment`` finds in them.

``python -m benchmarks.readme_film docs/segment.webp``
"""

from __future__ import annotations

import sys
import tempfile
from pathlib import Path

import av
import cv2
import numpy as np
from numpy.typing import NDArray
from PIL import Image

import gwm
from tasks.footage.rendering import render_footage

CLIPS = ("koi", "macaw", "van")
TILE, EVERY, SHOWN = (288, 162), 2, 24  # tile width and height; frame stride; frames shown per clip


def main(target: Path) -> None:
    """Render the clips, segment them and write the animation."""
    with tempfile.TemporaryDirectory() as folder:
        rendered = {clip.name: clip.video for clip in render_footage(Path(folder))}
        films = [film(rendered[name], Path(folder) / "masks" / name) for name in CLIPS]
    pictures = [Image.fromarray(np.hstack(column)) for column in zip(*films, strict=True)]
    pictures[0].save(target, save_all=True, append_images=pictures[1:], duration=1000 * EVERY // 24, loop=0, quality=40)


def film(video: Path, out: Path) -> list[NDArray[np.uint8]]:
    """Return a clip's tiles: each frame above its overlay."""
    clip = gwm.segment(video, out=out)
    with av.open(str(clip.folder / "overlay.mp4")) as container:
        overlays = [frame.to_ndarray(format="rgb24") for frame in container.decode(video=0)]
    pairs = list(zip(clip.frames, overlays, strict=True))[::EVERY][:SHOWN]
    return [np.vstack([cv2.resize(part, TILE, interpolation=cv2.INTER_AREA) for part in pair]) for pair in pairs]


if __name__ == "__main__":
    main(Path(sys.argv[1]))
