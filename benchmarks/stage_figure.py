"""Draws docs/stages.webp: one keyframe of a clip after each stage of the default pipeline.

python -m benchmarks.stage_figure VIDEO FRAME
"""

from __future__ import annotations

import sys
from dataclasses import dataclass, field, replace
from pathlib import Path

import cv2
import numpy as np
from PIL import Image, ImageDraw, ImageFont

from model.video import Chunk, Stage, presets
from tasks.footage import discover, iterate_frames
from tasks.prediction import build_predictor
from tasks.registry import load_motion_model
from tasks.visualisation.pictures import flow_picture, objects_overlay
from tasks.weights.optical_flow import build_estimator

TILE = (384, 216)


@dataclass(frozen=True, kw_only=True)
class KeepChunk(Stage):
    chunks: list[Chunk] = field(default_factory=list)

    def run(self, chunk: Chunk) -> None:
        self.chunks.append(chunk)


def main(video: str, frame: int) -> None:
    frames, keep = [each.image for each in iterate_frames(discover([video]).items[0])], KeepChunk()
    config = replace(presets.DEFAULT, stages=(*presets.DEFAULT.stages, keep))
    predictor = build_predictor(config, load_motion_model(), build_estimator(config.flow.estimator))
    final, (chunk,), image = list(predictor.predict(frames))[frame], keep.chunks, frames[frame]
    key = chunk.keyframes.indices.index(frame)

    def heat(soft: np.ndarray) -> np.ndarray:
        levels = cv2.resize((np.asarray(soft) * 255).astype(np.uint8), image.shape[1::-1])
        return cv2.addWeighted(cv2.applyColorMap(levels, cv2.COLORMAP_INFERNO)[..., ::-1].copy(), 0.75, image, 0.25, 0)

    tracks = cv2.resize(chunk.tracks.ids[frame], image.shape[1::-1], interpolation=cv2.INTER_NEAREST)
    tiles = {
        "frame": image,
        "optical flow": flow_picture(chunk.flow.by_gap[1][frame].float().numpy()),
        "1-3  motion segmentation": heat(chunk.cues["motion"].masks[frame]),
        "4  objectness prior": heat(chunk.keyframes.cues["objectness"].masks[key]),
        "5  self-training": heat(chunk.keyframes.cues["self-training"].masks[key]),
        "6  propagation (next frame)": heat(chunk.cues["appearance"].masks[frame + 1]),
        "7  fusion": heat(chunk.foreground(frame)),
        "10  instance tracking": objects_overlay(image, tracks, numbered=True),
        "mask refinement": objects_overlay(image, final.ids, numbered=True),
    }
    sheet = Image.new("RGB", (3 * TILE[0] + 8, 3 * (TILE[1] + 28)), "white")
    for number, (title, tile) in enumerate(tiles.items()):
        left, top = number % 3 * (TILE[0] + 4), number // 3 * (TILE[1] + 28)
        sheet.paste(Image.fromarray(tile).resize(TILE, Image.Resampling.LANCZOS), (left, top + 26))
        ImageDraw.Draw(sheet).text((left + 2, top + 5), title, "black", ImageFont.load_default(16))
    sheet.save(Path(__file__).parents[1] / "docs/stages.webp", quality=82)


if __name__ == "__main__":
    main(sys.argv[1], int(sys.argv[2]))
