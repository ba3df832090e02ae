"""Divides the images of a folder into runs of one scene, and decides whether they are frames or photos."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from itertools import pairwise
from typing import NamedTuple

from tasks.footage.shots import show_same_scene
from tasks.footage.stacks import Thumbnail

MIN_CLIP_IMAGES = 13
"""A shorter run among photos is a few shots of one subject."""

_MAX_SHOTS = 6  # people take a subject several times
_MAX_PHOTO_FRACTION = 0.02  # of the frames of a clip, which may have title cards and blurred pans
_NUM_RECENT_SCENES = 3
_MAX_COMPARED_IMAGES = 1000  # of a longer folder, only about as many are decoded while its scene stays the same


class Run(NamedTuple):
    """Consecutive images of one size that show one scene.

    ``scene`` is the position of its first image in the folder. It and ``size`` are None if an image cannot be decoded.
    """

    positions: range
    scene: int | None
    size: tuple[int, ...] | None


def find_runs(thumbnail: Callable[[int], Thumbnail | None], num_images: int) -> list[Run]:
    """Return the runs in order. A scene may return, as a trail camera's does by day and by night."""
    stride = min(1 + num_images // _MAX_COMPARED_IMAGES, MIN_CLIP_IMAGES)

    def starts(first: int, last: int) -> Iterator[int]:
        if first == last or (last - first <= stride and _are_alike(thumbnail(first), thumbnail(last))):
            return
        if last - first == 1:
            yield last
        else:
            yield from starts(first, (first + last) // 2)
            yield from starts((first + last) // 2, last)

    def edges() -> Iterator[int]:
        yield 0
        yield from starts(0, num_images - 1)
        yield num_images

    runs = list[Run]()
    recent = dict[int, Thumbnail]()  # the latest image of each scene, the most recent last
    for start, stop in pairwise(edges()) if num_images else ():
        first, last = thumbnail(start), thumbnail(stop - 1)
        if first is None or last is None:
            runs.append(Run(range(start, stop), None, None))
            continue
        scene = next((each for each in reversed(recent) if _are_alike(recent[each], first)), start)
        recent = {each: recent[each] for each in list(recent)[-_NUM_RECENT_SCENES:] if each != scene} | {scene: last}
        runs.append(Run(range(start, stop), scene, first.size))
    return runs


def are_frames(runs: Sequence[Run]) -> bool:
    """Return whether all images are one clip: they have one size, and hardly any scene has only a few of them."""
    readable = [run for run in runs if run.scene is not None]
    if len({run.size for run in readable}) > 1:
        return False
    counts = Counter(run.scene for run in readable for _ in run.positions)
    if counts.total() <= MIN_CLIP_IMAGES:
        return len(counts) <= 1 or (len(counts) - 1) * _MAX_SHOTS < counts.total() - 1
    photos = [count for count in counts.values() if count <= _MAX_SHOTS]
    is_flash = len(readable) == 3 and readable[0].scene == readable[2].scene
    if len(photos) == 1 and (photos[0] > 1 or is_flash):  # or a change of light
        return True
    return sum(photos) <= _MAX_PHOTO_FRACTION * counts.total()


def _are_alike(first: Thumbnail | None, second: Thumbnail | None) -> bool:
    if first is None or second is None:
        return False
    return first.size == second.size and show_same_scene(first.image, second.image)
