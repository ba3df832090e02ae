"""Masks along the optical flow, which is computed where they are and when it is needed."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

import cv2
import numpy as np
from jaxtyping import Float

from model.optical_flow.dis import DisEstimator
from tasks.review._shapes import Mask
from tasks.review._windows import Pixels, Window, close_around
from tasks.visualisation.pictures import Picture

_SIZE = (320, 320)  # in which the surroundings of a mask are compared
_GRID = np.dstack([*np.indices(_SIZE, np.float32)[::-1]])
_FLOW = DisEstimator()
_ALIKE = 8.0  # levels of 255 by which a pixel differs from where it came from, so that it is believed half as much
_SEARCHED = 1.5  # margin around a mask whose next place is not known, as in ``close_around``


@dataclass(frozen=True, eq=False)
class KeyFrame:
    """A frame in which an object was outlined. before: its mask until then."""

    frame: int
    picture: Picture
    mask: Mask
    before: Mask


def carried(mask: Mask, picture: Picture, other: Picture) -> Mask:
    """Return where the mask of a picture lies in another one, without what looks quite different there."""
    window = close_around(mask, _SEARCHED)
    origins, trust = _match(window.cut(other, size=_SIZE), window.cut(picture, size=_SIZE))
    moved = _taken(window.soft(mask, _SIZE), origins) * (trust > 0.05)
    return window.marked(moved - 0.5, mask.shape)


def between(keys: Sequence[KeyFrame], frame: int, picture: Picture, before: Mask, weight: float) -> Mask:
    """Return the mask of a frame between two key frames, by a vote of theirs and the one that it had before.

    A key frame has up to one vote: by how near it is, and how well each pixel is found there. The mask of before has
    ``weight``, but none where the key frames show that it was wrong. It decides where limbs outrun the optical flow.
    """
    window, here = _around(keys, picture, before)
    votes, wrong = np.zeros(_SIZE, np.float32), np.zeros(_SIZE, np.float32)
    for key, origins, vote in _votes(keys, frame, window, here):
        votes += vote * (2 * _taken(_blurred(window.soft(key.mask, _SIZE), 1), origins) - 1)
        wrong = np.maximum(wrong, _taken(_blurred(window.soft(key.mask ^ key.before, _SIZE), 3), origins))
    votes += weight * (1 - 1.5 * wrong).clip(0) * (2 * window.soft(before, _SIZE) - 1)
    return window.marked(votes, before.shape)


def amended(keys: Sequence[KeyFrame], frame: int, picture: Picture, before: Mask) -> Mask:
    """Return a mask that is as good as those of the two key frames around it, with what has changed in these.

    A change has to be in both of them, or surely found in the nearer one.
    """
    window, here = _around(keys, picture, before)
    votes, surely, in_both = np.zeros(_SIZE, np.float32), np.zeros(_SIZE, np.float32), np.ones(_SIZE, np.float32)
    for key, origins, vote in _votes(keys, frame, window, here):
        votes += vote * (2 * _taken(_blurred(window.soft(key.mask, _SIZE), 1), origins) - 1)
        changed = _taken(_blurred(window.soft(key.mask ^ key.before, _SIZE), 3), origins)
        surely, in_both = surely + vote * changed, np.minimum(in_both, changed)
    votes += (1 - 2 * np.maximum(surely, in_both)).clip(0) * (2 * window.soft(before, _SIZE) - 1)
    return window.marked(votes, before.shape)


def _around(keys: Sequence[KeyFrame], picture: Picture, before: Mask) -> tuple[Window, Picture]:
    first, last = keys
    window = close_around(first.mask | last.mask | first.before | last.before | before, 0.15)
    return window, window.cut(picture, size=_SIZE)


def _votes(
    keys: Sequence[KeyFrame], frame: int, window: Window, here: Picture
) -> Iterator[tuple[KeyFrame, Float[np.ndarray, "h w 2"], Float[np.ndarray, "h w"]]]:
    for key in keys:
        origins, trust = _match(here, window.cut(key.picture, size=_SIZE))
        yield key, origins, trust * (1 - abs((key.frame - frame) / (keys[1].frame - keys[0].frame)))


def _match(here: Picture, there: Picture) -> tuple[Float[np.ndarray, "h w 2"], Float[np.ndarray, "h w"]]:
    """Return column and row of each pixel in the other picture, and how much alike it looks there, 0..1."""
    pair = cv2.cvtColor(here, cv2.COLOR_RGB2GRAY), cv2.cvtColor(there, cv2.COLOR_RGB2GRAY)
    origins = _GRID + cv2.merge(list(_FLOW.flow([pair])[0].numpy()))
    difference = cv2.cvtColor(cv2.absdiff(_taken(there, origins), here), cv2.COLOR_RGB2GRAY).astype(np.float32)
    return origins, 1 / (1 + np.square(_blurred(difference, 2) / _ALIKE))


def _taken(values: Pixels, origins: Float[np.ndarray, "h w 2"]) -> Pixels:
    return cv2.remap(values, origins, None, cv2.INTER_LINEAR, borderMode=cv2.BORDER_REPLICATE)


def _blurred(values: Pixels, pixels: float) -> Pixels:
    return cv2.GaussianBlur(values, (0, 0), pixels)
