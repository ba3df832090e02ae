"""Rendered clips with exact ids, one for each plan of the default pipeline: the demo's figures before a street."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import cache

import cv2
import numpy as np

from tasks.synthetic.clips import demo_scene

SIZE = (216, 384)


@dataclass(frozen=True)
class Figure:
    """A figure of the demo, ``width_px`` wide. ``place`` gives its centre in the street for a frame's index."""

    name: str
    width_px: int
    place: Callable[[int], tuple[float, float]]
    is_wanted: bool = True
    has_shadow: bool = False
    opacity: float = 1.0
    pose: Callable[[np.ndarray, int], np.ndarray] = lambda sprite, time: sprite


@dataclass(frozen=True)
class StagedClip:
    """``camera`` gives the column of the street at which a frame begins."""

    num_frames: int
    frame_rate: float
    figures: tuple[Figure, ...]
    camera: Callable[[int], float] = lambda time: 0

    def render(self) -> tuple[list[np.ndarray], np.ndarray]:
        """Return the frames, and the ids [t, H, W] of the wanted figures."""
        frames, ids = zip(*map(self._frame, range(self.num_frames)), strict=True)
        return list(frames), np.stack(ids)

    def _frame(self, time: int) -> tuple[np.ndarray, np.ndarray]:
        left = self.camera(time)
        picture = _moved(_street(), -left, 0)
        ids = np.zeros(SIZE, np.uint8)
        for number, figure in enumerate(self.figures, 1):
            sprite = figure.pose(_sprite(figure.name, figure.width_px), time)
            x, y = np.subtract(figure.place(time), (left + sprite.shape[1] / 2, sprite.shape[0] / 2))
            if figure.has_shadow:
                picture *= 1 - 0.5 * _moved(sprite, x + 0.15 * figure.width_px, y + 0.45 * len(sprite))[..., 3:]
            layer = _moved(sprite, x, y)
            picture = picture + figure.opacity * (layer[..., :3] - picture * layer[..., 3:])
            ids[layer[..., 3] > 0.5] = number * figure.is_wanted
        grain = np.random.default_rng(time).normal(0, 2, picture.shape)
        return (picture + grain).clip(0, 255).astype(np.uint8), ids


def _moved(picture: np.ndarray, columns: float, rows: float) -> np.ndarray:
    return cv2.warpAffine(picture, np.array([[1.0, 0, columns], [0, 1, rows]]), SIZE[::-1])


@cache
def _street() -> np.ndarray:
    scene = demo_scene("van", seed=0, num_frames=1, size=(SIZE[0], 640))
    empty = replace(scene, things=tuple(each for each in scene.things if each.path is None))
    return empty.frame(0).astype(np.float32)


@cache
def _sprite(name: str, width_px: int) -> np.ndarray:
    """Return a figure as premultiplied RGBA."""
    picture, mask = _figure(name)
    left, top, width, height = cv2.boundingRect(mask)
    rgba = np.dstack([picture * mask[..., None], mask]).astype(np.float32)[top : top + height, left : left + width]
    return cv2.resize(rgba, (width_px, round(height * width_px / width)), interpolation=cv2.INTER_AREA)


@cache
def _figure(name: str) -> tuple[np.ndarray, np.ndarray]:
    if name == "camouflage":  # a piece of the street, which looks like no object
        return _street()[:, 250:634].astype(np.uint8), cv2.circle(np.zeros(SIZE, np.uint8), (190, 160), 45, 1, -1)
    scene = demo_scene(name, seed=0, num_frames=1, size=SIZE)
    return scene.frame(0), scene.masks(0)[0].astype(np.uint8)


def _van(width_px: int, start: float, speed: float, row: float = 160, *, until: float = np.inf) -> Figure:
    return Figure("van", width_px, lambda time: (start + speed * min(time, until), row))


def _nodding(sprite: np.ndarray, time: int) -> np.ndarray:
    rows, columns = np.indices(sprite.shape[:2], np.float32)
    sway = np.float32(6 * np.sin(time)) * (1 - 4 * columns / sprite.shape[1]).clip(0)
    return cv2.remap(sprite, columns, rows + sway, cv2.INTER_LINEAR)


def _turning(sprite: np.ndarray, time: int) -> np.ndarray:
    surface = np.roll(_street()[60 : 60 + len(sprite)], 3 * time, 1)[:, : sprite.shape[1]]
    return np.dstack([surface * sprite[..., 3:], sprite[..., 3]])


_BIRD = Figure("macaw", 30, lambda time: (350 - 9 * time, 50))
_SWAYING = Figure("koi", 70, lambda time: (300 + 12 * np.sin(time), 50), is_wanted=False)

CLIPS = {
    "image": StagedClip(
        1, 24.0, (replace(_van(170, 130, 0, 150), has_shadow=True), Figure("macaw", 80, lambda _: (310, 60)))
    ),
    "two stills": StagedClip(2, 1.0, (_van(130, 90, 40), Figure("koi", 100, lambda _: (300, 60), is_wanted=False))),
    "burst": StagedClip(4, 1.0, (_van(110, 70, 75), Figure("koi", 100, lambda _: (300, 60), is_wanted=False))),
    "time lapse": StagedClip(11, 24.0, (Figure("van", 110, lambda time: (60 + abs(45 * time - 260), 160)),)),
    "small object": StagedClip(
        18,
        12.0,
        (_van(150, 130, 9, 75), Figure("koi", 30, lambda time: (100 + 7 * time, 200 - 2 * time))),
        lambda time: 3 * time,
    ),
    "pause": StagedClip(
        16,
        8.0,
        (_van(130, 90, 9, until=6), Figure("macaw", 80, lambda time: (400 - 4 * time, 50))),
        lambda time: 3 * time,
    ),
    "weak motion": StagedClip(12, 24.0, (_van(150, 200, 0.7, 140),), lambda time: 2 * time),
    "camouflage": StagedClip(
        12, 12.0, (Figure("camouflage", 90, lambda time: (120 + 12 * time, 160)),), lambda time: 3 * time
    ),
    "static": StagedClip(14, 8.0, (_van(110, 70, 14), _BIRD)),
    "slow object": StagedClip(14, 8.0, (_van(130, 110, 2),)),
    "static with a pan": StagedClip(20, 4.0, (_van(110, 70, 14),), lambda time: 16 * np.clip(time - 8, 0, 4)),
    "long static": StagedClip(48, 6.0, (_van(110, 40, 6.5), replace(_BIRD, place=lambda time: (350 - 6 * time, 50)))),
    "long close-up": StagedClip(
        48, 6.0, (_van(130, 110, 0.3), replace(_BIRD, width_px=60, place=lambda time: (350 - 6 * time, 50)))
    ),
    "faint": StagedClip(20, 12.0, (Figure("camouflage", 30, lambda time: (100 + 9 * time, 192), opacity=0.4),)),
    "moving part": StagedClip(14, 8.0, (replace(_van(230, 190, 0, 130), pose=_nodding),)),
    "turntable": StagedClip(14, 8.0, (Figure("camouflage", 100, lambda _: (190, 130), pose=_turning),)),
    "van and bird": StagedClip(14, 8.0, (_van(130, 80, 14), replace(_BIRD, width_px=70, is_wanted=False))),
    "van and scenery": StagedClip(24, 6.0, (_van(110, 40, 10), _SWAYING)),
    "long pause": StagedClip(36, 12.0, (_van(130, 110, 9, until=10),), lambda time: 3 * time),
}
