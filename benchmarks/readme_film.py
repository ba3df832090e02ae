"""Renders the animation of docs/segment.md: real clips with the masks of ``gwm segment``, and their cut-outs.

``python -m benchmarks.readme_film docs/segment.webp VIDEO VIDEO VIDEO``
"""

from __future__ import annotations

import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path

import av
import cv2
import numpy as np
from numpy.typing import NDArray
from PIL import Image

import gwm
from model.matting import VideoMatting

# tile width and height; frame stride
TILE = (320, 180)
EVERY = 2


def main(target: Path, videos: Sequence[str]) -> None:
    """Segment the clips, and write an animation that is as long as the shortest."""
    with tempfile.TemporaryDirectory() as folder:
        films = [film(video, Path(folder) / str(number)) for number, video in enumerate(videos)]
    pictures = [Image.fromarray(np.hstack(column)) for column in zip(*films, strict=False)]
    pictures[0].save(target, save_all=True, append_images=pictures[1:], duration=1000 * EVERY // 24, loop=0, quality=55)


def film(video: str, out: Path) -> list[NDArray[np.uint8]]:
    """Return a clip's tiles: each overlay above the cut-out on white."""
    clip = gwm.segment(video, out=out)
    matting = VideoMatting()
    tiles = []
    with av.open(str(clip.folder / "overlay.mp4")) as container:
        for overlay, frame, mask in zip(container.decode(video=0), clip.frames, clip.masks, strict=True):
            cut_out = matting.cut_out(frame, mask)
            on_white = 255 - (255 - cut_out[..., :3]) * (cut_out[..., 3:] / 255)
            parts = (overlay.to_ndarray(format="rgb24"), on_white.astype(np.uint8))
            tiles.append(np.vstack([cv2.resize(part, TILE, interpolation=cv2.INTER_AREA) for part in parts]))
    return tiles[::EVERY]


if __name__ == "__main__":
    main(Path(sys.argv[1]), sys.argv[2:])
