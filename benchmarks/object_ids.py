"""Counts id switches when an object pauses, is occluded, or crosses a similar object.

Objects of DAVIS sequences are pasted into other sequences, so the true masks are known. An id is lost if most of a true
object gets another id and the old id vanishes from it; a rider and a horse that each keep their own id lose none.

::

    python -m benchmarks object_ids --davis ../shared/data/davis16 --also ../shared/data/davis16_train
"""

from __future__ import annotations

import argparse
import tempfile
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

import cv2
import numpy as np

import gwm
from benchmarks.footage import require
from tests.shared import DAVIS

NUM_FRAMES = 37
STILL_THERE = 0.1  # an id is not lost while it covers this fraction of the object
Place = Callable[[int], tuple[float, float]]
"""Maps a frame index to a pasted object's offset from the frame's centre, as fractions of the frame's sides."""


@dataclass(frozen=True, kw_only=True)
class Guest:
    """An object that is pasted into a clip. ``time`` maps the clip's frames to its own."""

    sequence: str
    scale: float
    place: Place
    time: Callable[[int], int] = lambda frame: frame
    is_mirrored: bool = False


@dataclass(frozen=True, kw_only=True)
class Recipe:
    """A composed clip. ``tree`` holds the left and right edge of a vertical occluder, as fractions of the width."""

    name: str
    ground: str
    guests: tuple[Guest, ...]
    tree: tuple[float, float] | None = None


def pausing(frame: int) -> int:
    """Move, pause for half a second, then move on."""
    return min(frame, 12) + max(0, frame - 24)


def across(start: float, end: float, row: float) -> Place:
    """Move along a row from one side to the other."""
    return lambda frame: (start + (end - start) * frame / (NUM_FRAMES - 1), row)


def at(column: float, row: float) -> Place:
    """Stay at a place; the object moves as it did in its own sequence."""
    return lambda frame: (column, row)


RECIPES = (
    Recipe(
        name="pause: dog beside a cow",
        ground="cows",
        guests=(Guest(sequence="dog", scale=0.5, place=at(0.28, 0.15), time=pausing),),
    ),
    Recipe(
        name="pause: rider beside a bear",
        ground="bear",
        guests=(Guest(sequence="horsejump-high", scale=0.6, place=at(0.25, 0.1), time=pausing),),
    ),
    Recipe(
        name="behind a tree: cow",
        ground="car-roundabout",
        guests=(Guest(sequence="cows", scale=0.4, place=across(-0.35, 0.35, 0.34)),),
        tree=(0.45, 0.58),
    ),
    Recipe(
        name="behind a tree: one of two dogs",
        ground="car-roundabout",
        guests=(
            Guest(sequence="dog", scale=0.45, place=across(-0.12, 0.35, 0.34)),
            Guest(sequence="dog", scale=0.45, place=at(-0.38, 0.34), is_mirrored=True),
        ),
        tree=(0.48, 0.6),
    ),
    Recipe(
        name="crossing: dogs",
        ground="car-roundabout",
        guests=(
            Guest(sequence="dog", scale=0.45, place=across(-0.3, 0.3, 0.33)),
            Guest(sequence="dog", scale=0.45, place=across(0.3, -0.3, 0.36), is_mirrored=True),
        ),
    ),
    Recipe(
        name="crossing: cows",
        ground="car-roundabout",
        guests=(
            Guest(sequence="cows", scale=0.4, place=across(-0.3, 0.3, 0.33)),
            Guest(sequence="cows", scale=0.4, place=across(0.3, -0.3, 0.36), is_mirrored=True),
        ),
    ),
)


class Sequence480:
    """Frames and masks of a DAVIS sequence."""

    def __init__(self, roots: Sequence[Path], name: str) -> None:
        root = next((root for root in roots if (root / "Annotations/480p" / name).exists()), roots[0])
        self._frames = sorted((root / "JPEGImages/480p" / name).glob("*.jpg"))
        self._masks = sorted(require(root / "Annotations/480p" / name).glob("*.png"))

    def read(self, frame: int) -> tuple[np.ndarray, np.ndarray]:
        return cv2.imread(str(self._frames[frame])), cv2.imread(str(self._masks[frame]), 0) > 127


