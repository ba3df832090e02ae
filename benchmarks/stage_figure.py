"""Draws docs/stages.webp: one keyframe of a clip after each step of the default pipeline.

python -m benchmarks.stage_figure VIDEO FRAME
"""

from __future__ import annotations

import sys
from pathlib import Path
from unittest.mock import patch

import cv2
import numpy as np
from PIL import Image, ImageDraw, ImageFont

from model.video import presets
from model.video.cues.fusion import Fusion, propagate_keyframes
from model.video.masks import logit_mean
from tasks.footage.discovery import discover
from tasks.footage.frames import iterate_frames
from tasks.prediction.networks import build_predictor
from tasks.registry.model_files import load_motion_model
from tasks.visualisation.pictures import flow_picture, objects_overlay
from tasks.weights.optical_flow import build_estimator

TILE = (384, 216)


def main(video: str, frame: int) -> None:
    frames = [each.image for each in iterate_frames(discover([video]).items[0])]
    predictor = build_predictor(presets.DEFAULT, load_motion_model(), build_estimator(presets.DEFAULT.flow.estimator))
    with patch.object(Fusion, "fuse", autospec=True, side_effect=Fusion.fuse) as fuse:
        final = list(predictor.predict(frames))[frame]
        image = frames[frame]
    _, motion, cues, indices, flow = fuse.call_args.args
    key = indices.index(frame)
    chunk = final.chunk

    def heat(soft: np.ndarray) -> np.ndarray:
        levels = cv2.resize((np.asarray(soft) * 255).astype(np.uint8), image.shape[1::-1])
        return cv2.addWeighted(cv2.applyColorMap(levels, cv2.COLORMAP_INFERNO)[..., ::-1].copy(), 0.75, image, 0.25, 0)

    tracks = cv2.resize(chunk.tracks.ids[frame], image.shape[1::-1], interpolation=cv2.INTER_NEAREST)
    tiles = {
        "frame": image,
        "optical flow": flow_picture(flow.by_gap[1][frame].float().numpy()),
        "motion segmentation": heat(motion.masks[frame]),
        "objectness prior": heat(cues[0].masks[key]),
        "self-training": heat(cues[1].masks[key]),
        "propagation (next frame)": heat(propagate_keyframes(logit_mean(cues), indices, flow)[frame + 1]),
        "fusion": heat(chunk.segments.group(frame)),
        "tracking": objects_overlay(image, tracks, numbered=True),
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
