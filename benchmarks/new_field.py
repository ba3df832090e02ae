"""What ``gwm retrain`` gains in an unfamiliar field that a moving camera films.

    python -m benchmarks new_field

Drawn beetles crawl over photographs of real ground, whose colour they nearly have, while the camera pans and turns.
The command trains on some clips. The default pipeline and its champion are then scored on the others.
"""

from __future__ import annotations

import os
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import cv2
import numpy as np
from numpy.typing import NDArray

import gwm
from benchmarks.footage import require
from benchmarks.scoreboard.scores import score_detections
from benchmarks.watch_footage import DATA, read, write
from model.masks.ids import object_extents
from model.masks.shapes import Image

_GROUNDS = ("nothing_moves/moving_rocky_trail", "nothing_moves/moving_drone_valley", "footage/stream_runs_past_stones")
_SIZE = (480, 272)
_GROUND_SIZE = (900, 560)
_RATE = 25
_NUM_FRAMES = 40
_TRAINING_SEEDS = range(12)
_TEST_SEEDS = range(100, 106)
_NUM_BEETLES = 3
_CONTRAST = 0.25

Ids = NDArray[np.uint8]


def beetle(centre: NDArray[np.float64], heading: float, length_px: float, phase: float) -> NDArray[np.float32]:
    """Return the opacity of a beetle on the ground."""
    turn = length_px * np.array([[np.cos(heading), np.sin(heading)], [-np.sin(heading), np.cos(heading)]])
    opacity = np.zeros(_GROUND_SIZE[::-1], np.uint8)

    def place(points: NDArray[np.float64]) -> NDArray[np.int32]:
        return np.asarray(16 * (centre + points @ turn), np.int32)

    circle = np.array([(np.cos(each), np.sin(each)) for each in np.linspace(0, 2 * np.pi, 24)])
    for outline in (circle * (0.42, 0.26), circle * 0.14 + (0.48, 0)):
        cv2.fillPoly(opacity, [place(outline)], 255, cv2.LINE_AA, 4)
    for number, along in enumerate((-0.2, 0.0, 0.2)):
        swing = 0.1 * np.sin(phase + np.pi * number)
        legs = np.array([(1.8 * along + swing, -0.42), (along, 0), (1.8 * along - swing, 0.42)])
        cv2.polylines(opacity, [place(legs)], False, 255, 1, cv2.LINE_AA, 4)
    return opacity / np.float32(255)


def film(seed: int) -> Iterator[tuple[Image, Ids]]:
    """Yield the frames of a clip with the ids of its beetles."""
    rng = np.random.default_rng(seed)
    photos = read(_GROUNDS[seed % len(_GROUNDS)])[0]
    ground = cv2.resize(photos[rng.integers(len(photos))], _GROUND_SIZE, interpolation=cv2.INTER_CUBIC)
    shell = (1 - _CONTRAST) * cv2.GaussianBlur(ground, (0, 0), 12)
    middle = np.array(_GROUND_SIZE) / 2
    starts = middle + rng.uniform(-0.35, 0.35, (_NUM_BEETLES, 2)) * _SIZE
    headings, lengths_px, speeds_px = rng.uniform((0, 20, 0.4), (2 * np.pi, 36, 1.2), (_NUM_BEETLES, 3)).T
    pan_px = rng.choice([-1, 1], 2) * rng.uniform((1.5, 0.3), (3, 1))
    turn_degrees = rng.uniform(-0.15, 0.15)
    for time in np.arange(_NUM_FRAMES) - _NUM_FRAMES / 2:
        image = ground.astype(np.float32)
        ids = np.zeros(ground.shape[:2], np.uint8)
        for number, (start, heading) in enumerate(zip(starts, headings, strict=True)):
            centre = start + time * speeds_px[number] * np.array([np.cos(heading), np.sin(heading)])
            opacity = beetle(centre, heading, lengths_px[number], 0.8 * time)
            image += opacity[..., None] * (shell - image)
            ids[opacity > 0.5] = number + 1
        view = cv2.getRotationMatrix2D(middle.tolist(), time * turn_degrees, 1.0)
        view[:, 2] += np.array(_SIZE) / 2 - middle + time * pan_px
        frame = cv2.warpAffine(image, view, _SIZE) + rng.normal(0, 2, (*_SIZE[::-1], 1))
        yield frame.clip(0, 255).astype(np.uint8), cv2.warpAffine(ids, view, _SIZE, flags=cv2.INTER_NEAREST)


def save(seed: int, folder: Path) -> tuple[Path, str]:
    """Write a clip; return its file, and its boxes in MOTChallenge's columns."""
    frames, labels = zip(*film(seed), strict=True)
    rows = [
        f"{time},{number},{box.left + 1},{box.top + 1},{box.right - box.left},{box.bottom - box.top},1,-1,-1,-1"
        for time, ids in enumerate(labels, 1)
        for number, box in object_extents(ids).items()
    ]
    folder.mkdir(exist_ok=True)
    return write(folder / f"beetles_{seed}.mp4", frames, _RATE), "\n".join(rows)


def ids_of(clip: gwm.Clip) -> list[NDArray[np.int64]]:
    ids = np.zeros((_NUM_FRAMES, *_SIZE[::-1]), np.int64)
    for each in clip.objects:
        ids[np.asarray(each.masks)] = each.id
    return list(ids)


def measure(folder: Path) -> None:
    os.environ["GWM_HOME"] = str(folder / "home")
    for seed in _TRAINING_SEEDS:
        save(seed, folder / "training")
    options = ["--dataset", folder / "dataset", "--weights", require(DATA / "optical_flow/raft-small.pth")]
    command = [sys.executable, "-m", "gwm", "retrain", folder / "training", "--register", "beetles", *options]
    subprocess.run(list(map(str, command)), check=True)
    clips = [save(seed, folder / "test") for seed in _TEST_SEEDS]
    for model in ("default", "models:/beetles@champion"):
        predictor = gwm.Predictor.from_pretrained(model)
        scores = [score_detections(boxes, ids_of(predictor.segment(file))) for file, boxes in clips]
        print(f"{model:26}", *(f"{name} {100 * np.mean([each[name] for each in scores]):.1f}" for name in scores[0]))


def main() -> None:
    with tempfile.TemporaryDirectory() as folder:
        measure(Path(folder))