def compose(recipe: Recipe, roots: Sequence[Path], folder: Path) -> np.ndarray:
    """Write the frames of a clip and return its true ids [t, h, w]; 1 is the background sequence's own object."""
    folder.mkdir(parents=True)
    ground = Sequence480(roots, recipe.ground)
    guests = [Sequence480(roots, each.sequence) for each in recipe.guests]
    truth = []
    for frame in range(NUM_FRAMES):
        picture, mask = ground.read(frame)
        ids = mask.astype(np.uint8)
        for number, (guest, sequence) in enumerate(zip(recipe.guests, guests, strict=True), 2):
            other, shape = placed(guest, sequence, frame, picture.shape[:2])
            soft = cv2.GaussianBlur(shape, (0, 0), 1)[..., None]
            picture = (soft * other + (1 - soft) * picture).astype(np.uint8)
            ids[shape > 0.5] = number
        if recipe.tree:
            left, right = (round(side * picture.shape[1]) for side in recipe.tree)
            picture[:, left:right] = bark(picture.shape[0], right - left)
            ids[:, left:right] = 0
        cv2.imwrite(str(folder / f"{frame:05d}.jpg"), picture, [cv2.IMWRITE_JPEG_QUALITY, 95])
        truth.append(ids)
    return np.stack(truth)


def bark(height: int, width: int) -> np.ndarray:
    """Return the static texture of the occluding tree trunk."""
    noise = cv2.GaussianBlur(np.random.default_rng(0).normal(0, 120, (height, width)), (0, 0), 1.5, sigmaY=12)
    return np.clip(noise[..., None] + [45, 65, 85], 0, 255).astype(np.uint8)


def placed(guest: Guest, sequence: Sequence480, frame: int, size: tuple[int, int]) -> tuple[np.ndarray, np.ndarray]:
    """Return a pasted object's image and mask (0..1), shifted so that its first-frame centre lies at its place."""
    picture, mask = sequence.read(guest.time(frame))
    if guest.is_mirrored:
        picture = picture[:, ::-1]
        mask = mask[:, ::-1]
    rows, columns = np.nonzero(mask)
    column, row = guest.place(frame)
    centre = (0.5 + column) * size[1], (0.5 + row) * size[0]
    scale = guest.scale
    move = np.float32([[scale, 0, centre[0] - scale * columns.mean()], [0, scale, centre[1] - scale * rows.mean()]])
    warp = (size[1], size[0])
    return (
        cv2.warpAffine(np.ascontiguousarray(picture), move, warp, flags=cv2.INTER_AREA),
        cv2.warpAffine(np.ascontiguousarray(mask).astype(np.float32), move, warp),
    )


def lost_ids(truth: np.ndarray, found: np.ndarray) -> int:
    """Count how often a true object loses its majority id. Both arrays are [t, h, w], with 0 for the background."""
    lost = 0
    for number in np.unique(truth[truth > 0]):
        before = 0
        for true, ids in zip(truth, found, strict=True):
            counts = np.bincount(ids[true == number], minlength=256)
            counts[0] = 0
            if not counts.any():
                continue
            lost += bool(before) and counts[before] < STILL_THERE * counts.sum()
            if counts[before] < STILL_THERE * counts.sum() or not before:
                before = int(counts.argmax())
    return lost


def main(arguments: list[str] | None = None) -> None:
    """Compose the clips, segment them, and print how many ids were lost in each."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks object_ids", description=main.__doc__)
    parser.add_argument("--davis", type=Path, default=DAVIS)
    parser.add_argument("--also", type=Path, default=DAVIS.with_name("davis16_train"), help="more sequences")
    parser.add_argument("--only", default="", help="run only clips whose names have this prefix")
    parser.add_argument("--keep", type=Path, help="folder for the clips and their masks")
    options = parser.parse_args(arguments or [])
    with tempfile.TemporaryDirectory() as temporary:
        folder = options.keep or Path(temporary)
        for recipe in (each for each in RECIPES if each.name.startswith(options.only)):
            name = recipe.name.replace(": ", "_").replace(" ", "_")
            truth = compose(recipe, (options.davis, options.also), folder / "clips" / name)
            clip = gwm.segment(folder / "clips" / name, out=folder / "masks")
            found = np.zeros_like(truth)
            for each in clip.objects:
                found[each.masks[:]] = each.id
            parts = ", ".join(
                f"{(found[truth == number] > 0).mean():.0%}" for number in range(1, 2 + len(recipe.guests))
            )
            print(f"{recipe.name:32s} {lost_ids(truth, found)} ids lost; coverage per object: {parts}", flush=True)


if __name__ == "__main__":
    main()
