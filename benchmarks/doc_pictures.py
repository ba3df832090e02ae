"""Draws docs/ordinary.webp and docs/static.webp: the middle frame of each clip with the masks of ``gwm segment``.

``python -m benchmarks.doc_pictures docs/static.webp COLUMNS VIDEO ...``

Use only clips whose own licence is known and allows it (``tasks/weights/bundled/things_model/CREDITS.csv``), and credit
them under the picture.
"""

from __future__ import annotations

import sys
from collections.abc import Sequence
from pathlib import Path

import av
from PIL import Image, ImageOps

import gwm

WIDTH_PX = 960


def main(target: Path, columns: int, videos: Sequence[str]) -> None:
    width = WIDTH_PX // columns
    height = width * 9 // 16
    sheet = Image.new("RGB", (WIDTH_PX, height * -(-len(videos) // columns)))
    for number, video in enumerate(videos):
        clip = gwm.segment(video)
        with av.open(str(clip.folder / "overlay.mp4")) as container:
            overlay = list(container.decode(video=0))[len(clip.masks) // 2].to_image()
        sheet.paste(ImageOps.fit(overlay, (width, height)), (number % columns * width, number // columns * height))
    sheet.save(target, quality=80)


if __name__ == "__main__":
    main(Path(sys.argv[1]), int(sys.argv[2]), sys.argv[3:])
